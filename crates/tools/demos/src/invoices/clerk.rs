//! A member of the group that stores invoices.

use std::collections::BTreeMap;

use client::ConsumerRecord;
use client::error::Result;

use super::super::member::{Report, Work};
use super::Invoice;
use super::store::Store;

pub(super) struct Clerk {
    store: Store,
}

impl Clerk {
    pub(super) fn new(store: Store) -> Self {
        Self { store }
    }
}

impl Work for Clerk {
    /// Resumes from the offset in the database. The group's committed offsets serve only lag monitoring.
    fn begin(&mut self, partition: i32, _committed: i64) -> Result<i64> {
        self.store.next(partition)
    }

    fn end(&mut self, _partition: i32) {}

    fn take(&mut self, records: &[ConsumerRecord], report: &mut Report) -> Result<()> {
        let mut partitions: BTreeMap<i32, Vec<(i64, Invoice)>> = BTreeMap::new();
        for record in records {
            match record.value.as_deref().and_then(Invoice::from_json) {
                Some(invoice) => {
                    partitions.entry(record.partition.0).or_default().push((record.offset.0, invoice));
                }
                None => report.line(format_args!("unreadable {}", record.offset)),
            }
        }
        self.store.store(&partitions)?;
        partitions.values().flatten().for_each(|(_, invoice)| report.done(invoice.sent_us));
        Ok(())
    }
}
