//! Parses the messages of the `pgoutput` plugin, protocol version 1, without any I/O.

use connect::{Error, Result};

use super::table::Cell;

/// A Relation message: a table's definition for the changes that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Relation {
    pub(super) id: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// Whether the table's replica identity is its primary key.
    pub(super) has_default_identity: bool,
    pub(super) columns: Vec<RelationColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RelationColumn {
    pub(super) name: String,
    /// Whether the column is part of the replica identity.
    pub(super) key: bool,
    pub(super) kind: u32,
    pub(super) modifier: i32,
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    Relation(Relation),
    Insert {
        relation: u32,
        new: Vec<Cell<'a>>,
    },
    /// `old` is the whole old row or only its key, if the server sends it.
    Update {
        relation: u32,
        old: Option<Vec<Cell<'a>>>,
        new: Vec<Cell<'a>>,
    },
    Delete {
        relation: u32,
        old: Vec<Cell<'a>>,
    },
    Truncate {
        relations: Vec<u32>,
    },
    Message {
        prefix: String,
        content: &'a [u8],
    },
    /// Type and Origin messages, and those of later protocol versions.
    Other,
}

/// A cursor over a message.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (first, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(first)
    }

    fn byte(&mut self) -> Option<u8> {
        self.bytes(1).map(|bytes| bytes[0])
    }

    fn short(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.bytes(2)?.try_into().ok()?))
    }

    fn int(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.bytes(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<String> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        let text = String::from_utf8_lossy(self.bytes(end)?).into_owned();
        self.byte()?;
        Some(text)
    }

    fn row(&mut self) -> Option<Vec<Cell<'a>>> {
        let count = self.short()?;
        let mut cells = Vec::with_capacity(count.into());
        for _ in 0..count {
            cells.push(match self.byte()? {
                b'n' => Cell::Null,
                b'u' => Cell::Unchanged,
                b't' => {
                    let length = self.int()?;
                    Cell::Text(String::from_utf8_lossy(self.bytes(length as usize)?))
                }
                _ => return None,
            });
        }
        Some(cells)
    }
}

/// Reads a message.
pub(super) fn read(bytes: &[u8]) -> Result<Change<'_>> {
    let mut reader = Reader(bytes);
    read_change(&mut reader).ok_or_else(|| Error::fatal("the server sent a change that cannot be read"))
}

/// Reads one message, or returns `None` if it is malformed. The first byte is its type: Relation, Insert, Update,
/// Delete, Truncate or Message. Before a row, `N` marks the new row, `K` the old key and `O` the whole old row.
fn read_change<'a>(reader: &mut Reader<'a>) -> Option<Change<'a>> {
    Some(match reader.byte()? {
        b'R' => {
            let (id, schema, name) = (reader.int()?, reader.text()?, reader.text()?);
            let has_default_identity = reader.byte()? == b'd';
            let count = reader.short()?;
            let column = |_| {
                let key = reader.byte()? & 1 == 1;
                let (name, kind) = (reader.text()?, reader.int()?);
                Some(RelationColumn { name, key, kind, modifier: reader.int()?.cast_signed() })
            };
            let columns = (0..count).map(column).collect::<Option<_>>()?;
            Change::Relation(Relation { id, schema, name, has_default_identity, columns })
        }
        b'I' => {
            let relation = reader.int()?;
            if reader.byte()? != b'N' {
                return None;
            }
            Change::Insert { relation, new: reader.row()? }
        }
        b'U' => {
            let relation = reader.int()?;
            let mut kind = reader.byte()?;
            let mut old = None;
            if matches!(kind, b'K' | b'O') {
                old = Some(reader.row()?);
                kind = reader.byte()?;
            }
            if kind != b'N' {
                return None;
            }
            Change::Update { relation, old, new: reader.row()? }
        }
        b'D' => {
            let relation = reader.int()?;
            if !matches!(reader.byte()?, b'K' | b'O') {
                return None;
            }
            Change::Delete { relation, old: reader.row()? }
        }
        b'T' => {
            let count = reader.int()?;

            // This byte has the options CASCADE and RESTART IDENTITY.
            reader.byte()?;
            Change::Truncate { relations: (0..count).map(|_| reader.int()).collect::<Option<_>>()? }
        }
        b'M' => {
            let (_flags_and_lsn, prefix, length) = (reader.bytes(9)?, reader.text()?, reader.int()?);
            Change::Message { prefix, content: reader.bytes(length as usize)? }
        }
        _ => Change::Other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_is_cut_anywhere_is_an_error_and_no_panic() {
        let mut update = b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u".to_vec();
        let text = |text: &str| Cell::Text(text.to_owned().into());
        let expect = Change::Update {
            relation: 7,
            old: Some(vec![text("1"), Cell::Null]),
            new: vec![text("2"), Cell::Unchanged],
        };
        assert_eq!(read(&update).unwrap(), expect);
        let relation = b"R\0\0\0\x07public\0orders\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff";
        let column = RelationColumn { name: "id".to_owned(), key: true, kind: 23, modifier: -1 };
        let expect = Relation {
            id: 7,
            has_default_identity: true,
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            columns: vec![column],
        };
        assert_eq!(read(relation).unwrap(), Change::Relation(expect));
        while update.pop().is_some() {
            assert!(read(&update).is_err(), "{update:?}");
        }
    }
}
