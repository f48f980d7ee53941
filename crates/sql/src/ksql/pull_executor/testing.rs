//! Runs plans over topics in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::sync::Mutex;
use client::Record;

use super::{RawRecord, Reader, Resources, Spill, Storage, execute};
use crate::data::value::Value;
use crate::error::Result;
use crate::ksql::pull_plan::{Plan, Scan};
use crate::ksql::streaming_query::{Place, key_serde};
use crate::syntax::statement::Kind;

/// The records of each topic.
pub(crate) struct Topics<'a>(pub(crate) &'a BTreeMap<String, Vec<Record>>);

impl Storage for Topics<'_> {
    fn open<'a>(&'a self, scan: &'a Scan, count: usize) -> Result<Vec<Reader<'a>>> {
        let mut records: Vec<(i64, &Record)> =
            (0..).zip(self.0.get(&scan.source.topic).into_iter().flatten()).collect();
        if scan.source.kind == Kind::Table {
            let keys = key_serde(&scan.source, None)?;
            let key_of = |record: &Record| keys.deserialize(&record.topic, record.key.as_ref()?).ok();
            let latest: BTreeMap<_, _> =
                records.iter().filter_map(|entry| Some((key_of(entry.1)?, *entry))).collect();
            let wanted = latest
                .into_iter()
                .filter(|(key, _)| scan.keys.as_ref().is_none_or(|keys| keys.contains(&key.columns)));
            records = wanted.map(|(_, entry)| entry).collect();
        }
        records.retain(|(offset, record)| record.value.is_some() && scan.offsets.contains(offset));
        let reader = |index: usize| -> Reader<'a> {
            let own = records[records.len() * index / count..records.len() * (index + 1) / count].to_vec();
            Box::new(move |visit| {
                own.into_iter().try_for_each(|(offset, record)| {
                    let place = Place {
                        timestamp: record.timestamp.unwrap_or(0),
                        partition: 0,
                        offset,
                        headers: &record.headers,
                    };
                    visit(RawRecord {
                        key: record.key.as_ref(),
                        value: record.value.as_ref().unwrap(),
                        place,
                    })
                })
            })
        };
        Ok((0..count).map(reader).collect())
    }
}

impl Topics<'_> {
    /// Returns the rows, and the bytes that were spilled.
    pub(crate) fn run(&self, plan: &Plan, memory: usize, threads: usize) -> Result<(Vec<Vec<Value>>, u64)> {
        let (rows, spill) = (Mutex::new(Vec::new()), Spill::new(std::env::temp_dir(), u64::MAX));
        let resources = Resources {
            storage: self,
            problems: &Arc::default(),
            is_canceled: Arc::new(|| false),
            spill: &spill,
            memory,
            threads,
            budget: Default::default(),
        };
        execute(plan, &resources, &|row| {
            rows.lock().push(row.to_vec());
            Ok(())
        })?;
        Ok((rows.into_inner(), spill.used()))
    }
}
