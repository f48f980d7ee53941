//! `ottla topic iceberg`.

use std::time::{Duration, Instant};

use clap::Args;
use operations::connectors::{self, IcebergHistory, IcebergSink};
use operations::{Error, ErrorKind, Result, Session};
use serde_json::json;

use crate::output::{DryRun, Output, printable, warn};

const START_TIMEOUT: Duration = Duration::from_secs(30);
/// For this long after a sink is replaced, a running task may still be the old task.
const RESTART_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(crate) struct Flags {
    name: String,
    /// The URL of the REST catalog, as the Connect worker reaches it
    #[arg(long, value_name = "URL")]
    catalog: String,
    /// The catalog's warehouse
    #[arg(long)]
    warehouse: Option<String>,
    /// The table [default: kafka.NAME, in lower case and with underscores]
    #[arg(long, value_name = "NAMESPACE.TABLE")]
    table: Option<String>,
    /// How long replaced snapshots stay readable, such as 12h or 7d [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_history)]
    history: Option<Duration>,
    /// Add the columns _kafka_timestamp, _kafka_partition, _kafka_offset and _kafka_key
    #[arg(long)]
    record_columns: bool,
    /// A setting of the sink, such as iceberg.catalog.credential=ID:SECRET
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = crate::pair)]
    config: Vec<(String, String)>,
    /// Replace the sink's configuration if it exists
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

fn parse_history(text: &str) -> std::result::Result<Duration, String> {
    let history = humantime::parse_duration(text)
        .ok()
        .filter(|history| i64::try_from(history.as_millis()).is_ok_and(|millis| millis > 0));
    history.ok_or_else(|| "it must be a time such as 30m, 12h or 7d".to_owned())
}

/// Creates or replaces the sink of a topic, waits for it to start, and prints what it will do.
pub(super) async fn run(flags: Flags, session: &Session, output: &Output) -> Result<()> {
    let topic = &flags.name;
    let mut sink = IcebergSink::plan(session, topic, &flags.catalog, flags.table.as_deref()).await?;
    if let Some(warehouse) = flags.warehouse {
        sink.config.insert("iceberg.catalog.warehouse".to_owned(), warehouse);
    }
    if let Some(history) = flags.history {
        sink.config.insert(IcebergSink::HISTORY.to_owned(), history.as_millis().to_string());
    }
    if flags.record_columns {
        sink.config.insert("iceberg.tables.record-columns".to_owned(), "true".to_owned());
    }
    sink.config.extend(flags.config);
    if let Some(name) = sink.config.remove("name") {
        sink.name = name;
    }
    sink.warnings.iter().for_each(warn);

    let name = &sink.name;
    let settings: Vec<_> = sink.config.iter().map(|(name, value)| format!("{name}={value}\n")).collect();

    // In a dry run, `shows` prints the configuration and returns true.
    if flags.dry_run.shows(
        output,
        &sink,
        &printable(&settings.concat(), true),
        &format!("Create connector {name}"),
    )? {
        return Ok(());
    }

    match connectors::save(session, name, &json!(sink.config), flags.replace).await {
        Err(error) if error.kind == ErrorKind::Conflict && !flags.replace => {
            return Err(Error::new(
                error.kind,
                format!("Connector {name} already exists. To change it, add --replace."),
            ));
        }
        saved => saved?,
    }
    let warnings = await_start(session, name, flags.replace).await?;
    warnings.iter().for_each(warn);

    let table = &sink.config["iceberg.tables"];
    let dead_letters = &sink.config["errors.deadletterqueue.topic.name"];
    let rows = if sink.upserts() { "keeps the last record of each key in" } else { "appends each record to" };
    let bad_records = if sink.skips_bad_records() {
        format!("Bad records go to {dead_letters}")
    } else {
        "A change that the table cannot take stops it".to_owned()
    };

    // The task's warnings begin with their subject. They show where the planned history does not apply to this table.
    let has_warning =
        |subject: &str| warnings.iter().any(|warning| warning.starts_with(&format!("{subject} of {table}:")));
    let history = if has_warning("upkeep") { IcebergHistory::WithoutUpkeep } else { sink.history() };
    let (history_ms, upkeep) = match history {
        IcebergHistory::AtLeast(_) if has_warning("the history") => {
            (None, "The table's own properties decide its history.".to_owned())
        }
        IcebergHistory::AtLeast(time) => (
            Some(time.as_millis() as u64),
            format!("The table keeps at least {} of history.", humantime::format_duration(time)),
        ),
        IcebergHistory::ByCatalog => {
            (None, "S3 Tables expires the table's snapshots by its own settings.".to_owned())
        }
        _ => (None, "Upkeep is off: no files are merged, and no snapshots expire.".to_owned()),
    };
    output.done(
        json!({"name": name, "table": table, "upserts": sink.upserts(), "dead_letter_topic": dead_letters,
            "upkeep": history != IcebergHistory::WithoutUpkeep, "history_ms": history_ms}),
        &format!("Connector {name} {rows} the table {table}. {bad_records}. {upkeep}"),
    )
}

/// Waits for the sink to start, and returns its task's warnings. A failing sink is an error at once, unless it was
/// replaced: its error may then stem from the old configuration, and counts only after the timeout.
async fn await_start(session: &Session, name: &str, is_replaced: bool) -> Result<Vec<String>> {
    let started = Instant::now();
    loop {
        let found = connectors::describe(session, name).await?;
        let retried = found.task_details.iter().find_map(|task| task["trace"].as_str());
        let is_late = started.elapsed() > START_TIMEOUT;
        match found.summary.error.as_deref().or(retried) {
            Some(error) if is_late || !is_replaced => {
                let error = error.trim_end();
                return Err(Error::invalid(format!(
                    "Connector {name} was saved, but fails: {error}. To correct it, repeat the command with --replace."
                )));
            }
            None if found.summary.running_tasks > 0 && (!is_replaced || started.elapsed() > RESTART_TIME) => {
                let warnings = found
                    .task_details
                    .iter()
                    .take(1)
                    .filter_map(|task| task["warnings"].as_array())
                    .flatten();
                return Ok(warnings
                    .filter_map(|warning| warning["message"].as_str())
                    .map(str::to_owned)
                    .collect());
            }
            None if is_late => {
                warn(format!("{name} is not running yet. See `ottla connector describe {name}`."));
                return Ok(Vec::new());
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
