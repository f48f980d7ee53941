//! One replica of the floor: a file, and the position of each batch in it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use wire::batch::Batch;

use super::NODES;
use crate::error::{Error, Result, Tried};

pub(super) struct Partition {
    file: File,
    size: u64,
    /// The base offset and the position of each batch.
    batches: Vec<(i64, u64)>,
    /// The log end offset of each node, as far as this one knows.
    pub(super) ends: [i64; NODES],
}

impl Partition {
    pub(super) fn create(path: &Path) -> Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.tried(|| format!("create {}", path.display()))?;
        Ok(Self { file, size: 0, batches: Vec::new(), ends: [0; NODES] })
    }

    pub(super) fn high_watermark(&self) -> i64 {
        self.ends.into_iter().min().unwrap_or(0)
    }

    /// Checks whole batches, gives them their offsets, and writes them with one call. `node` is this one.
    pub(super) fn append(&mut self, node: usize, batches: &mut [u8]) -> Result<()> {
        let mut position = 0;
        while position < batches.len() {
            let batch = Batch::parse(&batches[position..]).ok().filter(Batch::is_crc_valid);
            let batch = batch.ok_or_else(|| Error::Answer("the floor got a corrupt batch".to_owned()))?;
            let size = batch.size();
            let base_offset = self.ends[node];
            self.ends[node] += i64::from(batch.last_offset_delta()) + 1;
            self.batches.push((base_offset, self.size + position as u64));
            batches[position..position + 8].copy_from_slice(&base_offset.to_be_bytes());
            position += size;
        }
        self.file.write_all_at(batches, self.size).tried(|| "write a partition of the floor".to_owned())?;
        self.size += batches.len() as u64;
        Ok(())
    }

    /// Returns the size of the batches from offset `from` to `to`.
    pub(super) fn bytes_between(&self, from: i64, to: i64) -> usize {
        (self.position(to) - self.position(from)) as usize
    }

    /// Appends `length` bytes from offset `from` to `out`.
    pub(super) fn read(&self, from: i64, length: usize, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        out.resize(start + length, 0);
        let read = self.file.read_exact_at(&mut out[start..], self.position(from));
        read.tried(|| "read a partition of the floor".to_owned())
    }

    /// Searches from the end, where all readers are.
    fn position(&self, offset: i64) -> u64 {
        let later = self.batches.iter().rev().take_while(|(base_offset, _)| *base_offset >= offset);
        later.last().map_or(self.size, |(_, position)| *position)
    }
}
