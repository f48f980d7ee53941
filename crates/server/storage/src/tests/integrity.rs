//! Scrubbing, patching, quarantine and the ballast.

use std::path::Path;
use std::sync::Arc;

use base::ids::Offset;

use super::{DATA, append, batch, disk, now, read_all, small_config, spec};
use crate::disk::resource_exhaustion::BudgetedDisk;
use crate::disk::{Disk, read_file};
use crate::log::Log;
use crate::scrub::Patched;
use crate::{ballast, quarantine};

const BATCHES: i64 = 30;

fn filled(disk: Arc<dyn Disk>) -> Log {
    let mut log = Log::create(spec(disk, small_config()), now(0)).unwrap();
    (0..BATCHES).for_each(|at| _ = append(&mut log, now(at), batch(&[(at, "one"), (at, "two")])).unwrap());
    assert!(log.segments().len() > 2);
    log
}

fn first_corruption(log: &Log, step_bytes: usize) -> Option<Offset> {
    let mut from = Offset::ZERO;
    loop {
        let scrubbed = log.reader().scrub(from, step_bytes).unwrap();
        if let Some(found) = scrubbed.corruption {
            return Some(found.offset);
        }
        from = scrubbed.next?;
    }
}

#[test]
fn every_flipped_bit_is_found_and_patched() {
    let (disk, intact) = (disk(), filled(disk().shared()));
    let mut log = filled(disk.shared());
    assert_eq!(first_corruption(&log, 1), None);
    let path = log.segments()[1].path();
    let original = read_file(&disk, &path).unwrap().unwrap();
    for bit in 0..8 * original.len() {
        let mut bytes = original.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        disk.set_content(&path, &bytes);
        log.segments()[1].release();
        let offset =
            first_corruption(&log, [1, 1 << 20][bit % 2]).unwrap_or_else(|| panic!("bit {bit} is not found"));
        let copy =
            intact.reader().read(offset, intact.ends().log_end, 1 << 20, true).unwrap().records.unwrap();
        assert_eq!(log.patch(offset, &copy.to_bytes().unwrap()).unwrap(), Patched::Repaired, "bit {bit}");
        assert!(read_file(&disk, &path).unwrap().unwrap() == original, "bit {bit}");
    }
}

#[test]
fn quarantine_keeps_every_truncated_byte_up_to_its_limit() {
    let (disk, root) = (disk(), Path::new(DATA));
    let mut log = filled(disk.shared());
    let sizes =
        || quarantine::list(&disk, root).unwrap().iter().map(|dir| dir.size_bytes).collect::<Vec<_>>();
    let total = log.size_bytes();
    for (at, offset) in [(100, 50), (200, 12), (300, 0)] {
        log.quarantine_and_truncate(Offset(offset), now(at)).unwrap();
        assert_eq!(read_all(&log.reader(), 1 << 20).len() as i64, offset);
        assert_eq!(log.size_bytes() + sizes().iter().sum::<u64>(), total);
    }
    let all = sizes();
    for (max_bytes, first_kept) in [(total, 0), (total - 1, 1), (0, 2)] {
        quarantine::enforce_limit(&disk, root, max_bytes).unwrap();
        assert_eq!(sizes(), all[first_kept..]);
    }
}

#[test]
fn appends_survive_a_full_volume_and_a_descriptor_shortage() {
    let disk = disk();
    ballast::fill(&disk, Path::new(DATA), 1 << 20).unwrap();
    disk.set_space(16 << 20, Some(10));
    disk.run_out_of_descriptors(3);
    let log = filled(Arc::new(BudgetedDisk::new(disk.shared(), 2, vec![DATA.into()])));
    assert_eq!(read_all(&log.reader(), 1 << 20).len() as i64, 2 * BATCHES);
    assert!(ballast::size(&disk, Path::new(DATA)) < 1 << 20);
}
