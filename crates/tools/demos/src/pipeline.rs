//! Rows of one database arrive in another, through a topic, while workers and the node are killed.
//!
//! ```text
//! driver ──► shop.db ──► JDBC source ──► topic ──► JDBC sink ──► copy.db
//!    │                   └──── two workers of Kafka Connect ────┘   │
//!    └──────────────────── both tables, row by row ─────────────────┘
//! ```
//! The driver inserts rows with columns of every type, and updates some. At the end both tables must be
//! equal: no missing, duplicate or stale rows.

mod table;

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use super::connect_cluster::{ConnectCluster, TIMEOUT, setup_error};
use super::{QUIET, SEED, count, directory};
use table::{Arrived, Table};
use terminal::console::Console;
use terminal::failure::Result;
use terminal::flags::{Arguments, Flags, value};

pub(super) const FLAGS: Flags = Flags::of(&[
    SEED,
    QUIET,
    super::KEEP,
    value("rows", "NUMBER", "Number of rows to write. (default: 20000)"),
    value("rate", "NUMBER", "Rows per second. (default: 4000)"),
    value("databases", "DIRECTORY", "Where to create and keep the databases; by default they are temporary."),
]);

/// Rows that the driver writes at once.
const BATCH: u32 = 100;

/// Runs the demo, and returns whether both tables are equal at the end.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    let (rows, rate) = (count(arguments, "rows", 20_000)?, count(arguments, "rate", 4000)?);
    let seed = arguments.parsed("seed")?.unwrap_or(2000);
    let temporary = directory()?;
    let folder = arguments.get("databases").map_or(temporary.path(), Path::new);
    std::fs::create_dir_all(folder).map_err(setup_error)?;
    let (source, copy) = (folder.join("shop.db"), folder.join("copy.db"));
    let mut table = Table::create(&source, seed)?;
    Table::prepare(&copy)?;

    // The `false` leaves exactly-once support off. The sink upserts, so a repeated row does no harm.
    let mut cluster =
        ConnectCluster::launch(temporary.path(), arguments.has("quiet"), (rows, "rows"), false, console)
            .await?;

    // With `--keep`, `watch` starts the web console for this cluster and its Connect worker.
    let watch = host.watch(&cluster.server, Some(cluster.worker_address()))?;

    let (from, to) = (format!("jdbc:sqlite:{}", source.display()), format!("jdbc:sqlite:{}", copy.display()));
    let source_config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "connection.url": from,
        "mode": "timestamp+incrementing",
        "timestamp.column.name": "changed",
        "incrementing.column.name": "id",
        // A change is committed slightly after its timestamp is taken.
        "timestamp.delay.interval.ms": "500",
        "poll.interval.ms": "200",
        "topic.prefix": "shop-",
        "tasks.max": "1",
        "task.restart.delay.ms": "500"
    });
    cluster.connect("shop", source_config).await?;
    let sink_config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        "connection.url": to,
        "topics": "shop-orders",
        "table.name.format": "orders",
        "insert.mode": "upsert",
        "pk.mode": "record_value",
        "pk.fields": "id",
        "auto.create": "true",
        "tasks.max": "1",
        "task.restart.delay.ms": "500"
    });
    cluster.connect("copy", sink_config).await?;
    cluster.print_progress(format_args!("two workers copy the rows of {}", source.display()));

    let begin = Instant::now();
    let mut written = 0;
    while written < rows {
        let batch = BATCH.min(rows - written);
        table.write(written, batch)?;
        written += batch;

        // `advance` shows the progress, and makes the kills that are due.
        cluster.advance(written)?;
        let due = begin + Duration::from_secs_f64(f64::from(written) / f64::from(rate));
        tokio::time::sleep_until(due.into()).await;
    }
    let written_in = begin.elapsed().as_secs_f64();

    let (mut last, mut last_progress) = (Arrived::default(), Instant::now());
    let difference = loop {
        let (difference, arrived) = table.compare(&copy)?;
        if arrived != last {
            (last, last_progress) = (arrived, Instant::now());
        }
        if difference.is_none() || last_progress.elapsed() > TIMEOUT {
            break difference;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };

    let outcome = match difference {
        None => format!("all had arrived after {:.1} s", begin.elapsed().as_secs_f64()),
        Some(_) => {
            format!("the copy has {} of them, and has not changed for {} s", last.rows, TIMEOUT.as_secs())
        }
    };
    cluster.bar.finish_and_clear();
    let changes = table.changes();
    cluster
        .console
        .line(format_args!("{rows} rows in {written_in:.1} s, {changes} of them updated; {outcome}."));
    let is_right = cluster.conclude(difference.map_or(
        Ok(format!("Both tables are equal: {rows} rows of {} columns, each once.", table::COLUMNS)),
        Err,
    ));
    if arguments.get("databases").is_some() {
        cluster.console.line(format_args!("They are in {} and {}.", source.display(), copy.display()));
    }

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(cluster.console).await;
    Ok(is_right)
}
