//! A Prometheus endpoint is scraped into a database, while workers and the node are killed.
//!
//! ```text
//! driver: /metrics ──► Prometheus source ──► topic ──► JDBC sink ──► SQLite ──► rollups
//! ```
//! As with Prometheus, nothing is scraped while the scraper is down. Each scrape in the table must be whole, and have the values that were served.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use terminal::console::Console;
use terminal::failure::Result;
use terminal::flags::{Arguments, Flags, value};

use super::connect_cluster::{ConnectCluster, TIMEOUT, setup_error};
use super::numbers::mix;
use super::{KEEP, QUIET, SEED, count, directory};

pub(super) const FLAGS: Flags = Flags::of(&[
    SEED,
    QUIET,
    KEEP,
    value("hosts", "NUMBER", "Number of hosts, each with one series. (default: 500)"),
    value("scrapes", "NUMBER", "Number of scrapes to store; there are ten a second. (default: 40)"),
]);

/// The count, minimum, maximum and sum of a scrape's samples.
type Rollup = [i64; 4];

fn loads(seed: u64, scrape: i64, hosts: u32) -> impl Iterator<Item = i64> + Clone {
    (0..hosts).map(move |host| (mix(seed, scrape as u64, host.into()) % 100) as i64)
}

/// Serves the Prometheus endpoint. Each response has new values, and its timestamp in seconds is the number of the
/// scrape.
fn serve(listener: &TcpListener, scrapes: &AtomicU32, seed: u64, hosts: u32) {
    for mut socket in listener.incoming().flatten() {
        let _ = socket.set_read_timeout(Some(Duration::from_secs(10)));

        // Reads the request up to the empty line after its headers.
        BufReader::new(&socket).lines().find(|line| !line.as_ref().is_ok_and(|line| !line.is_empty()));
        let scrape = scrapes.fetch_add(1, Ordering::Relaxed) + 1;
        let body: String = loads(seed, scrape.into(), hosts)
            .enumerate()
            .map(|(host, load)| format!("cpu_percent{{host=\"h{host}\"}} {load} {scrape}000\n"))
            .collect();
        let _ = socket.write_all(
            format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .as_bytes(),
        );
    }
}

/// The rollups in the table by scrape, without the newest, which may still be arriving.
fn stored(file: &Path) -> rusqlite::Result<BTreeMap<i64, Rollup>> {
    let database = rusqlite::Connection::open(file)?;
    let mut query = database.prepare("SELECT ts / 1000, count(*), min(value), max(value), sum(value) FROM metrics WHERE name = 'cpu_percent' GROUP BY ts")?;
    let rows = query.query_map([], |row| {
        let number = |index| row.get::<_, f64>(index).map(|number| number as i64);
        Ok((row.get(0)?, [number(1)?, number(2)?, number(3)?, number(4)?]))
    });
    let mut rollups = rows?.collect::<rusqlite::Result<BTreeMap<_, _>>>()?;
    rollups.pop_last();
    Ok(rollups)
}

/// Runs the demo, and returns whether enough scrapes arrived, each with the values that were served.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The three kills come after a quarter, a half and three quarters of the scrapes, so at least four are needed.
    let (hosts, wanted) = (count(arguments, "hosts", 500)?, count(arguments, "scrapes", 40)?.max(4));
    let (seed, folder) = (arguments.parsed("seed")?.unwrap_or(2000), directory()?);
    let (file, served) = (folder.path().join("metrics.db"), Arc::new(AtomicU32::new(0)));

    // In WAL mode, the driver's reads and the sink's writes do not block each other.
    rusqlite::Connection::open(&file)
        .and_then(|database| database.pragma_update(None, "journal_mode", "WAL"))
        .map_err(setup_error)?;

    let listener = TcpListener::bind("127.0.0.1:0").map_err(setup_error)?;
    let (url, scrapes) =
        (format!("http://{}/metrics", listener.local_addr().map_err(setup_error)?), served.clone());
    std::thread::spawn(move || serve(&listener, &scrapes, seed, hosts));

    // The `true` turns on exactly-once support for source connectors.
    let mut cluster =
        ConnectCluster::launch(folder.path(), arguments.has("quiet"), (wanted, "scrapes"), true, console)
            .await?;

    // With `--keep`, `watch` starts the web console for this cluster and its Connect worker.
    let watch = host.watch(&cluster.server, Some(cluster.worker_address()))?;
    let sink = json!({
        "connector.class": "JdbcSinkConnector", "connection.url": format!("jdbc:sqlite:{}", file.display()), "topics": "metrics", "auto.create": "true",
        "insert.mode": "upsert", "pk.mode": "kafka", "task.restart.delay.ms": "500",
    });
    let source = json!({
        "connector.class": "PrometheusSourceConnector", "urls": url, "scrape.interval.ms": "100", "task.restart.delay.ms": "500",
        "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
    });
    cluster.connect("scraper", source).await?;
    cluster.connect("database", sink).await?;
    cluster.print_progress(format_args!("two workers store the samples of {url}"));

    // Only a scrape that was served after the last kill shows that the pipeline runs again.
    let (mut rollups, mut done, mut last_counted, mut last_progress) =
        (BTreeMap::new(), 0, 0, Instant::now());
    while done < wanted && last_progress.elapsed() < 2 * TIMEOUT {
        tokio::time::sleep(Duration::from_millis(100)).await;

        // A failed read of the database keeps the previous rollups.
        rollups = stored(&file).unwrap_or(rollups);
        if let Some((scrape, _)) = rollups.range(last_counted + 1..).next() {
            let kills = cluster.killed.len();
            (done, last_counted, last_progress) = (done + 1, *scrape, Instant::now());

            // `advance` shows the progress, and makes the kills that are due.
            cluster.advance(done)?;
            if cluster.killed.len() > kills {
                last_counted = served.load(Ordering::Relaxed).into();
            }
        }
    }

    let expected = |scrape: i64| {
        let loads = loads(seed, scrape, hosts);
        [hosts.into(), loads.clone().min().unwrap_or(0), loads.clone().max().unwrap_or(0), loads.sum()]
    };
    let is_right = cluster.conclude(match rollups.iter().find(|(scrape, rollup)| **rollup != expected(**scrape)) {
        Some((scrape, rollup)) => Err(format!("scrape {scrape} has the count, minimum, maximum and sum {rollup:?}, not {:?}", expected(*scrape))),
        None if done < wanted => Err(format!("only {done} of {wanted} scrapes arrived")),
        None => Ok(format!("The table has {} scrapes of {hosts} series, each whole and with the values that were served.", rollups.len())),
    });

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(cluster.console).await;
    Ok(is_right)
}
