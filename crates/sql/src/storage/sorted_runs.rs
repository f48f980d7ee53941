//! Sequences of keys and values in key order: blocks in memory, runs in files, and merges of them. Stored tables
//! consist of these.
//!
//! ```text
//! block   (key length | value length | key | value)…        lengths are varints
//! ```

mod run;

use std::io;

use bytes::Bytes;
use formats::codec::varint::{put_varint, take_varint};
pub(crate) use run::{Run, RunWriter};

/// A position in a sorted sequence.
pub(crate) trait Cursor: Send {
    /// The current key and value; `None` at the end.
    fn entry(&self) -> Option<(&[u8], &[u8])>;

    fn advance(&mut self) -> io::Result<()>;
}

pub(crate) fn corrupt(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("corrupt data: {what}"))
}

/// Appends an entry to a block.
pub(crate) fn put_entry(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    put_varint(block, key.len() as u64);
    put_varint(block, value.len() as u64);
    block.extend_from_slice(key);
    block.extend_from_slice(value);
}

/// Takes the first entry off a block.
pub(crate) fn take_entry<'a>(block: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key, value) = (take_varint(block)?, take_varint(block)?);
    Some((block.split_off(..key.try_into().ok()?)?, block.split_off(..value.try_into().ok()?)?))
}

/// A cursor over one block.
#[derive(Default)]
pub(crate) struct Block {
    bytes: Bytes,
    /// Where the current key and value start. Both are 0 at the end.
    key: usize,
    value: usize,
    next: usize,
}

impl Block {
    pub(crate) fn new(bytes: Bytes) -> io::Result<Self> {
        let mut block = Self { bytes, ..Self::default() };
        block.advance()?;
        Ok(block)
    }

    /// The buffer that the entries are slices of.
    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl Cursor for Block {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        (self.key > 0).then(|| (&self.bytes[self.key..self.value], &self.bytes[self.value..self.next]))
    }

    fn advance(&mut self) -> io::Result<()> {
        let mut rest = &self.bytes[self.next..];
        (self.key, self.value) = (0, 0);
        if !rest.is_empty() {
            let (key, value) = take_entry(&mut rest).ok_or_else(|| corrupt("a truncated entry"))?;
            self.next = self.bytes.len() - rest.len();
            self.value = self.next - value.len();
            self.key = self.value - key.len();
        }
        Ok(())
    }
}

impl Cursor for Box<dyn Cursor + '_> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        (**self).entry()
    }

    fn advance(&mut self) -> io::Result<()> {
        (**self).advance()
    }
}

/// Merges cursors. Equal keys come in the order of their inputs.
pub(crate) struct Merge<C> {
    inputs: Vec<C>,
    /// The indexes of the inputs that have an entry. The input with the smallest key is last.
    order: Vec<usize>,
}

impl<C: Cursor> Merge<C> {
    pub(crate) fn new(inputs: Vec<C>) -> Self {
        let mut merge = Self { order: Vec::with_capacity(inputs.len()), inputs };
        for index in 0..merge.inputs.len() {
            merge.enqueue(index);
        }
        merge
    }

    /// The input that has the current entry.
    pub(crate) fn current(&self) -> Option<&C> {
        self.order.last().map(|index| &self.inputs[*index])
    }

    /// Inserts an input into `order` by its current key, unless the input is at its end.
    fn enqueue(&mut self, index: usize) {
        let rank = |index: usize| self.inputs[index].entry().map(|(key, _)| (key, index));
        if let own @ Some(_) = rank(index) {
            let place = self.order.partition_point(|other| rank(*other) > own);
            self.order.insert(place, index);
        }
    }
}

impl<C: Cursor> Cursor for Merge<C> {
    fn entry(&self) -> Option<(&[u8], &[u8])> {
        self.current()?.entry()
    }

    fn advance(&mut self) -> io::Result<()> {
        if let Some(index) = self.order.pop() {
            self.inputs[index].advance()?;
            self.enqueue(index);
        }
        Ok(())
    }
}
