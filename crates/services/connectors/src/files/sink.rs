//! `FileSink`: each record as a line of JSON or text, in one file or in one for each topic and partition.
//!
//! Invariant: flushed lines are fsynced, and nothing is appended to a line that a crash left incomplete.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkOffsets, SinkRecord, SinkTask, SinkTaskContext,
    Tasks, async_trait,
};

const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "file",
        Type::String,
        Importance::High,
        "The output file; ${topic} and ${partition} are replaced for each record. Missing directories are created.",
    )
    .validator(Validator::NonEmpty),
    ConfigKey::new("format", Type::String, Importance::High, "Output format of values: JSON or text.")
        .default("json")
        .validator(Validator::OneOfAnyCase(&["json", "text"])),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "ottla.FileSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(FileSink),
    tasks: Tasks::Sink(|| Box::<FileSinkTask>::default()),
};

struct FileSink;

#[async_trait]
impl Connector for FileSink {
    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        // Lines of several tasks would interleave in one file, unless each partition has its own.
        let has_file_per_partition = config.string("file").contains("${partition}");
        Ok(vec![config.originals().clone(); if has_file_per_partition { tasks_max } else { 1 }])
    }

    /// The connector manages no offsets externally.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct FileSinkTask {
    name: String,
    json: bool,
    /// The open files, each with the lines to write at the end of a `put`.
    files: HashMap<String, (File, Vec<u8>)>,
}

/// The maximum number of open files. At this limit all files are closed, and reopened on demand.
const FILES_MAX: usize = 200;

fn failed(what: &str, name: &str, error: &std::io::Error) -> Error {
    let text = format!("cannot {what} {name}: {error}");
    match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Error::retriable(text),
        _ => Error::fatal(text),
    }
}

/// Opens a file for appending after its last complete line.
fn open(name: &str) -> Result<File> {
    connect::path_policy::check(name)?;
    if let Some(folder) = Path::new(name).parent() {
        std::fs::create_dir_all(folder).map_err(|error| failed("create the directory of", name, &error))?;
    }
    let opened = OpenOptions::new().create(true).read(true).append(true).open(name);
    let mut file = opened.map_err(|error| failed("open", name, &error))?;

    let mut ends_with_line_break = || -> std::io::Result<bool> {
        let mut last = [0];
        let length = file.seek(SeekFrom::End(0))?;
        if length > 0 {
            file.seek(SeekFrom::Start(length - 1))?;
            file.read_exact(&mut last)?;
        }
        Ok(length == 0 || last == *b"\n")
    };
    let is_complete = ends_with_line_break().map_err(|error| failed("read", name, &error))?;
    if !is_complete {
        file.write_all(b"\n").map_err(|error| failed("write to", name, &error))?;
    }
    Ok(file)
}

/// Returns whether `name` still leads to the open file with this metadata.
pub(super) fn has_name(metadata: std::io::Result<std::fs::Metadata>, name: &str) -> bool {
    let identity = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
    metadata.map(identity).ok() == std::fs::metadata(name).map(identity).ok()
}

#[async_trait]
impl SinkTask for FileSinkTask {
    async fn start(&mut self, _context: SinkTaskContext, config: &Config) -> Result<()> {
        config.string("file").clone_into(&mut self.name);
        self.json = config.string("format").eq_ignore_ascii_case("json");
        Ok(())
    }

    fn uses_schemas(&self) -> bool {
        false
    }

    /// Appends a line for each record to its file. The lines are collected for each file, and then written together.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        // What is written to a file that was deleted or rotated away would be lost.
        for (name, (file, _)) in self.files.extract_if(|name, (file, _)| !has_name(file.metadata(), name)) {
            file.sync_data().map_err(|error| failed("flush", &name, &error))?;
        }

        // Lines that a failed call has left are dropped, so that a retry does not add them twice.
        for (_, lines) in self.files.values_mut() {
            lines.clear();
        }

        for record in records {
            // A topic name must not add path segments.
            let topic = record.origin.topic.replace(['/', '\\'], "_");
            let name = self
                .name
                .replace("${topic}", &topic)
                .replace("${partition}", &record.origin.partition.to_string());
            if !self.files.contains_key(&name) {
                if self.files.len() >= FILES_MAX {
                    // The next flush commits these lines' offsets, but syncs only the files that are open then.
                    self.write()?;
                    self.sync()?;
                    self.files.clear();
                }
                self.files.insert(name.clone(), (open(&name)?, Vec::new()));
            }

            let (_, lines) = self.files.get_mut(&name).expect("it was just opened");
            let value = &record.record.value.value;
            let text = if self.json { crate::common::json::text(value) } else { value.to_string() };
            lines.extend_from_slice(text.as_bytes());
            lines.push(b'\n');
        }

        self.write()
    }

    async fn flush(&mut self, _offsets: &SinkOffsets) -> Result<()> {
        self.sync()
    }
}

impl FileSinkTask {
    fn sync(&self) -> Result<()> {
        for (name, (file, _)) in &self.files {
            file.sync_data().map_err(|error| failed("flush", name, &error))?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<()> {
        for (name, (file, lines)) in &mut self.files {
            let before = file.seek(SeekFrom::End(0)).map_err(|error| failed("write to", name, &error))?;
            if let Err(error) = file.write_all(lines) {
                // The records will be redelivered, so truncate the partial write.
                let _ = file.set_len(before);
                return Err(failed("write to", name, &error));
            }
            lines.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::TopicPartition;
    use connect::{ConnectRecord, SchemaAndValue, Value};

    #[tokio::test]
    async fn a_deleted_or_rotated_file_is_created_again() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("out");
        let mut task = FileSinkTask::default();
        let properties = [("file".to_owned(), file.display().to_string())].into();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();
        for offset in 0..3 {
            let record = ConnectRecord::new("t", SchemaAndValue::schemaless(offset));
            task.put(&[SinkRecord::new(record, TopicPartition::new("t", 0), offset)]).await.unwrap();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{offset}\n"));
            let rotated = folder.path().join("out.1");
            if offset == 0 { std::fs::remove_file(&file) } else { std::fs::rename(&file, rotated) }.unwrap();
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn files_are_synced_before_the_limit_closes_them() {
        // Linux refuses to sync /dev/null, which makes the attempt visible.
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/null", folder.path().join("0")).unwrap();
        let mut task = FileSinkTask::default();
        let properties =
            [("file".to_owned(), folder.path().join("${partition}").display().to_string())].into();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();

        let record = |partition| {
            SinkRecord::new(
                ConnectRecord::new("t", SchemaAndValue::schemaless(1)),
                TopicPartition::new("t", partition),
                0,
            )
        };
        let records = Vec::from_iter((0..=FILES_MAX as i32).map(record));
        let error = task.put(&records).await.unwrap_err().to_string();
        assert!(error.contains("cannot flush"), "{error}");
    }

    #[tokio::test]
    async fn each_topic_has_its_file_of_lines() {
        let folder = tempfile::tempdir().unwrap();
        let name = folder.path().join("${topic}/${partition}.json").display().to_string();
        std::fs::create_dir(folder.path().join("a")).unwrap();
        std::fs::write(folder.path().join("a/0.json"), "{\"cut").unwrap();
        let mut task = FileSinkTask::default();
        let properties = [("file".to_owned(), name)].into();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();
        let record = |topic: &str, id: i32| {
            let record = ConnectRecord::new(topic, SchemaAndValue::schemaless(Value::map([("id", id)])));
            SinkRecord::new(record, TopicPartition::new(topic, 0), id.into())
        };
        task.put(&[record("a", 1), record("b/../c", 2), record("a", 3)]).await.unwrap();
        task.flush(&SinkOffsets::new()).await.unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        assert_eq!(read("a/0.json"), "{\"cut\n{\"id\":1}\n{\"id\":3}\n");
        assert_eq!(read("b_.._c/0.json"), "{\"id\":2}\n");
    }
}
