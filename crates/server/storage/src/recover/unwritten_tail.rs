//! Distinguishes a segment tail that a power loss has left unwritten from a tail that is corrupt.

use std::io;

use wire::batch::LOG_OVERHEAD;

use crate::disk::{File, read_full};

const SECTOR_BYTES: u64 = 512;
const READ_BYTES: usize = 64 << 10;
/// The fewest trailing zeros that count as unwritten. An intact batch can end with fewer zeros than this, if its last
/// record has no value and no header.
const ZEROS_MIN: u64 = 4;

/// Returns whether the bytes from `start` to `size` are at most the beginning of one batch, followed only by zeros.
/// Such a tail holds no record that could be read.
pub(super) fn is_unwritten(file: &dyn File, start: u64, size: u64) -> io::Result<bool> {
    let mut prefix = [0; LOG_OVERHEAD];
    read_full(file, &mut prefix, start)?;
    let [.., a, b, c, d] = prefix;
    let batch_end = start + LOG_OVERHEAD as u64 + u64::from(u32::from_be_bytes([a, b, c, d]));

    // Find the end of the last byte that is not zero. Data beyond the first batch means corruption.
    let mut buffer = vec![0; READ_BYTES];
    let mut written_end = start;
    for position in (start..size).step_by(READ_BYTES) {
        let filled = read_full(file, &mut buffer, position)?;
        if let Some(last) = buffer[..filled].iter().rposition(|byte| *byte != 0) {
            written_end = position + last as u64 + 1;
        }
        if written_end > batch_end {
            return Ok(false);
        }
    }

    let is_cut_at_sector = size < batch_end && size.is_multiple_of(SECTOR_BYTES);
    Ok(written_end == start || written_end + ZEROS_MIN <= size || is_cut_at_sector)
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::disk::memory::MemoryDisk;
    use crate::disk::{Disk, OpenMode};

    #[test]
    fn only_a_torn_batch_and_zeros_are_unwritten() {
        let batch =
            |length: u32, present: usize| [&[0; 8][..], &length.to_be_bytes(), &vec![7; present]].concat();
        let cases = [
            ("zeros", vec![0; 3 * READ_BYTES], true),
            ("a part, then zeros", [batch(100, 40), vec![0; 500]].concat(), true),
            ("a part, cut at a sector", batch(1000, 500), true),
            ("a corrupt last batch", [batch(100, 99), vec![0]].concat(), false),
            ("a corrupt length", batch(1 << 20, 300), false),
            ("a hole before a batch", [vec![0; 2 * READ_BYTES], batch(100, 100), vec![0; 9]].concat(), false),
        ];
        for (name, bytes, expected) in cases {
            let file = MemoryDisk::new().open("/segment".as_ref(), OpenMode::Create).unwrap();
            file.write_at(&mut [IoSlice::new(&bytes)], 0).unwrap();
            assert_eq!(is_unwritten(&*file, 0, bytes.len() as u64).unwrap(), expected, "{name}");
        }
    }
}
