//! An immutable file of sorted entries. Only the first key of each block is kept in memory.
//!
//! ```text
//! file    (block | CRC-32C)… | index | CRC-32C | position of the index (u64)
//! index   a block that maps the first key of each block to its position
//! ```

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::{Block, Cursor, corrupt, put_entry, take_entry};

pub(crate) struct RunWriter {
    file: BufWriter<File>,
    block_size: usize,
    block: Vec<u8>,
    index: Vec<u8>,
    position: u64,
}

impl RunWriter {
    /// `file` must be empty and readable.
    pub(crate) fn new(file: File, block_size: usize) -> Self {
        Self {
            file: BufWriter::with_capacity(256 << 10, file),
            block_size,
            block: Vec::new(),
            index: Vec::new(),
            position: 0,
        }
    }

    /// Appends an entry. Keys must not decrease.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.block.is_empty() {
            put_entry(&mut self.index, key, &self.position.to_be_bytes());
        }
        put_entry(&mut self.block, key, value);
        // Large keys get large blocks, so that the index stays a small part of the file.
        if self.block.len() >= self.block_size.max(key.len().saturating_mul(32).min(1 << 20)) {
            self.write_block()
        } else {
            Ok(())
        }
    }

    fn write_block(&mut self) -> io::Result<()> {
        self.block.extend(crc_fast::crc32_iscsi(&self.block).to_be_bytes());
        self.file.write_all(&self.block)?;
        self.position += self.block.len() as u64;
        self.block.clear();
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Run> {
        if !self.block.is_empty() {
            self.write_block()?;
        }

        let index_position = self.position;
        self.block = std::mem::take(&mut self.index);
        self.write_block()?;
        self.file.write_all(&index_position.to_be_bytes())?;
        Run::open(self.file.into_inner()?)
    }
}

pub(crate) struct Run {
    file: File,
    index: Vec<u8>,
    /// Where each block's entry starts in `index`.
    starts: Vec<usize>,
    /// The size of all blocks.
    size: u64,
}

impl Run {
    pub(crate) fn open(file: File) -> io::Result<Self> {
        let end = file.metadata()?.len().checked_sub(8).ok_or_else(|| corrupt("a truncated file"))?;
        let mut size = [0; 8];
        file.read_exact_at(&mut size, end)?;
        let size = u64::from_be_bytes(size);

        let index = read_block(&file, size, end)?;
        let (mut rest, mut starts) = (&index[..], Vec::new());
        while !rest.is_empty() {
            starts.push(index.len() - rest.len());
            take_entry(&mut rest)
                .filter(|(_, position)| position.len() == 8)
                .ok_or_else(|| corrupt("an invalid index"))?;
        }
        Ok(Self { file, index, starts, size })
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// The first key and the position of a block.
    fn indexed(&self, start: usize) -> (&[u8], u64) {
        let (key, position) = take_entry(&mut &self.index[start..]).expect("the index was checked");
        (key, u64::from_be_bytes(position.try_into().expect("the index was checked")))
    }

    /// Returns a cursor at the first key that is not less than `from`.
    pub(crate) fn seek(self: &Arc<Self>, from: &[u8]) -> io::Result<Box<dyn Cursor>> {
        let next = self.starts.partition_point(|start| self.indexed(*start).0 < from).saturating_sub(1);
        let mut cursor = RunCursor { run: self.clone(), next, block: Block::default() };
        cursor.advance()?;
        while cursor.entry().is_some_and(|(key, _)| key < from) {
            cursor.advance()?;
        }
        Ok(Box::new(cursor))
    }
}

fn read_block(file: &File, start: u64, end: u64) -> io::Result<Vec<u8>> {
    let length =
        end.checked_sub(start).filter(|length| *length >= 4).ok_or_else(|| corrupt("an invalid position"))?;
    let mut block = vec![0; length as usize];
    file.read_exact_at(&mut block, start)?;
    let (data, checksum) = block.split_at(block.len() - 4);
    if crc_fast::crc32_iscsi(data).to_be_bytes() != checksum {
        return Err(corrupt("a block does not match its checksum"));
    }
    block.truncate(block.len() - 4);
    Ok(block)
}

struct RunCursor {
    run: Arc<Run>,
    /// The number of the block after the current one.
    next: usize,
    block: Block,
}

impl Cursor for RunCursor {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.block.entry()
    }

    fn advance(&mut self) -> io::Result<()> {
        self.block.advance()?;
        let position = |block: usize| self.run.starts.get(block).map(|start| self.run.indexed(*start).1);
        if self.block.entry().is_none()
            && let Some(start) = position(self.next)
        {
            let end = position(self.next + 1).unwrap_or(self.run.size);
            self.block = Block::new(read_block(&self.run.file, start, end)?.into())?;
            self.next += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(count: u32) -> Arc<Run> {
        let mut writer = RunWriter::new(tempfile::tempfile().unwrap(), 200);
        (0..count).for_each(|number| writer.push(&(2 * number).to_be_bytes(), b"value").unwrap());
        Arc::new(writer.finish().unwrap())
    }

    #[test]
    fn a_seek_finds_the_next_key_in_any_block() {
        let run = write(100);
        for wanted in 0..=200_u32 {
            let expected = wanted.next_multiple_of(2).to_be_bytes();
            let cursor = run.seek(&wanted.to_be_bytes()).unwrap();
            assert_eq!(cursor.entry().map(|(key, _)| key), (wanted < 199).then_some(&expected[..]));
        }
        assert!(write(0).seek(&[]).unwrap().entry().is_none());
    }

    #[test]
    fn every_flipped_byte_is_an_error() {
        let file = write(40).file.try_clone().unwrap();
        let read_all = || {
            let mut cursor = Arc::new(Run::open(file.try_clone()?)?).seek(&[])?;
            while cursor.entry().is_some() {
                cursor.advance()?;
            }
            io::Result::Ok(())
        };
        for position in 0..file.metadata().unwrap().len() {
            let mut byte = [0];
            file.read_exact_at(&mut byte, position).unwrap();
            file.write_all_at(&[byte[0] ^ 0x10], position).unwrap();
            assert!(read_all().is_err(), "{position}");
            file.write_all_at(&byte, position).unwrap();
        }
        read_all().unwrap();
    }
}
