//! `FileSource`: reads text lines, CSV rows or JSON lines. It tails files as they grow, and follows rotation.
//!
//! ```text
//! tail.rs: file and position ─► record_splitter.rs: any encoding ─► rows.rs: a line, a CSV row or a JSON value
//! ```
//! Invariant: a file is identified by its device and inode, not its name, so a renamed file is read to its end and
//! never twice. A file's offset is stored as soon as the file is followed, even before anything is read, so that a
//! later task notices if the file is gone.

mod record_splitter;
mod rotation;
mod rows;
mod tail;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use connect::{
    ConnectRecord, Connector, Error, InputProblem, OffsetChanges, OffsetMap, Plugin, Result, SourceRecord,
    SourceTask, SourceTaskContext, Tasks, async_trait,
};
use regex::Regex;

use rows::Format;
use tail::Tail;

const KEYS: &[ConfigKey] = &[
    ConfigKey::new("file", Type::String, Importance::High, "The file to read. The file name may contain the wildcard *: logs/*.log.")
        .validator(Validator::NonEmpty),
    ConfigKey::new("topic", Type::String, Importance::High, "The topic to write the records to.").validator(Validator::NonEmpty),
    ConfigKey::new(
        "format",
        Type::String,
        Importance::High,
        "Record format: a line (text), a row with column names from the header row (csv), or a line of JSON (json).",
    )
    .default("text")
    .validator(Validator::OneOfAnyCase(&["text", "csv", "json"])),
    ConfigKey::new(
        "csv.separator",
        Type::String,
        Importance::Medium,
        "The field delimiter, \\t for a tab; detected if unset.",
    )
    .null(),
    ConfigKey::new("csv.header", Type::List, Importance::Medium, "Column names for a file without a header row.").null(),
    ConfigKey::new("csv.skip.lines", Type::Int, Importance::Medium, "The number of rows above the header. If it is set, even to 0, title rows are not detected.")
        .default("0")
        .validator(Validator::Between(0, 15)),
    ConfigKey::new(
        "charset",
        Type::String,
        Importance::Medium,
        "The encoding, such as windows-1252; by default UTF-8, or UTF-16 if the file starts with its byte order mark.",
    )
    .null()
    .validator(Validator::Check(|name| record_splitter::encoding(name).map(drop))),
    ConfigKey::new("batch.size", Type::Int, Importance::Low, "Maximum number of records per batch.")
        .default("2000")
        .validator(Validator::AtLeast(1)),
    ConfigKey::new(
        "halt.on.error",
        Type::Boolean,
        Importance::Medium,
        "Whether an unreadable record fails the task; otherwise it is logged and skipped.",
    )
    .default("true"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "ottla.FileSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(FileSource),
    tasks: Tasks::Source(|| Box::<FileSourceTask>::default()),
};

struct FileSource;

#[async_trait]
impl Connector for FileSource {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone()])
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("topic"));
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        let OffsetChanges::Source(changes) = changes else { return Ok(false) };
        for (partition, offset) in changes {
            if !partition.contains_key(tail::FILE) {
                return Err(Error::fatal("Partition objects should contain the key 'file'"));
            }
            if offset.as_ref().is_some_and(|offset| {
                offset.get(tail::POSITION).and_then(serde_json::Value::as_u64).is_none()
            }) {
                return Err(Error::fatal(
                    "Offset objects should either be null or contain the number 'position'",
                ));
            }
        }
        Ok(true)
    }
}

#[derive(Default)]
struct FileSourceTask {
    context: SourceTaskContext,
    /// The configured path, its directory, and the pattern of its file names.
    configured_path: Option<(String, std::path::PathBuf, Regex)>,
    /// When the directory was last listed.
    listed: Option<Instant>,
    topic: Arc<str>,
    format: Option<Format>,
    batch: usize,
    halt: bool,
    warnings: connect::Warnings,
    tails: Vec<Tail>,
    /// The offsets of files that are no longer followed, until a poll stores them.
    finished: Vec<(Arc<OffsetMap>, OffsetMap)>,
    /// The index of the file to read next, in round-robin order.
    next: usize,
}

/// This many files stay open, so that they can be read to their end after a deletion. Further files are opened for
/// each read.
const OPEN_MAX: usize = 64;

/// How long `poll` waits for files to appear or to grow.
const WAIT: Duration = Duration::from_millis(200);

#[async_trait]
impl SourceTask for FileSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let path = std::path::Path::new(config.string("file"));
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        connect::path_policy::check(path)?;
        let pattern = name.split('*').map(regex::escape).collect::<Vec<_>>().join(".*");
        let pattern =
            Regex::new(&format!("^{pattern}$")).map_err(|error| Error::config(error.to_string()))?;
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(std::path::Path::new("."));

        self.configured_path = Some((config.string("file").to_owned(), folder.to_owned(), pattern));
        self.topic = config.string("topic").into();
        self.format = Some(Format::of(config)?);
        self.batch = config.size("batch.size");
        self.halt = config.boolean("halt.on.error");
        self.warnings = config.warnings().clone();
        self.context = context;
        Ok(())
    }

    /// Returns a batch from the next file that has something new, or waits briefly. A `Tail` is a file that is being
    /// followed.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        if self.listed.is_none_or(|at| at.elapsed() >= WAIT) {
            self.scan_directory()?;
            // The offsets of a poll that fails are not stored. So if a new file cannot be opened, this poll only
            // stores that the file is followed, and the next poll fails. Only the first `OPEN_MAX` files are tried,
            // because the others are not kept open.
            if self
                .tails
                .iter_mut()
                .take(OPEN_MAX)
                .any(|tail| !tail.is_stored_as_followed && tail.open().is_err())
            {
                self.store_followed_files();
                return Ok(Vec::new());
            }
        }

        // Finish renamed files first: they are older than the file that now has their name.
        let (count, first) = (self.tails.len(), self.next);
        let leaving: Vec<_> = (0..count).filter(|index| self.tails[*index].is_rotated_and_unread()).collect();
        for index in leaving.into_iter().chain((0..count).map(|turn| (first + turn) % count)) {
            self.next = index + 1;
            let records = self.read(index)?;
            if let Some(records) = records {
                self.store_followed_files();
                return Ok(records);
            }
        }

        self.store_followed_files();
        tokio::time::sleep(WAIT).await;
        Ok(Vec::new())
    }
}

impl FileSourceTask {
    /// Starts tailing new files, and drops those that are gone and fully read.
    fn scan_directory(&mut self) -> Result<()> {
        // These fields are unset only before the task has started.
        let (Some((configured_path, folder, pattern)), Some(format)) = (&self.configured_path, &self.format)
        else {
            return Ok(());
        };
        for tail in self.tails.extract_if(.., |tail| tail.is_finished()) {
            self.finished.push((tail.partition.clone(), tail.offset()));
            if let Some(path) = tail.lost_path() {
                self.warnings
                    .lost("removed files", format_args!("{} was not read to its end", path.display()));
            }
        }

        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.warnings.set_input_problem(
                    InputProblem::Awaited,
                    Some(format!("the directory {} does not exist", folder.display())),
                );
                return Ok(());
            }
            Err(error) => return Err(Error::fatal(format!("cannot read {}: {error}", folder.display()))),
        };

        // The first listing considers every name, because a file may have been rotated while the task was
        // down.
        let is_first = self.listed.is_none();
        let mut found = HashMap::new();
        for entry in entries.flatten() {
            let named = entry.file_name().to_str().is_some_and(|name| pattern.is_match(name));

            // The files beyond `OPEN_MAX` are closed between reads, so they have to be found again after a rename.
            let is_relevant = named || is_first || self.tails.len() > OPEN_MAX;
            if !is_relevant {
                continue;
            }
            let Some(metadata) = std::fs::metadata(entry.path()).ok().filter(std::fs::Metadata::is_file)
            else {
                continue;
            };

            // Of several links to one file, a matching name (`named`) wins. The number is the file's device and inode.
            let number = tail::number(&metadata);
            if named || !found.contains_key(&number) {
                found.insert(number, (entry.path(), metadata, named));
            }
        }

        for tail in &mut self.tails {
            match found.remove(&tail.number) {
                Some((path, metadata, named)) => tail.update_from_listing(Some((&path, &metadata)), named),
                None => tail.update_from_listing(None, false),
            }
        }

        let mut new: Vec<_> = found.into_values().filter(|(_, _, named)| *named || is_first).collect();
        new.sort_by_cached_key(|(path, metadata, _)| (metadata.modified().ok(), path.clone()));

        // `begin_all` resumes each file at its stored offset. Of the files whose names do not match, it starts only
        // rotated ones with unread records. `continued` names the stored offsets that still fit a file.
        let started = rotation::begin_all(configured_path, &new, &self.context, format)?;
        self.tails.extend(started.tails);
        if is_first {
            self.finished = self.check_followed_files(configured_path, &started.continued);
        }

        // A pattern may match no file for a while, so only a fixed name is reported as missing.
        let is_missing = self.tails.is_empty() && !configured_path.contains('*');
        self.warnings.set_input_problem(
            InputProblem::Awaited,
            is_missing.then(|| format!("the file {configured_path} does not exist")),
        );
        self.listed = Some(Instant::now());
        Ok(())
    }

    /// Warns of the files that an earlier task was following, and whose offsets fit no file now. Returns the offsets
    /// of all files that the earlier task followed, without the mark that they are followed.
    fn check_followed_files(
        &self,
        configured_path: &str,
        continued: &[OffsetMap],
    ) -> Vec<(Arc<OffsetMap>, OffsetMap)> {
        let continued = BTreeSet::from_iter(continued.iter().map(tail::number_in));
        let mut finished = Vec::new();
        for (partition, mut offset) in self.context.all_offsets() {
            let is_own = partition.get(tail::FILE).is_some_and(|file| file == configured_path);
            let Some(path) = offset.remove(tail::FOLLOWING).filter(|_| is_own) else { continue };
            if !continued.contains(&tail::number_in(&partition)) {
                self.warnings.warn(
                    configured_path,
                    format_args!(
                        "the file that was {path} has been removed, compressed, overwritten or made unreadable while the task was down, so any \
                         later lines in it are missing"
                    ),
                );
            }
            finished.push((Arc::new(partition), offset));
        }
        finished
    }

    /// Stores which files are followed, as far as the offsets of records have not said so.
    fn store_followed_files(&mut self) {
        if !self.finished.is_empty() {
            // A finished offset is not stored if its file is still followed, or if a new file has the same inode.
            let followed = BTreeSet::from_iter(self.tails.iter().map(|tail| &*tail.number));
            for (partition, offset) in self.finished.drain(..) {
                if !followed.contains(tail::number_in(&partition)) {
                    self.context.advance(partition, offset);
                }
            }
        }
        for tail in self.tails.iter_mut().filter(|tail| !tail.is_stored_as_followed) {
            tail.is_stored_as_followed = true;
            self.context.advance(tail.partition.clone(), tail.offset());
        }
    }

    /// Reads a batch of records from one file. Returns `None` if the file has nothing new.
    fn read(&mut self, index: usize) -> Result<Option<Vec<SourceRecord>>> {
        let tail = &mut self.tails[index];
        let mut records = Vec::new();
        let mut has_read = false;
        for _ in 0..self.batch {
            // An error beside the value means that the record is unreadable. The value is then its raw text.
            match tail.next()? {
                None => break,
                Some((value, None)) => records.push(SourceRecord {
                    record: ConnectRecord::new(self.topic.clone(), value),
                    source_partition: tail.partition.clone(),
                    source_offset: None,
                }),
                Some((text, Some(error))) => {
                    match self.context.reject(ConnectRecord::new(self.topic.clone(), text), error) {
                        Err(error) if !self.halt => {
                            tracing::warn!(%error, "skipping a record");
                            self.warnings.skip("halt.on.error", error);
                        }
                        result => result?,
                    }
                }
            }
            has_read = true;
        }

        // The offset is a position in the file, so only the last record needs it. If all records were rejected, it is
        // stored on its own, so that they are not read again.
        if let Some(last) = records.last_mut() {
            last.source_offset = Some(tail.offset());
        } else if has_read {
            self.context.advance(tail.partition.clone(), tail.offset());
        }
        tail.is_stored_as_followed |= has_read;

        if index >= OPEN_MAX {
            tail.close();
        }
        Ok(has_read.then_some(records))
    }
}
