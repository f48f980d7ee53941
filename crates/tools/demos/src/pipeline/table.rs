//! The source table: a column of every type, and rows derived from the seed.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, params};
use terminal::failure::{Failure, Result};
use terminal::time::now_ms;

use super::super::numbers::mix;

pub(super) const COLUMNS: usize = 9;

const TABLE: &str = "CREATE TABLE orders (id INTEGER PRIMARY KEY, changed TIMESTAMP NOT NULL, customer TEXT NOT NULL, cents BIGINT, \
                     price DECIMAL(12,2), weight DOUBLE, paid BOOLEAN, day DATE, label BLOB)";

/// Selects each row as one string, so that every column is compared.
const ROWS: &str = "SELECT id, changed || '|' || customer || '|' || cents || '|' || printf('%.2f', price) || '|' || weight || '|' || paid \
                    || '|' || coalesce(day, '-') || '|' || hex(label) FROM orders ORDER BY id";

/// One row in this many is updated.
const CHANGED: u32 = 10;

pub(super) struct Table {
    connection: Connection,
    seed: u64,
    changes: u32,
}

/// A summary of the copy, which changes while inserts and updates arrive.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Arrived {
    pub(super) rows: i64,
    cents: i64,
}

fn refused(error: rusqlite::Error) -> Failure {
    Failure::Error(format!("demo database: {error}"))
}

fn open(file: &Path) -> Result<Connection> {
    let connection = Connection::open(file).map_err(refused)?;
    connection.busy_timeout(Duration::from_secs(30)).map_err(refused)?;
    Ok(connection)
}

impl Table {
    /// Creates the table in a new file.
    pub(super) fn create(file: &Path, seed: u64) -> Result<Self> {
        Self::prepare(file)?;
        let connection = open(file)?;
        connection.execute_batch(TABLE).map_err(refused)?;
        Ok(Self { connection, seed, changes: 0 })
    }

    /// Creates an empty database in WAL mode, so that readers and the writer do not block each other.
    pub(super) fn prepare(file: &Path) -> Result<()> {
        for ending in ["", "-wal", "-shm"] {
            let _ = std::fs::remove_file(format!("{}{ending}", file.display()));
        }
        open(file)?.execute_batch("PRAGMA journal_mode = WAL").map_err(refused)
    }

    /// Inserts rows, and updates some existing ones.
    pub(super) fn write(&mut self, first: u32, count: u32) -> Result<()> {
        self.try_write(first, count).map_err(refused)
    }

    /// Inserts `count` rows with the ids from `first` on, and updates some of the rows so far, in one transaction.
    fn try_write(&mut self, first: u32, count: u32) -> rusqlite::Result<()> {
        let (seed, now) = (self.seed, now_ms());
        let transaction = self.connection.transaction()?;
        {
            let mut insert =
                transaction.prepare("INSERT INTO orders VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)")?;
            for id in first..first + count {
                // Each `purpose` gives another pseudo-random number for the same row.
                let draw = |purpose: u64| mix(seed, id.into(), purpose);
                let cents = (draw(1) % 10_000_000) as i64;
                let names = ["Zoë", "Åsa \"the\" 1st", "O'Neil", "李雷", "x|y\\z\n"];
                let customer = format!("{} {id}", names[(draw(2) % 5) as usize]);
                let day = (draw(3) % 4 != 0).then(|| (draw(3) % 20_000) as i64 * 86_400_000);
                let label = draw(4).to_be_bytes();
                let (price, weight) = (cents as f64 / 100.0, (draw(5) % 100_000) as f64 / 128.0);
                insert.execute(params![
                    id,
                    now,
                    customer,
                    cents,
                    price,
                    weight,
                    draw(6) % 2 == 0,
                    day,
                    &label[..]
                ])?;
            }

            let mut update =
                transaction.prepare("UPDATE orders SET cents = cents + 1, changed = ?1 WHERE id = ?2")?;
            for turn in 0..count / CHANGED {
                let id = mix(seed, (first + turn).into(), 7) % u64::from(first + count);
                self.changes += u32::try_from(update.execute(params![now, id as i64])?).unwrap_or(0);
            }
        }
        transaction.commit()
    }

    /// Returns the number of updates.
    pub(super) fn changes(&self) -> u32 {
        self.changes
    }

    /// Returns the first difference from the copy, and what has arrived there.
    pub(super) fn compare(&self, copy: &Path) -> Result<(Option<String>, Arrived)> {
        let copy = open(copy)?;
        let there = copy.query_row("SELECT count(*) FROM sqlite_schema WHERE name = 'orders'", [], |row| {
            row.get::<_, i64>(0)
        });
        if there.map_err(refused)? == 0 {
            return Ok((Some("nothing has arrived".to_owned()), Arrived::default()));
        }
        let arrived = copy.query_row("SELECT count(*), coalesce(sum(cents), 0) FROM orders", [], |row| {
            Ok(Arrived { rows: row.get(0)?, cents: row.get(1)? })
        });
        Ok((self.difference(&copy).map_err(refused)?, arrived.map_err(refused)?))
    }

    fn difference(&self, copy: &Connection) -> rusqlite::Result<Option<String>> {
        type Row = Option<(i64, String)>;
        let (mut own, mut other) = (self.connection.prepare(ROWS)?, copy.prepare(ROWS)?);
        let (mut own, mut other) = (own.query([])?, other.query([])?);
        loop {
            let read = |rows: &mut rusqlite::Rows<'_>| -> rusqlite::Result<Row> {
                rows.next()?.map(|row| Ok((row.get(0)?, row.get(1)?))).transpose()
            };
            match (read(&mut own)?, read(&mut other)?) {
                (None, None) => return Ok(None),
                (own, other) if own == other => {}
                (own, other) => {
                    let show =
                        |row: Row| row.map_or("nothing".to_owned(), |(id, text)| format!("{id}: {text}"));
                    return Ok(Some(format!("{} has become {}", show(own), show(other))));
                }
            }
        }
    }
}
