//! `ottla demo shop`: a chain of supermarkets whose invoices must agree with the bills of its payment service, in SQL alone.
//!
//! The demo generates its data, so it knows the expected results.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value as Json, json};

use super::table;
use crate::http_client::{Address, HttpError};

const BEGIN: &str = "\
CREATE STREAM shop_invoices (id STRING KEY, store STRING, amount DECIMAL(10, 2), sold BIGINT)
  WITH (KAFKA_TOPIC = 'shop-invoices', VALUE_FORMAT = 'JSON', PARTITIONS = 1, TIMESTAMP = 'sold');
CREATE STREAM shop_bills (id STRING KEY, amount DECIMAL(10, 2), paid BIGINT)
  WITH (KAFKA_TOPIC = 'shop-bills', VALUE_FORMAT = 'JSON', PARTITIONS = 1, TIMESTAMP = 'paid');

-- Sales by store and hour.
CREATE TABLE shop_sales AS
  SELECT store, COUNT(*) AS invoices, SUM(amount) AS total
  FROM shop_invoices WINDOW TUMBLING (SIZE 1 HOUR) GROUP BY store EMIT CHANGES;

-- Each invoice with its bill, or with none after ten minutes.
CREATE STREAM shop_checked AS
  SELECT i.id AS id, i.store AS store, i.amount AS invoice, b.amount AS bill
  FROM shop_invoices i LEFT JOIN shop_bills b WITHIN 10 MINUTES GRACE PERIOD 1 DAY ON i.id = b.id EMIT CHANGES;
CREATE STREAM shop_mismatches AS SELECT * FROM shop_checked WHERE bill IS NULL OR invoice <> bill EMIT CHANGES;";

const END: &str = "DROP STREAM shop_mismatches DELETE TOPIC; DROP STREAM shop_checked DELETE TOPIC; DROP TABLE shop_sales DELETE TOPIC; \
    DROP STREAM shop_bills DELETE TOPIC; DROP STREAM shop_invoices DELETE TOPIC;";

const INVOICES: i64 = 600;
const STORES: [&str; 3] = ["Kiel", "Jena", "Ulm"];
/// The time of the first invoice, in milliseconds since the epoch.
const OPENING_TIME: i64 = 1_777_622_400_000;
const RESULT_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the amounts of an invoice and its bill, in cents. One bill in 50 is wrong, and one in 60 is
/// missing.
fn amounts(number: i64) -> (i64, Option<i64>) {
    let amount = 150 + number * 7919 % 9000;
    let bill = match number {
        _ if number % 60 == 7 => None,
        _ if number % 50 == 3 => Some(amount + 100),
        _ => Some(amount),
    };
    (amount, bill)
}

fn euros(cents: i64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The server's error for a statement or a row.
    #[error("{0}")]
    Refused(String),
    #[error("{sql}\nstill returns an unexpected result: {rows:?}")]
    WrongResult { sql: String, rows: Vec<Vec<String>> },
    #[error("{store} sold {cents} cents in {count} invoices, but SQL returned {found:?}")]
    WrongTotal { store: &'static str, cents: i64, count: i64, found: (i64, i64) },
}

struct Shop(Address);

impl Shop {
    async fn run(&self, sql: &str) -> Result<(), DemoError> {
        let (status, answer) = self.0.post("/ksql", &json!({"ksql": sql})).await?;
        if status == 200 {
            Ok(())
        } else {
            Err(DemoError::Refused(answer["message"].as_str().unwrap_or("refused").to_owned()))
        }
    }

    async fn insert(&self, stream: &str, rows: impl Iterator<Item = Json>) -> Result<(), DemoError> {
        let body =
            rows.fold(format!("{}\n", json!({"target": stream})), |body, row| format!("{body}{row}\n"));
        let mut answers = self.0.text("/inserts-stream", body).await?;
        while let Some(line) = answers.line().await? {
            if !line.contains("\"ok\"") {
                return Err(DemoError::Refused(line));
            }
        }
        Ok(())
    }

    async fn rows(&self, sql: &str) -> Result<Vec<Vec<String>>, DemoError> {
        let mut answers = self.0.stream("/query-stream", &json!({"sql": sql})).await?;
        let mut rows = Vec::new();
        // The first line is the header.
        answers.line().await?;
        while let Some(line) = answers.line().await? {
            rows.push(table::cells(&line).map_err(|_| DemoError::Refused(line))?);
        }
        Ok(rows)
    }

    /// Repeats a query until its result is as expected.
    async fn until(
        &self,
        sql: &str,
        is_expected: impl Fn(&[Vec<String>]) -> bool,
    ) -> Result<Vec<Vec<String>>, DemoError> {
        let began = Instant::now();
        loop {
            let rows = self.rows(sql).await?;
            if is_expected(&rows) {
                return Ok(rows);
            }
            if began.elapsed() > RESULT_TIMEOUT {
                return Err(DemoError::WrongResult { sql: sql.to_owned(), rows });
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// Runs the demo's statements, inserts its data, and fails if the results differ from the expected ones. Amounts
    /// are in cents.
    async fn play(&self) -> Result<(), DemoError> {
        outln!("{BEGIN}\n");
        self.run(BEGIN).await?;
        let began = Instant::now();

        // Compute the expected results.
        let (mut sales, mut mismatches) = (BTreeMap::<&str, (i64, i64)>::new(), 0);
        for number in 0..INVOICES {
            let (amount, bill) = amounts(number);
            let (count, total) = sales.entry(STORES[(number % 3) as usize]).or_default();
            *count += 1;
            *total += amount;
            mismatches += usize::from(bill != Some(amount));
        }

        // Insert the invoices and bills, and wait until each bill is joined with its invoice.
        let time = |number: i64| OPENING_TIME + number * 12_000;
        let invoice = |number: i64| {
            let store = STORES[(number % 3) as usize];
            json!({"id": format!("i{number}"), "store": store, "amount": euros(amounts(number).0), "sold": time(number)})
        };
        let bill = |number: i64| {
            let amount = amounts(number).1?;
            Some(json!({"id": format!("i{number}"), "amount": euros(amount), "paid": time(number) + 60_000}))
        };
        self.insert("shop_invoices", (0..INVOICES).map(invoice)).await?;
        self.insert("shop_bills", (0..INVOICES).filter_map(bill)).await?;
        let paid = (0..INVOICES).filter(|number| amounts(*number).1.is_some()).count();
        self.until("SELECT id FROM shop_checked;", |rows| rows.len() >= paid).await?;

        // Advance stream time by two days, so that the join windows close.
        let late = OPENING_TIME + 2 * 86_400_000;
        self.insert(
            "shop_invoices",
            [json!({"id": "late", "store": "Kiel", "amount": "1.00", "sold": late})].into_iter(),
        )
        .await?;
        self.insert("shop_bills", [json!({"id": "late", "amount": "1.00", "paid": late})].into_iter())
            .await?;

        // Check the sales of each store. The late invoice adds one euro in Kiel.
        let hours = "SELECT store, TIMESTAMPTOSTRING(windowstart, 'HH:mm', 'UTC') AS hour, invoices, total FROM shop_sales;";
        let rows = self
            .until(hours, |rows| {
                rows.iter().filter_map(|row| row[2].parse::<i64>().ok()).sum::<i64>() == INVOICES + 1
            })
            .await?;
        for (store, (count, cents)) in &sales {
            let store_rows = rows.iter().filter(|row| row[0] == *store);
            let found = store_rows.fold((0, 0), |(count, cents), row| {
                let amount = row[3].replace('.', "").parse::<i64>().unwrap_or(0);
                (count + row[2].parse::<i64>().unwrap_or(0), cents + amount)
            });
            let late = i64::from(*store == "Kiel");
            if found != (count + late, cents + 100 * late) {
                return Err(DemoError::WrongTotal { store, cents: *cents, count: *count, found });
            }
        }
        outln!("{hours}");
        table::print(&["Store", "Hour", "Invoices", "Total"], &rows);

        // Check the invoices whose bill is wrong or missing.
        let wrong = "SELECT id, store, invoice, bill FROM shop_mismatches;";
        let rows = self.until(wrong, |rows| rows.len() == mismatches).await?;
        outln!("\n{wrong}");
        table::print(&["Invoice", "Store", "Amount", "Bill"], &rows);

        outln!(
            "\nRight: {INVOICES} invoices, {mismatches} of them without their bill or with a wrong one, in {:.1} s.",
            began.elapsed().as_secs_f64()
        );
        Ok(())
    }
}

/// Runs the demo against a server. Returns whether the results were correct.
pub async fn shop(url: &str) -> bool {
    shop_until(url, async {}).await
}

/// Like [`shop`], but after a successful run the demo's queries and topics stay until `end` completes.
pub async fn shop_until(url: &str, end: impl Future<Output = ()>) -> bool {
    let outcome = async {
        let shop = Shop(Address::parse(url)?);
        let played = shop.play().await;
        if played.is_ok() {
            end.await;
        }
        let cleared = shop.run(END).await;
        played.and(cleared)
    };
    match outcome.await {
        Ok(()) => true,
        Err(why) => {
            outln!("{why}");
            false
        }
    }
}
