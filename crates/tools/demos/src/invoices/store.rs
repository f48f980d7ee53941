//! The SQLite database of invoices and per-partition offsets, which all members write concurrently.
//!
//! ```text
//! member ──► begin immediate ──► next offset of the partition ──► invoices from there on ──► new next offset ──► commit
//! ```
//! Invariant: the stored invoices of a partition are exactly those below its stored next offset. A zombie
//! member, which has lost its partitions without noticing, finds that the offset has advanced and stores no
//! duplicates.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use client::Error;
use client::error::Result;
use rusqlite::{Connection, TransactionBehavior};

use super::Invoice;

/// The busy timeout: how long to wait for another member's transaction.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The schema. `invoices` has no unique key, because such a key would hide duplicates.
const TABLES: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE invoices (counter INTEGER NOT NULL, number INTEGER NOT NULL, cents INTEGER NOT NULL);
    CREATE TABLE offsets (partition INTEGER PRIMARY KEY, next INTEGER NOT NULL);
";

pub(super) struct Store(Connection);

impl Store {
    /// Creates the tables in a new file.
    pub(super) fn create(file: &Path, partitions: i32) -> Result<Self> {
        let store = Self::open(file)?;
        store.0.execute_batch(TABLES).map_err(refused)?;
        for partition in 0..partitions {
            store.0.execute("INSERT INTO offsets VALUES (?1, 0)", [partition]).map_err(refused)?;
        }
        Ok(store)
    }

    /// Opens the file. Killing a process loses only its open transaction, even without an fsync per commit.
    pub(super) fn open(file: &Path) -> Result<Self> {
        let connection = Connection::open(file).map_err(refused)?;
        connection.busy_timeout(TIMEOUT).map_err(refused)?;
        connection.execute_batch("PRAGMA synchronous = NORMAL").map_err(refused)?;
        Ok(Self(connection))
    }

    /// The offset of the first record of the partition that is not stored.
    pub(super) fn next(&self, partition: i32) -> Result<i64> {
        next(&self.0, partition).map_err(refused)
    }

    /// Atomically stores the invoices that are not stored yet, in offset order per partition.
    pub(super) fn store(&mut self, partitions: &BTreeMap<i32, Vec<(i64, Invoice)>>) -> Result<()> {
        self.try_store(partitions).map_err(refused)
    }

    fn try_store(&mut self, partitions: &BTreeMap<i32, Vec<(i64, Invoice)>>) -> rusqlite::Result<()> {
        // Take the write lock before reading, or two members could read the same next offset.
        let transaction = self.0.transaction_with_behavior(TransactionBehavior::Immediate)?;
        {
            let mut insert = transaction.prepare("INSERT INTO invoices VALUES (?1, ?2, ?3)")?;
            for (partition, invoices) in partitions {
                let mut next = next(&transaction, *partition)?;
                for (offset, invoice) in invoices {
                    // A lower offset is already stored. A higher one means that this member has lost the
                    // partition.
                    if *offset == next {
                        insert.execute([invoice.counter, invoice.number, invoice.cents])?;
                        next += 1;
                    }
                }
                transaction.execute(
                    "UPDATE offsets SET next = ?2 WHERE partition = ?1",
                    [i64::from(*partition), next],
                )?;
            }
        }
        transaction.commit()
    }

    /// Calls `show` with the counter, number and cents of every invoice.
    pub(super) fn each_invoice(&self, mut show: impl FnMut(u32, u32, u32)) -> Result<()> {
        let mut read = || -> rusqlite::Result<()> {
            let mut all = self.0.prepare("SELECT counter, number, cents FROM invoices")?;
            let mut rows = all.query([])?;
            while let Some(row) = rows.next()? {
                show(row.get(0)?, row.get(1)?, row.get(2)?);
            }
            Ok(())
        };
        read().map_err(refused)
    }
}

fn next(connection: &Connection, partition: i32) -> rusqlite::Result<i64> {
    connection.query_row("SELECT next FROM offsets WHERE partition = ?1", [partition], |row| row.get(0))
}

fn refused(error: rusqlite::Error) -> Error {
    Error::Unavailable(format!("the database: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invoices(range: std::ops::Range<i64>) -> BTreeMap<i32, Vec<(i64, Invoice)>> {
        let invoice = |number| Invoice { counter: 7, number, cents: 100, sent_us: 0 };
        BTreeMap::from([(0, range.map(|offset| (offset, invoice(offset as u32))).collect())])
    }

    #[test]
    fn whoever_comes_late_or_too_early_stores_nothing_twice_and_leaves_nothing_out() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("invoices.db");
        let mut one = Store::create(&file, 1).unwrap();
        let mut other = Store::open(&file).unwrap();
        let mut check = |first: bool, range, next| {
            let store = if first { &mut one } else { &mut other };
            store.store(&invoices(range)).unwrap();
            assert_eq!(store.next(0).unwrap(), next);
        };
        check(true, 0..10, 10);
        check(false, 5..15, 15);
        check(true, 10..12, 15);
        check(true, 20..30, 15);
        check(false, 15..16, 16);
        let mut numbers = Vec::new();
        one.each_invoice(|_, number, _| numbers.push(number)).unwrap();
        assert_eq!(numbers, (0..16).collect::<Vec<_>>());
    }
}
