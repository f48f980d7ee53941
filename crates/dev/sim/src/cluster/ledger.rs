//! The outcome of every transaction, and which of its records a `read_committed` consumer saw.
//!
//! Invariant: each record belongs to one transaction.

use std::collections::BTreeMap;

use crate::check::Violation;
use crate::record::RecordId;

/// Identifies a transaction. Ids follow the order in which transactions began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TransactionId(usize);

/// A transaction's outcome, as its producer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Open,
    Committed,
    Aborted,
    /// The producer sent a commit, and was fenced before it learned the result.
    Unknown,
}

struct Entry {
    records: Vec<RecordId>,
    fate: Fate,
}

/// The transactions of a run, and the records that were read.
#[derive(Default)]
pub(super) struct Ledger {
    transactions: Vec<Entry>,
    of_record: BTreeMap<RecordId, TransactionId>,
    /// How often each record was read.
    read: BTreeMap<RecordId, u32>,
}

fn broken(check: &'static str, what: String) -> Result<(), Violation> {
    Err(Violation { check, what })
}

impl Ledger {
    pub(super) fn begun(&mut self, records: Vec<RecordId>) -> TransactionId {
        let id = TransactionId(self.transactions.len());
        self.of_record.extend(records.iter().map(|record| (*record, id)));
        self.transactions.push(Entry { records, fate: Fate::Open });
        id
    }

    pub(super) fn ended(&mut self, id: TransactionId, fate: Fate) {
        let entry = &mut self.transactions[id.0];
        assert_eq!(entry.fate, Fate::Open, "a transaction ends once");
        entry.fate = fate;
    }

    /// Returns the number of transactions whose commit was acknowledged.
    pub(super) fn committed(&self) -> u64 {
        self.transactions.iter().filter(|entry| entry.fate == Fate::Committed).count() as u64
    }

    /// Checks a record that the `read_committed` consumer received: it is no duplicate, and is not aborted.
    pub(super) fn read(&mut self, record: RecordId) -> Result<(), Violation> {
        let times = self.read.entry(record).or_default();
        *times += 1;
        if *times > 1 {
            return broken("each record once", format!("{record} was read {times} times"));
        }
        let Some(id) = self.of_record.get(&record) else {
            return broken("each record once", format!("{record} belongs to no transaction"));
        };
        if self.transactions[id.0].fate == Fate::Aborted {
            return broken("no aborted read", format!("{record} of {id:?} was read, which is aborted"));
        }
        Ok(())
    }

    /// The final check: committed transactions were read completely, aborted ones not at all, and no
    /// transaction in part.
    pub(super) fn settled(&self) -> Result<(), Violation> {
        for (id, Entry { records, fate }) in self.transactions.iter().enumerate() {
            let read = records.iter().filter(|record| self.read.contains_key(record)).count();
            let whole = match fate {
                Fate::Committed => read == records.len(),
                Fate::Aborted | Fate::Open => read == 0,
                Fate::Unknown => read == 0 || read == records.len(),
            };
            if !whole {
                let what =
                    format!("{read} of {} records of transaction {id} were read: {fate:?}", records.len());
                broken(if *fate == Fate::Committed { "no lost write" } else { "no torn transaction" }, what)?;
            }
        }
        Ok(())
    }
}
