//! The records of a produce request of version 2, stored so that they take little more memory than their JSON text.

use std::fmt;

use bytes::Bytes;
use client::Record;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::error::{Error, Result};

/// A record as it is in the request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry<'a> {
    #[serde(borrow)]
    pub(crate) key: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) value: Option<&'a RawValue>,
    pub(crate) partition: Option<i32>,
}

/// Visits the entries of a JSON array without collecting them.
pub(crate) fn for_each<'a>(array: &'a RawValue, visit: impl FnMut(Entry<'a>) -> Result<()>) -> Result<()> {
    struct EntryVisitor<F> {
        visit: F,
        /// The error of `visit`, which serde's error type cannot carry.
        error: Option<Error>,
    }

    impl<'a, F: FnMut(Entry<'a>) -> Result<()>> Visitor<'a> for &mut EntryVisitor<F> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of records")
        }

        fn visit_seq<A: SeqAccess<'a>>(self, mut entries: A) -> Result<(), A::Error> {
            while let Some(entry) = entries.next_element()? {
                if let Err(error) = (self.visit)(entry) {
                    self.error = Some(error);
                    return Err(A::Error::custom("refused"));
                }
            }
            Ok(())
        }
    }

    let mut visitor = EntryVisitor { visit, error: None };
    array.deserialize_seq(&mut visitor).map_err(|error| visitor.error.unwrap_or_else(|| error.into()))
}

/// Converted records, with all keys and values in one buffer.
pub(crate) struct RecordList {
    data: Vec<u8>,
    /// For each record: the length of its key, the length of its value, and its partition.
    fields: Vec<[i32; 3]>,
    data_max: usize,
}

/// In [`RecordList::fields`], stands for a null key or value, or for a partition that the producer chooses.
const NONE: i32 = -1;

impl RecordList {
    pub(crate) fn new(count: usize, data_max: usize) -> Self {
        assert!(i32::try_from(data_max).is_ok());
        Self { data: Vec::new(), fields: Vec::with_capacity(count), data_max }
    }

    /// Appends a record with this key and value. The caller has checked that `partition` is not negative.
    pub(crate) fn push(&mut self, parts: [Option<Bytes>; 2], partition: Option<i32>) -> Result<()> {
        // A schema's defaults can make a record much larger than its text.
        if self.data.len() + parts.iter().flatten().map(Bytes::len).sum::<usize>() > self.data_max {
            return Err(Error::new(
                413,
                format!("The converted records are larger than {} MiB.", self.data_max >> 20),
            ));
        }

        for part in parts.iter().flatten() {
            self.data.extend_from_slice(part);
        }
        let [key, value] = parts.map(|part| part.map_or(NONE, |part| part.len() as i32));
        self.fields.push([key, value, partition.unwrap_or(NONE)]);
        Ok(())
    }

    pub(crate) fn into_records(self, topic: &str) -> impl ExactSizeIterator<Item = Record> + use<> {
        let (mut data, empty) = (Bytes::from(self.data), Record::new(topic));
        self.fields.into_iter().map(move |[key, value, partition]| {
            let [key, value] =
                [key, value].map(|length| (length != NONE).then(|| data.split_to(length as usize)));
            Record { key, value, partition: (partition != NONE).then(|| partition.into()), ..empty.clone() }
        })
    }
}
