//! Rows of one database arrive in another, through a topic, while workers and the node are killed.
//!
//! ```text
//! driver ──► shop.db ──► JDBC source ──► topic ──► JDBC sink ──► copy.db
//!    │                   └──── two workers of Kafka Connect ────┘   │
//!    └──────────────────── both tables, row by row ─────────────────┘
//! ```
//! The driver writes rows of every type and changes some of them again. At the end both tables must be equal: nothing missing, nothing
//! twice, no old state.

mod rest;
mod table;

use std::path::Path;
use std::time::{Duration, Instant};

use base::config::Properties;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::cast::{configuration, configure_node};
use super::ports::free_address;
use super::process::{Process, Said, Who};
use super::{NODE, QUIET, SEED, WORKER, count, directory};
use table::Table;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::flags::{Arguments, Flags, value};
use terminal::progress;

pub(super) const FLAGS: Flags = Flags::of(&[
    SEED,
    QUIET,
    super::KEEP,
    value("rows", "NUMBER", "How many rows are written. (default: 20000)"),
    value("rate", "NUMBER", "Rows a second. (default: 4000)"),
    value(
        "databases",
        "DIRECTORY",
        "Where the databases are made and stay; without it, they go with the demo.",
    ),
]);

/// Rows that the driver writes at once.
const BATCH: u32 = 100;

/// Time without a new row in the copy after which the demo gives up.
const PATIENCE: Duration = Duration::from_secs(60);

/// A part of the whole that can be killed.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Worker(usize),
    Node,
}

/// Each kill with the hundredth of all rows after which it comes.
const SCRIPT: [(u32, Victim); 3] = [(25, Victim::Worker(0)), (50, Victim::Node), (75, Victim::Worker(1))];

struct Stage<'a> {
    console: &'a mut Console,
    bar: ProgressBar,
    quiet: bool,
    start: Instant,
    server: String,
    node: (String, Option<Process>),
    /// Their configurations' files, their addresses, and the processes.
    workers: Vec<(String, String, Option<Process>)>,
    lines: UnboundedReceiver<Said>,
    speaker: UnboundedSender<Said>,
    killed: Vec<&'static str>,
}

fn cannot(error: impl std::fmt::Display) -> Failure {
    Failure::Error(format!("the demo cannot be prepared: {error}"))
}

/// A file of `name=value` lines; gives its name.
fn write(folder: &Path, name: &str, properties: &Properties) -> Result<String> {
    let lines: String = properties.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let file = folder.join(name);
    std::fs::write(&file, lines).map_err(cannot)?;
    Ok(file.display().to_string())
}

fn properties(entries: &[(&str, &str)]) -> Properties {
    entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl<'a> Stage<'a> {
    async fn set(folder: &Path, quiet: bool, rows: u32, console: &'a mut Console) -> Result<Self> {
        let server = configure_node(folder)?;
        let node = configuration(folder).display().to_string();
        let mut workers = Vec::new();
        for number in 0..2 {
            let address = free_address()?.to_string();
            let json = "org.apache.kafka.connect.json.JsonConverter";
            let settings = properties(&[
                ("bootstrap.servers", &server),
                ("group.id", "pipeline"),
                ("listeners", &format!("http://{address}")),
                ("key.converter", json),
                ("value.converter", json),
                ("config.storage.topic", "pipeline-configs"),
                ("offset.storage.topic", "pipeline-offsets"),
                ("status.storage.topic", "pipeline-status"),
                ("config.storage.replication.factor", "1"),
                ("offset.storage.replication.factor", "1"),
                ("status.storage.replication.factor", "1"),
                ("offset.flush.interval.ms", "500"),
                // A killed worker is back at its address before the other misses it, so its session has to end.
                ("session.timeout.ms", "2000"),
                ("heartbeat.interval.ms", "200"),
            ]);
            workers.push((write(folder, &format!("worker-{number}.properties"), &settings)?, address, None));
        }
        let (speaker, lines) = unbounded_channel();
        let mut stage = Self {
            console,
            bar: progress::bar(rows.into(), "rows"),
            quiet,
            start: Instant::now(),
            server,
            node: (node, None),
            workers,
            lines,
            speaker,
            killed: Vec::new(),
        };
        stage.start(Victim::Node)?;
        stage.wait_for(" serving ").await?;
        stage.start(Victim::Worker(0))?;
        stage.start(Victim::Worker(1))?;
        Ok(stage)
    }

    fn start(&mut self, who: Victim) -> Result<()> {
        match who {
            Victim::Node => {
                self.node.1 = Some(Process::start(Who::Node(0), &[NODE, &self.node.0], &self.speaker)?)
            }
            Victim::Worker(number) => {
                let (file, _, process) = &mut self.workers[number];
                let who = Who::Worker(u32::try_from(number).unwrap_or(0));
                *process = Some(Process::start(who, &[WORKER, file], &self.speaker)?);
            }
        }
        Ok(())
    }

    /// kill -9, and the next start.
    fn kill(&mut self, who: Victim) -> Result<()> {
        let name = match who {
            Victim::Node => "the node",
            Victim::Worker(0) => "the first worker",
            Victim::Worker(_) => "the second worker",
        };
        match who {
            Victim::Node => self.node.1 = None,
            Victim::Worker(number) => self.workers[number].2 = None,
        }
        self.tell(format_args!("kill -9: {name}"));
        self.killed.push(name);
        self.start(who)
    }

    async fn wait_for(&mut self, text: &str) -> Result<()> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        let mut last = String::new();
        loop {
            match tokio::time::timeout_at(deadline, self.lines.recv()).await {
                Ok(Some((_, Some(line)))) if line.contains(text) => return Ok(()),
                Ok(Some((_, Some(line)))) => last = line,
                _ => return failed(format!("The node does not serve: {last}")),
            }
        }
    }

    fn tell(&mut self, text: std::fmt::Arguments<'_>) {
        if !self.quiet {
            let time = self.start.elapsed().as_secs_f64();
            self.bar.suspend(|| self.console.line(format_args!("{time:6.2} s  {text}")));
            self.console.flush();
        }
    }

    /// Gives a connector to whichever worker takes it.
    async fn connect(&mut self, name: &str, config: serde_json::Value) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let said = match rest::put(
                &self.workers[0].1,
                &format!("/connectors/{name}/config"),
                &config.to_string(),
            )
            .await
            {
                Ok((200 | 201, _)) => return Ok(()),
                Ok((400, text)) => return failed(format!("The connector {name} is refused: {text}")),
                Ok((status, text)) => format!("{status}: {text}"),
                Err(error) => error.to_string(),
            };
            if Instant::now() > deadline {
                return failed(format!("No worker takes the connector {name}: {said}"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

pub(super) async fn play(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    let (rows, rate) = (count(arguments, "rows", 20_000)?, count(arguments, "rate", 4000)?);
    let seed = arguments.parsed("seed")?.unwrap_or(2000);
    let temporary = directory()?;
    let folder = arguments.get("databases").map_or(temporary.path(), Path::new);
    std::fs::create_dir_all(folder).map_err(cannot)?;
    let (source, copy) = (folder.join("shop.db"), folder.join("copy.db"));
    let mut table = Table::create(&source, seed)?;
    Table::prepare(&copy)?;
    let mut stage = Stage::set(temporary.path(), arguments.has("quiet"), rows, console).await?;
    let watch = host.watch(&stage.server, Some(&stage.workers[0].1))?;
    let (from, to) = (format!("jdbc:sqlite:{}", source.display()), format!("jdbc:sqlite:{}", copy.display()));
    let source_config = json!({
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        "connection.url": from,
        "mode": "timestamp+incrementing",
        "timestamp.column.name": "changed",
        "incrementing.column.name": "id",
        // A change is visible a moment after it has its time.
        "timestamp.delay.interval.ms": "500",
        "poll.interval.ms": "200",
        "topic.prefix": "shop-",
        "tasks.max": "1",
        "task.restart.delay.ms": "500"
    });
    stage.connect("shop", source_config).await?;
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
    stage.connect("copy", sink_config).await?;
    stage.tell(format_args!("two workers carry the rows of {}", source.display()));

    let begin = Instant::now();
    let (mut written, mut script) = (0, SCRIPT.iter().peekable());
    while written < rows {
        let batch = BATCH.min(rows - written);
        table.write(written, batch)?;
        written += batch;
        stage.bar.set_position(written.into());
        if let Some((_, victim)) = script
            .next_if(|(hundredths, _)| u64::from(written) * 100 >= u64::from(rows) * u64::from(*hundredths))
        {
            stage.kill(*victim)?;
        }
        let due = begin + Duration::from_secs_f64(f64::from(written) / f64::from(rate));
        tokio::time::sleep_until(due.into()).await;
    }
    let written_in = begin.elapsed().as_secs_f64();
    let (mut last, mut news) = (0, Instant::now());
    let difference = loop {
        let (difference, arrived) = table.compare(&copy)?;
        if difference.is_none() || news.elapsed() > PATIENCE {
            break difference;
        }
        if arrived != last {
            (last, news) = (arrived, Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    let arrived_in = begin.elapsed().as_secs_f64();
    stage.bar.finish_and_clear();
    let (changes, killed) = (table.changes(), stage.killed.join(", "));
    stage.console.line(format_args!("{rows} rows in {written_in:.1} s, {changes} of them changed again; all had arrived after {arrived_in:.1} s."));
    stage.console.line(format_args!("Killed: {killed}."));
    match &difference {
        None => stage.console.line(format_args!(
            "Both tables are equal: {rows} rows of {} columns, each once.",
            table::COLUMNS
        )),
        Some(difference) => {
            stage.console.flush();
            stage.console.error(format_args!("WRONG: {difference}"));
        }
    }
    if arguments.get("databases").is_some() {
        stage.console.line(format_args!("They are in {} and {}.", source.display(), copy.display()));
    }
    watch.hold(stage.console).await;
    Ok(difference.is_none())
}
