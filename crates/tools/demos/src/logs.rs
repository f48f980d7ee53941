//! Log files are gathered into a data lake, while they rotate and while workers and the node are killed.
//!
//! ```text
//! driver ──► APP.log, APP.log.1, … ──► file source ──► topic ──► S3 sink ──► objects in a directory
//! ```
//! The objects must hold each line once, and the lines of each file in their order.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value as Json, json};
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
    value("lines", "NUMBER", "Number of lines, rounded up to full objects of 500. (default: 50000)"),
    value("rate", "NUMBER", "Lines per second. (default: 10000)"),
]);

const APPS: [&str; 3] = ["billing", "search", "web"];
/// The lines of one write.
const BATCH: u32 = 50;
/// The lines after which a log file rotates.
const FILE_LINES: u32 = 400;
/// The lines of one object in the lake.
const OBJECT_LINES: u32 = 500;

/// An application's log.
#[derive(Default)]
struct Log {
    lines: u32,
    errors: u32,
}

impl Log {
    fn write(&mut self, folder: &Path, app: &str, seed: u64) -> io::Result<()> {
        let (path, mut text) = (folder.join(format!("{app}.log")), String::new());
        if self.lines > 0 && self.lines.is_multiple_of(FILE_LINES) {
            fs::rename(&path, folder.join(format!("{app}.log.{}", self.lines / FILE_LINES)))?;
        }

        for line in self.lines..self.lines + BATCH {
            let number = mix(seed, line.into(), app.len() as u64);
            let is_error = number.is_multiple_of(50);
            let message = format!("request {:x} took {} ms", number >> 32, number % 900);
            text += &format!(
                "{}\n",
                json!({"app": app, "line": line, "level": if is_error { "ERROR" } else { "INFO" }, "msg": message})
            );
            self.errors += u32::from(is_error);
        }
        self.lines += BATCH;
        File::options().create(true).append(true).open(path)?.write_all(text.as_bytes())
    }
}

/// Returns the lines and errors of each application in the objects, or the first line that is out of order.
fn read_lake(folder: &Path) -> std::result::Result<[Log; 3], String> {
    let mut objects: Vec<_> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    objects.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    objects.sort();

    let (mut logs, mut next) = (<[Log; 3]>::default(), HashMap::new());
    for text in objects.iter().flat_map(fs::read_to_string).collect::<String>().lines() {
        let record: Json = serde_json::from_str(text).unwrap_or_default();
        let known = APPS.iter().position(|app| record["app"] == *app).zip(record["line"].as_u64());
        let (app, line) = known.ok_or_else(|| format!("{text} was never logged"))?;
        let file = line / u64::from(FILE_LINES);
        let expected = next.entry((app, file)).or_insert(file * u64::from(FILE_LINES));
        if line != *expected {
            return Err(format!("{} has line {line} where line {expected} belongs", APPS[app]));
        }
        *expected += 1;
        logs[app].lines += 1;
        logs[app].errors += u32::from(record["level"] == "ERROR");
    }
    Ok(logs)
}

/// Runs the demo, and returns whether the lake has each line once and in order.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The sink writes an object only when it has `OBJECT_LINES` lines, so the total is rounded up to whole objects.
    let lines = count(arguments, "lines", 50_000)?.min(u32::MAX / 2).next_multiple_of(OBJECT_LINES);
    let rate = count(arguments, "rate", 10_000)?;
    let (seed, folder) = (arguments.parsed("seed")?.unwrap_or(2000), directory()?);
    let (input, lake) = (folder.path().join("logs"), folder.path().join("lake"));
    fs::create_dir(&input).map_err(setup_error)?;

    // The `true` turns on exactly-once support for source connectors.
    let mut cluster =
        ConnectCluster::launch(folder.path(), arguments.has("quiet"), (lines, "lines"), true, console)
            .await?;

    // With `--keep`, `watch` starts the web console for this cluster and its Connect worker.
    let watch = host.watch(&cluster.server, Some(cluster.worker_address()))?;
    let source = json!({
        "connector.class": "FileSource", "file": input.join("*.log*"), "format": "json", "topic": "logs", "task.restart.delay.ms": "500",
        "topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
    });
    cluster.connect("logs", source).await?;
    let sink = json!({"connector.class": "S3SinkConnector", "topics": "logs", "store.url": format!("file://{}", lake.display()), "flush.size": OBJECT_LINES, "task.restart.delay.ms": "500"});
    cluster.connect("lake", sink).await?;
    cluster.print_progress(format_args!("two workers gather the files in {}", input.display()));

    let mut logs = <[Log; 3]>::default();
    let begin = Instant::now();
    let objects = lake.join("topics/logs/partition=0");
    for batch in 1..=lines / BATCH {
        let app = batch as usize % APPS.len();
        logs[app].write(&input, APPS[app], seed).map_err(setup_error)?;
        // Wait for the first object, because the kills must hit a running pipeline.
        while batch * BATCH > OBJECT_LINES && !objects.exists() && begin.elapsed() < 2 * TIMEOUT {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        // `advance` shows the progress, and makes the kills that are due.
        cluster.advance(batch * BATCH)?;
        tokio::time::sleep(Duration::from_secs_f64(f64::from(BATCH) / f64::from(rate))).await;
    }

    let (mut arrived, mut last_progress) = (0, Instant::now());
    let result = loop {
        let found = read_lake(&objects);
        let total = found.iter().flatten().map(|log| log.lines).sum();
        if total != arrived {
            (arrived, last_progress) = (total, Instant::now());
        }
        let is_equal = |found: &[Log; 3]| {
            found
                .iter()
                .zip(&logs)
                .all(|(stored, written)| (stored.lines, stored.errors) == (written.lines, written.errors))
        };
        match found {
            Ok(found) if is_equal(&found) => {
                let files: u32 = logs.iter().map(|log| log.lines.div_ceil(FILE_LINES)).sum();
                let errors: Vec<_> =
                    APPS.iter().zip(&found).map(|(app, log)| format!("{app} {}", log.errors)).collect();
                break Ok(format!(
                    "The lake has all {lines} lines of {files} files, each once and in order. Errors: {}.",
                    errors.join(", ")
                ));
            }
            found if last_progress.elapsed() > 2 * TIMEOUT => {
                break Err(found.err().unwrap_or_else(|| format!("the lake has {arrived} of {lines} lines")));
            }
            _ => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    };

    let is_right = cluster.conclude(result);

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(cluster.console).await;
    Ok(is_right)
}
