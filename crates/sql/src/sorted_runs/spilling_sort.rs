//! A stable external sort. Spill files have no name, so they disappear with the query, even in a crash.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Cursor, Merge, Run, RunWriter, is_merge_due};

const BLOCK_SIZE: usize = 64 << 10;
const FAN_IN: usize = 16;

/// A query's spill directory and remaining quota.
pub(crate) struct Spill {
    directory: PathBuf,
    limit: u64,
    used: AtomicU64,
}

impl Spill {
    pub(crate) fn new(directory: PathBuf, limit: u64) -> Self {
        Self { directory, limit, used: AtomicU64::new(0) }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    fn reserve(&self, bytes: usize) -> io::Result<()> {
        if self.used.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64 > self.limit {
            let message =
                format!("it needs more than {} bytes: raise ksql.query.pull.spill.bytes", self.limit);
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, message));
        }
        Ok(())
    }

    /// Writes the first `limit` entries.
    fn write(&self, mut entries: impl Cursor, limit: usize) -> io::Result<Arc<Run>> {
        std::fs::create_dir_all(&self.directory)?;
        let mut writer = RunWriter::new(tempfile::tempfile_in(&self.directory)?, BLOCK_SIZE);
        for _ in 0..limit {
            let Some((key, value)) = entries.entry() else { break };
            writer.push(key, value)?;
            entries.advance()?;
        }
        writer.finish().map(Arc::new)
    }
}

/// An entry of a [`Buffer`].
#[derive(Clone, Copy)]
struct Entry {
    /// The first bytes of the key, which decide most comparisons.
    prefix: u64,
    start: usize,
    key_length: u32,
    value_length: u32,
}

/// Entries in memory; after sorting, a cursor over them.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    position: usize,
}

impl Buffer {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        let prefix = u64::from_be_bytes(std::array::from_fn(|index| key.get(index).copied().unwrap_or(0)));
        self.entries.push(Entry {
            prefix,
            start: self.bytes.len(),
            key_length: key.len() as u32,
            value_length: value.len() as u32,
        });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }

    fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let entry = self.entries.get(index)?;
        let (key, rest) = self.bytes[entry.start..].split_at(entry.key_length as usize);
        Some((key, &rest[..entry.value_length as usize]))
    }

    fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&*self.entries)
    }

    fn sorted(mut self) -> Self {
        let key = |entry: &Entry| (&self.bytes[entry.start..][..entry.key_length as usize], entry.start);
        self.entries.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| key(a).cmp(&key(b))));
        self
    }
}

impl Cursor for Buffer {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.get(self.position)
    }

    fn advance(&mut self) -> io::Result<()> {
        self.position += 1;
        Ok(())
    }
}

pub(crate) struct Sorter<'a> {
    spill: &'a Spill,
    memory: usize,
    buffer: Buffer,
    /// Oldest first, each with the number of merges that it went through.
    runs: Vec<(u8, Arc<Run>)>,
    /// Only the first `limit` entries are read.
    limit: usize,
    /// No entry with this key or a greater one is among them.
    cutoff: Option<Vec<u8>>,
}

impl<'a> Sorter<'a> {
    pub(crate) fn new(spill: &'a Spill, memory: usize) -> Self {
        Self { spill, memory, buffer: Buffer::default(), runs: Vec::new(), limit: usize::MAX, cutoff: None }
    }

    /// Lets it drop all but the first `limit` entries.
    pub(crate) fn top(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    /// Whether an entry with this key could be among those that are read.
    pub(crate) fn wants(&self, key: &[u8]) -> bool {
        self.cutoff.as_ref().is_none_or(|cutoff| key < &cutoff[..])
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.buffer.push(key, value);
        if self.buffer.entries.len() > self.limit.saturating_mul(2).max(1000) {
            let sorted = std::mem::take(&mut self.buffer).sorted();
            (0..self.limit)
                .filter_map(|index| sorted.get(index))
                .for_each(|(key, value)| self.buffer.push(key, value));
            self.cutoff = sorted.get(self.limit).map(|(key, _)| key.to_vec());
        }
        if self.buffer.size() > self.memory { self.spill_buffer() } else { Ok(()) }
    }

    fn spill_buffer(&mut self) -> io::Result<()> {
        self.spill.reserve(self.buffer.bytes.len())?;
        self.runs.push((0, self.spill.write(std::mem::take(&mut self.buffer).sorted(), self.limit)?));
        while is_merge_due(self.runs.iter().map(|(level, _)| *level), FAN_IN) {
            let merged = self.runs.split_off(self.runs.len() - FAN_IN);
            let inputs = merged.iter().map(|(_, run)| run.seek(&[])).collect::<io::Result<_>>()?;
            self.runs.push((merged[0].0 + 1, self.spill.write(Merge::new(inputs), self.limit)?));
        }
        Ok(())
    }

    /// Merges several sorters. Equal keys come in the order of the sorters, and then of their insertion.
    pub(crate) fn finish(sorters: impl IntoIterator<Item = Self>) -> io::Result<Merge<Box<dyn Cursor>>> {
        let mut inputs = Vec::new();
        for sorter in sorters {
            for (_, run) in &sorter.runs {
                inputs.push(run.seek(&[])?);
            }
            inputs.push(Box::new(sorter.buffer.sorted()));
        }
        Ok(Merge::new(inputs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sort(spill: &Spill, memory: usize, limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut sorter = Sorter::new(spill, memory).top(limit);
        for number in 0..5000_u32 {
            let key = format!("a long key {}", number.wrapping_mul(2_654_435_761) % 700);
            if sorter.wants(key.as_bytes()) {
                sorter.push(key.as_bytes(), &number.to_be_bytes())?;
            }
        }
        let (mut sorted, mut entries) = (Sorter::finish([sorter])?, Vec::new());
        while let Some((key, value)) = sorted.entry().filter(|_| entries.len() < limit) {
            entries.push((key.to_vec(), value.to_vec()));
            sorted.advance()?;
        }
        Ok(entries)
    }

    #[test]
    fn the_order_is_stable_with_any_memory_and_limit() {
        let directory = tempfile::tempdir().unwrap();
        let spill = Spill::new(directory.path().into(), u64::MAX);
        let all = sort(&spill, usize::MAX, usize::MAX).unwrap();
        assert!(all.len() == 5000 && all.is_sorted() && spill.used() == 0);
        for (memory, limit) in [(500, usize::MAX), (500, 10), (usize::MAX, 10), (60_000, 600)] {
            assert_eq!(sort(&spill, memory, limit).unwrap(), all[..limit.min(5000)], "{memory} {limit}");
        }
        assert!(spill.used() > 0 && std::fs::read_dir(&directory).unwrap().count() == 0);
    }

    #[test]
    fn the_spill_limit_names_its_property() {
        let directory = tempfile::tempdir().unwrap();
        let error = sort(&Spill::new(directory.path().into(), 1000), 500, usize::MAX).unwrap_err();
        assert_eq!(error.to_string(), "it needs more than 1000 bytes: raise ksql.query.pull.spill.bytes");
    }
}
