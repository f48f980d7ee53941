//! The spooldir sources: each file that appears in a directory is read once, and then moved away.
//!
//! ```text
//! directory.rs ─► common/file_decoding.rs ─► csv.rs, elf.rs, file_readers.rs ─► rows.rs ─► topic
//! ```
//! A file is read twice: first to check it, then to send it. So a bad row never leaves half a file in the topic.
//!
//! Invariant: a file is moved or deleted only after its last offset is stored.

mod config;
mod csv;
mod directory;
mod elf;
mod file_readers;
mod rows;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, Properties, Validation};
use connect::{
    ConnectRecord, Connector, Error, ErrorKind, OffsetChanges, OffsetMap, Plugin, Result, SchemaAndValue,
    SourceRecord, SourceTask, SourceTaskContext, Tasks, async_trait,
};

use config::{Kind, Settings};
use directory::{Directory, SpoolFile};
use file_readers::Items;
use rows::Rows;

/// A poll ends after about this many bytes.
const BATCH_BYTES: usize = 16 << 20;
/// A poll ends after this many rows, even if it only checked or skipped them.
const CHECK_ROWS: usize = 20_000;
/// How often the worker is asked to store the offsets of finished files.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

macro_rules! plugin {
    ($name:literal, $kind:expr) => {
        Plugin {
            class: concat!(
                "com.github.jcustenborder.kafka.connect.spooldir.SpoolDir",
                $name,
                "SourceConnector"
            ),
            aliases: &[],
            version: env!("CARGO_PKG_VERSION"),
            keys: $kind.keys(),
            connector: || Box::new(SpoolDir($kind)),
            tasks: Tasks::Source(|| Box::new(SpoolTask { kind: $kind, running: None })),
        }
    };
}

pub(crate) const AVRO: Plugin = plugin!("Avro", Kind::Avro);
pub(crate) const ELF: Plugin = Plugin {
    class: "com.github.jcustenborder.kafka.connect.spooldir.elf.SpoolDirELFSourceConnector",
    ..plugin!("ELF", Kind::Elf)
};
pub(crate) const BINARY: Plugin = plugin!("BinaryFile", Kind::Binary);
pub(crate) const CSV: Plugin = plugin!("Csv", Kind::Csv);
pub(crate) const JSON: Plugin = plugin!("Json", Kind::Json);
pub(crate) const LINES: Plugin = plugin!("LineDelimited", Kind::Lines);
pub(crate) const SCHEMALESS_JSON: Plugin = plugin!("SchemaLessJson", Kind::SchemalessJson);

struct SpoolDir(Kind);

#[async_trait]
impl Connector for SpoolDir {
    async fn validate(&self, validation: &mut Validation) {
        let Ok(config) = Config::parse(&[self.0.keys()], validation.properties()) else { return };
        if let Err(error) = Settings::of(self.0, &config) {
            let message = error.to_string();
            let named = self.0.keys().iter().find(|key| message.starts_with(&format!("{}:", key.name)));
            validation.error(named.map_or("input.path", |key| key.name), message);
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(crate::common::task_distribution::numbered_tasks(config, tasks_max))
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("topic"));
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

struct SpoolTask {
    kind: Kind,
    running: Option<Running>,
}

struct Running {
    settings: Settings,
    context: SourceTaskContext,
    directory: Directory,
    queue: VecDeque<SpoolFile>,
    open: Option<OpenFile>,
    /// Files that have been sent, with their numbers of rows, until their offsets are stored.
    finished: Vec<(SpoolFile, u64)>,
}

struct OpenFile {
    file: SpoolFile,
    items: Items,
    rows: Rows,
    /// Whether this is the first pass, which only checks the rows.
    is_checking: bool,
    /// The number of rows that this pass has read.
    read: u64,
    /// The number of rows that an earlier task has sent. These are skipped.
    sent: u64,
}

impl OpenFile {
    /// Returns the next rows, and whether the file has ended.
    fn next(
        &mut self,
        settings: &Settings,
        context: &SourceTaskContext,
    ) -> Result<(Vec<ConnectRecord>, bool)> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for _ in 0..CHECK_ROWS {
            let Some(item) = self.items.next()? else { return Ok((records, true)) };
            self.read += 1;
            bytes += item.size();

            let place = |error: Error| error.within(format!("{} {}", self.items.unit(), item.number));

            // The first pass only checks. `tolerates` stands for `errors.tolerance=all`, with which the second pass
            // rejects a bad row instead. The second pass skips the `sent` rows that an earlier task has sent.
            if self.is_checking {
                match self.rows.check(&item, settings) {
                    Err(error) if !settings.tolerates => return Err(place(error)),
                    _ => {}
                }
            } else if self.read > self.sent {
                let headers = self.file.headers(self.read);
                match self.rows.record(&item, settings) {
                    Ok(record) => records.push(ConnectRecord {
                        headers,
                        timestamp: record.timestamp.or(settings.file_time.then_some(self.file.modified)),
                        ..record
                    }),
                    Err(error) => {
                        let dead_letter = ConnectRecord {
                            headers,
                            ..ConnectRecord::new(
                                settings.topic.clone(),
                                SchemaAndValue::schemaless(item.text()),
                            )
                        };
                        context.reject(dead_letter, place(error).within(&self.file.name))?;
                    }
                }
            }

            if records.len() >= settings.batch || bytes > BATCH_BYTES {
                break;
            }
        }
        Ok((records, false))
    }
}

impl Running {
    fn open(&mut self, file: &SpoolFile) -> Result<()> {
        let stored = self.context.offset(&file.partition).filter(|offset| file.is_described_by(offset));
        let sent = stored.as_ref().and_then(|offset| offset.get("offset")?.as_u64()).unwrap_or(0);
        if stored.is_some_and(|offset| offset.contains_key("finished")) {
            tracing::info!(
                "{} has the name, size and modification time of a file that was already sent",
                file.name
            );
            self.finished.push((file.clone(), sent));
            return Ok(());
        }

        let items = Items::open(&file.path, &self.settings)?;
        let rows = Rows::new(items.columns(), &self.settings)?;
        self.open = Some(OpenFile { file: file.clone(), items, rows, is_checking: true, read: 0, sent });
        Ok(())
    }

    /// Reads the next batch of a file. At the end of the first pass, it opens the file again for sending. At the end
    /// of the second, it lists the file as finished.
    fn read(&mut self, mut open: OpenFile) -> Result<Vec<SourceRecord>> {
        let (records, has_ended) = open.next(&self.settings, &self.context)?;
        let source = |record| SourceRecord {
            record,
            source_partition: open.file.partition.clone(),
            source_offset: None,
        };
        let mut records: Vec<_> = records.into_iter().map(source).collect();
        if let Some(last) = records.last_mut() {
            // `false` says that the file is not finished.
            last.source_offset = Some(open.file.offset(open.read, false));
        }

        if !has_ended {
            self.open = Some(open);
        } else if !open.file.is_unchanged() {
            tracing::warn!(
                "{} changed while it was being read, and is read again; see file.minimum.age.ms",
                open.file.name
            );
        } else if open.is_checking {
            open.rows.finish_check(&self.settings)?;
            self.open = Some(OpenFile {
                items: Items::open(&open.file.path, &self.settings)?,
                is_checking: false,
                read: 0,
                ..open
            });
        } else {
            self.finished.push((open.file, open.read));
        }
        Ok(records)
    }

    /// Handles an error in a file: moves a bad file to `error.path`. If the task must halt, the result is a
    /// configuration error, which keeps the worker from restarting the task.
    fn failed(&mut self, file: &SpoolFile, error: Error) -> Result<()> {
        let error = error.within(file.path.display());
        // A file that is still being written is read again later.
        if !file.is_unchanged() {
            return Ok(());
        }
        if error.kind() != ErrorKind::Data || self.context.is_preview() {
            return Err(error);
        }

        let target = self.directory.move_to_errors(file)?;
        let message = if target == file.path {
            error.to_string()
        } else {
            format!("{error}. The file was moved to {}", target.display())
        };

        if self.settings.halts {
            return Err(Error::config(message));
        }
        tracing::error!("{message}");
        self.settings.config.warnings().skip("halt.on.error", message);
        Ok(())
    }

    async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        let (file, result) = match self.open.take() {
            Some(open) => (open.file.clone(), self.read(open)),
            None if let Some(file) = self.queue.pop_front() => {
                (file.clone(), self.open(&file).map(|()| Vec::new()))
            }
            None => {
                let wait = if self.finished.is_empty() { self.settings.idle } else { COMMIT_INTERVAL };
                tokio::time::sleep(wait).await;
                self.queue = self.directory.scan()?;
                self.report_finished(0);
                return Ok(Vec::new());
            }
        };
        result.or_else(|error| self.failed(&file, error).map(|()| Vec::new()))
    }

    /// Reports the final offsets of the finished files, from index `from` on. The worker stores an offset at once only
    /// if all records before it are delivered, so the report is repeated until then.
    fn report_finished(&self, from: usize) {
        for (file, rows) in &self.finished[from..] {
            self.context.advance(file.partition.clone(), file.offset(*rows, true));
        }
    }
}

#[async_trait]
impl SourceTask for SpoolTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let (settings, mut directory) = (Settings::of(self.kind, config)?, Directory::of(config)?);
        if !context.is_preview() {
            directory.prepare()?;
        }
        let queue = directory.scan()?;
        self.running =
            Some(Running { settings, context, directory, queue, open: None, finished: Vec::new() });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let running = self.running.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        let known = running.finished.len();
        let records = running.next().await?;
        running.report_finished(known);

        if running.open.is_some() {
            // If the open file has replaced one that was sent, the old file's offset must not overwrite the new
            // file's.
            let name = running.open.as_ref().map(|open| &open.file.name);
            running.finished.retain(|(file, _)| Some(&file.name) != name);
        }
        Ok(records)
    }

    async fn commit(&mut self, offsets: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        let Some(running) = self.running.as_mut().filter(|running| !running.context.is_preview()) else {
            return Ok(());
        };

        let is_stored = |(file, rows): &mut (SpoolFile, u64)| {
            offsets.iter().any(|(partition, offset)| {
                *partition == file.partition && *offset == file.offset(*rows, true)
            })
        };
        let results: Vec<_> = running
            .finished
            .extract_if(.., is_stored)
            .map(|(file, _)| running.directory.clean_up(&file))
            .collect();
        results.into_iter().collect()
    }
}
