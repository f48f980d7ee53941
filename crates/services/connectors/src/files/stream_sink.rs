//! `FileStreamSink`: the values of topics as lines of a file, as Apache Kafka's connector of this name writes them.
//!
//! Invariant: records are written to the file before `put` returns, and fsynced before `flush` returns.

use connect::config::{Config, ConfigKey, Importance, Properties, Type};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkOffsets, SinkRecord, SinkTask, SinkTaskContext,
    Tasks, async_trait,
};
use tokio::fs::{File, OpenOptions};
use tokio::io::AsyncWriteExt;

const KEYS: &[ConfigKey] =
    &[ConfigKey::new("file", Type::String, Importance::High, "The output file; standard output if unset.")
        .null()];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.kafka.connect.file.FileStreamSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(FileStreamSink),
    tasks: Tasks::Sink(|| Box::new(FileStreamSinkTask::default())),
};

struct FileStreamSink;

#[async_trait]
impl Connector for FileStreamSink {
    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    /// The connector manages no offsets externally.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct FileStreamSinkTask {
    /// The file, with its name for messages, or `None` for standard output.
    file: Option<(String, File)>,
    lines: Vec<u8>,
}

async fn open(name: &str) -> Result<File> {
    connect::path_policy::check(name)?;
    let opened = OpenOptions::new().create(true).append(true).open(name).await;
    opened.map_err(|error| Error::fatal(format!("cannot open {name} for writing: {error}")))
}

#[async_trait]
impl SinkTask for FileStreamSinkTask {
    async fn start(&mut self, _context: SinkTaskContext, config: &Config) -> Result<()> {
        let Some(name) = config.optional("file") else { return Ok(()) };
        self.file = Some((name.to_owned(), open(name).await?));
        Ok(())
    }

    fn uses_schemas(&self) -> bool {
        false
    }

    /// Writes each value as a line, to standard output if no file is configured.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        use std::io::Write;

        // What is written to a file that was deleted or rotated away would be lost.
        if let Some((name, file)) = self.file.as_ref().filter(|_| !records.is_empty())
            && !super::sink::has_name(file.metadata().await, name)
        {
            let reopened = (name.clone(), open(name).await?);

            // The old file is synced before the new one takes its place.
            self.flush(&SinkOffsets::new()).await?;
            self.file = Some(reopened);
        }

        self.lines.clear();
        for record in records {
            match record.record.value.value.as_str() {
                Some(text) => self.lines.extend_from_slice(text.as_bytes()),
                None => {
                    write!(self.lines, "{}", record.record.value.value).expect("writing to a Vec cannot fail")
                }
            }
            self.lines.push(b'\n');
        }

        let written = match &mut self.file {
            Some((_, file)) => match file.write_all(&self.lines).await {
                Ok(()) => file.flush().await,
                error => error,
            },
            None => tokio::io::stdout().write_all(&self.lines).await,
        };
        written.map_err(|error| self.failed("write to", &error))
    }

    async fn flush(&mut self, _offsets: &SinkOffsets) -> Result<()> {
        let Some((_, file)) = &self.file else { return Ok(()) };
        file.sync_data().await.map_err(|error| self.failed("flush", &error))
    }
}

impl FileStreamSinkTask {
    fn failed(&self, what: &str, error: &std::io::Error) -> Error {
        let name = self.file.as_ref().map_or("the standard output", |(name, _)| name);
        Error::fatal(format!("cannot {what} {name}: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::TopicPartition;
    use connect::{ConnectRecord, SchemaAndValue, Value};

    fn record(offset: i64, value: Value) -> SinkRecord {
        let record = ConnectRecord::new("lines", SchemaAndValue::schemaless(value));
        SinkRecord::new(record, TopicPartition::new("lines", 0), offset)
    }

    #[tokio::test]
    async fn values_are_appended_as_lines() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("out.txt");
        std::fs::write(&file, "there already\n").unwrap();
        let properties = [("file".to_owned(), file.display().to_string())].into();
        let mut task = FileStreamSinkTask::default();
        task.start(SinkTaskContext::default(), &Config::parse(&[KEYS], &properties).unwrap()).await.unwrap();
        let values = [Value::from("one"), Value::Null, Value::map([("a", 1), ("b", 2)])];
        let records: Vec<_> =
            values.into_iter().zip(0..).map(|(value, offset)| record(offset, value)).collect();
        task.put(&records).await.unwrap();
        task.flush(&SinkOffsets::new()).await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "there already\none\nnull\n{a=1, b=2}\n");
        std::fs::remove_file(&file).unwrap();
        task.put(&records[..1]).await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "one\n", "a deleted file is created again");
        std::fs::rename(&file, folder.path().join("out.1")).unwrap();
        task.put(&records[1..2]).await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "null\n", "so is a renamed one");
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_is_named() {
        let properties = [("file".to_owned(), "/nowhere/out.txt".to_owned())].into();
        let config = Config::parse(&[KEYS], &properties).unwrap();
        let error =
            FileStreamSinkTask::default().start(SinkTaskContext::default(), &config).await.unwrap_err();
        assert!(error.to_string().starts_with("cannot open /nowhere/out.txt for writing: "), "{error}");
    }
}
