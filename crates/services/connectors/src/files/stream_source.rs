//! `FileStreamSource`: the lines of a file, as Apache Kafka's connector of this name reads them, with its offsets.
//!
//! A line ends with `\n`, `\r` or `\r\n`; an unterminated one is held back. The task fails when the file is replaced,
//! so use `FileSource` for files that are rotated.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use connect::{
    ConnectRecord, Connector, Error, InputProblem, OffsetChanges, OffsetMap, Plugin, Result, Schema,
    SchemaAndValue, SchemaRef, SourceRecord, SourceTask, SourceTaskContext, Tasks, Value, async_trait,
};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeekExt};

const KEYS: &[ConfigKey] = &[
    ConfigKey::new("file", Type::String, Importance::High, "The input file; standard input if unset.").null(),
    ConfigKey::new("topic", Type::String, Importance::High, "The topic to write the lines to.")
        .validator(Validator::NonEmpty),
    ConfigKey::new("batch.size", Type::Int, Importance::Low, "Maximum number of lines per batch.")
        .default("2000"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.kafka.connect.file.FileStreamSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(FileStreamSource),
    tasks: Tasks::Source(|| Box::new(FileStreamSourceTask::default())),
};

/// The fields of the source partition and offset: `{"filename": "a.txt"}` → `{"position": 120}`.
const FILENAME: &str = "filename";
const POSITION: &str = "position";
/// The CRC of the file up to the position, or of its first [`HEAD_BYTES`].
const CHECKSUM: &str = "ottla.crc";
const HEAD_BYTES: u64 = 64 << 10;

struct FileStreamSource;

#[async_trait]
impl Connector for FileStreamSource {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone()])
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("topic"));
    }

    async fn alter_offsets(&self, config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        if config.get("file").is_none_or(String::is_empty) {
            return Err(Error::fatal(
                "Offsets cannot be modified if the 'file' configuration is unspecified. \
                 This is because stdin is used for input and offsets are not tracked.",
            ));
        }

        let OffsetChanges::Source(changes) = changes else { return Ok(false) };
        for (partition, offset) in changes {
            let Some(offset) = offset else { continue };
            let position = offset.get(POSITION).ok_or_else(|| {
                Error::fatal("Offset objects should either be null or contain the key 'position'")
            })?;
            let position = position.as_i64().ok_or_else(|| {
                Error::fatal("The value for the 'position' key in the offset is expected to be a Long value")
            })?;
            if position < 0 {
                return Err(Error::fatal(
                    "The value for the 'position' key in the offset should be a non-negative value",
                ));
            }
            if !partition.contains_key(FILENAME) {
                return Err(Error::fatal("Partition objects should contain the key 'filename'"));
            }
        }
        Ok(true)
    }
}

#[derive(Default)]
struct FileStreamSourceTask {
    /// The file's name, or `None` for standard input.
    file: Option<String>,
    topic: Arc<str>,
    batch_size: usize,
    source_partition: Arc<OffsetMap>,
    /// The file position of `buffer[0]`.
    position: u64,
    /// The checksum in the last offset.
    checksum: Option<u64>,
    /// The running checksum of the consumed bytes, up to [`HEAD_BYTES`].
    head: flate2::Crc,
    input: Option<Box<dyn AsyncRead + Unpin + Send + Sync>>,
    buffer: Vec<u8>,
    /// The length of the consumed part of `buffer`.
    taken: usize,
    warnings: connect::Warnings,
}

/// The size of one read.
const READ_SIZE: usize = 256 * 1024;

/// The maximum line length. A longer line means that this is not a text file.
const LINE_MAX: usize = 64 * 1024 * 1024;

/// How long `poll` waits for a file to appear or to grow.
const WAIT: Duration = Duration::from_millis(200);

static LINE: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().into());

#[async_trait]
impl SourceTask for FileStreamSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        self.topic = config.string("topic").into();
        self.batch_size = config.size("batch.size").max(1);
        self.warnings = config.warnings().clone();
        self.file = config.optional("file").filter(|file| !file.is_empty()).map(str::to_owned);
        match &self.file {
            Some(file) => {
                let partition = OffsetMap::from_iter([(FILENAME.to_owned(), file.as_str().into())]);
                let stored = context.offset(&partition);
                let position = stored.as_ref().and_then(|offset| offset.get(POSITION));
                self.position = position.and_then(serde_json::Value::as_u64).unwrap_or(0);
                self.checksum = stored.and_then(|offset| offset.get(CHECKSUM)?.as_u64());
                self.source_partition = Arc::new(partition);
            }
            None => {
                self.input = Some(Box::new(tokio::io::stdin()));
                self.source_partition =
                    Arc::new(OffsetMap::from_iter([(FILENAME.to_owned(), serde_json::Value::Null)]));
            }
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let mut records = self.take_lines();
        if records.is_empty() {
            if self.read().await? == 0 {
                tokio::time::sleep(WAIT).await;
                // Opening the file again checks that it was not replaced. If the name is gone, the renamed file stays
                // open.
                if self.file.is_some()
                    && let Some(input) = self.open().await?
                {
                    self.input = Some(input);
                }
            }
            records = self.take_lines();
        }
        Ok(records)
    }
}

impl FileStreamSourceTask {
    /// Appends available input to the buffer. Returns 0 if there is none yet.
    async fn read(&mut self) -> Result<usize> {
        self.buffer.drain(..self.taken);
        self.position += self.taken as u64;
        self.taken = 0;

        if self.input.is_none() {
            self.input = self.open().await?;
        }
        let Some(input) = &mut self.input else { return Ok(0) };

        let old = self.buffer.len();
        if old > LINE_MAX {
            return Err(self.failed("read", &std::io::Error::other("a line is longer than 64 MiB")));
        }
        self.buffer.resize(old + READ_SIZE, 0);
        let read = input.read(&mut self.buffer[old..]).await;
        self.buffer.truncate(old + read.as_ref().map_or(0, |read| *read));
        read.map_err(|error| self.failed("read", &error))
    }

    /// Opens the file at the current position. Returns `None` if it does not exist yet.
    async fn open(&mut self) -> Result<Option<Box<dyn AsyncRead + Unpin + Send + Sync>>> {
        let name = self.file.as_deref().unwrap_or_default();
        connect::path_policy::check(name)?;
        let mut file = match File::open(name).await {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.warnings.set_input_problem(
                    InputProblem::Awaited,
                    Some(format!("the file {name} does not exist")),
                );
                return Ok(None);
            }
            Err(error) => return Err(self.failed("open", &error)),
        };
        self.warnings.set_input_problem(InputProblem::Awaited, None);

        let length = file.metadata().await.map_err(|error| self.failed("open", &error))?.len();
        if length < self.position {
            return Err(Error::fatal(format!(
                "{name} has {length} bytes, but it was read up to {}: it was truncated or replaced. Delete the offsets of this \
                 connector to read it from its beginning.",
                self.position
            )));
        }

        // The checksum of the first bytes shows whether this is still the file that was read.
        let mut head = vec![0; self.position.min(HEAD_BYTES) as usize];
        file.read_exact(&mut head).await.map_err(|error| self.failed("read", &error))?;
        self.head.reset();
        self.head.update(&head);
        if self.checksum.is_some_and(|checksum| checksum != u64::from(self.head.sum())) {
            return Err(Error::fatal(format!(
                "{name} was replaced with other content. Delete the offsets of this connector to read it from its beginning."
            )));
        }

        file.seek(std::io::SeekFrom::Start(self.position + self.buffer.len() as u64))
            .await
            .map_err(|error| self.failed("read", &error))?;
        file.set_max_buf_size(READ_SIZE);
        Ok(Some(Box::new(file)))
    }

    fn take_lines(&mut self) -> Vec<SourceRecord> {
        let mut records = Vec::new();
        while records.len() < self.batch_size {
            let Some((line, length)) = first_line(&self.buffer[self.taken..]) else { break };
            let text = String::from_utf8_lossy(&self.buffer[self.taken..][..line]).into_owned();
            self.head.update(
                &self.buffer[self.taken..][..length.min(HEAD_BYTES as usize - self.head.amount() as usize)],
            );
            self.taken += length;
            let value = SchemaAndValue::new(LINE.clone(), Value::String(text));
            records.push(SourceRecord {
                record: ConnectRecord::new(self.topic.clone(), value),
                source_partition: self.source_partition.clone(),
                source_offset: None,
            });
        }

        // The standard input cannot resume at an offset, but a transaction is committed only at one.
        if let Some(last) = records.last_mut() {
            let position = self.position + self.taken as u64;
            self.checksum = self.file.as_ref().map(|_| self.head.sum().into());
            let fields = [(POSITION, position)].into_iter().chain(self.checksum.map(|crc| (CHECKSUM, crc)));
            last.source_offset =
                Some(fields.map(|(name, number)| (name.to_owned(), number.into())).collect());
        }
        records
    }

    fn failed(&self, what: &str, error: &std::io::Error) -> Error {
        let name = self.file.as_deref().unwrap_or("the standard input");
        Error::fatal(format!("cannot {what} {name}: {error}"))
    }
}

/// Returns the length of the first line without and with its terminator, or `None` if it is incomplete.
fn first_line(bytes: &[u8]) -> Option<(usize, usize)> {
    let end = memchr::memchr2(b'\n', b'\r', bytes)?;
    match (bytes[end], bytes.get(end + 1)) {
        (b'\n', _) => Some((end, end + 1)),
        (_, None) => None,
        (_, Some(b'\n')) => Some((end, end + 2)),
        (_, Some(_)) => Some((end, end + 1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect::StoredOffsets;
    use std::io::Write;

    async fn start(file: &std::path::Path, offsets: &StoredOffsets) -> FileStreamSourceTask {
        let properties = [("file", file.display().to_string()), ("topic", "lines".to_owned())];
        let properties = properties.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let mut task = FileStreamSourceTask::default();
        let config = Config::parse(&[KEYS], &properties).unwrap();
        task.start(SourceTaskContext::new(offsets.clone()), &config).await.unwrap();
        task
    }

    async fn lines(task: &mut FileStreamSourceTask, offsets: &StoredOffsets) -> Vec<String> {
        let records = task.poll().await.unwrap();
        if let Some(last) = records.last() {
            offsets.set((*last.source_partition).clone(), last.source_offset.clone());
        }
        records.iter().map(|record| record.record.value.value.to_string()).collect()
    }

    #[tokio::test]
    async fn a_file_is_followed_and_read_on_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("in.txt");
        let offsets = StoredOffsets::default();
        let mut task = start(&path, &offsets).await;
        assert!(lines(&mut task, &offsets).await.is_empty(), "it is not there yet");
        let mut file = std::fs::File::create(&path).unwrap();
        file.write_all("one\r\ntwo\r\rvier\nfü".as_bytes()).unwrap();
        assert_eq!(lines(&mut task, &offsets).await, ["one", "two", "", "vier"]);
        file.write_all(b"nf\nsix\n").unwrap();
        let mut task = start(&path, &offsets).await;
        assert_eq!(lines(&mut task, &offsets).await, ["fünf", "six"]);
        assert!(lines(&mut task, &offsets).await.is_empty());

        std::fs::write(&path, "new\n").unwrap();
        let error = start(&path, &offsets).await.poll().await.unwrap_err();
        assert!(error.to_string().contains("has 4 bytes, but it was read up to 25"), "{error}");
    }

    #[tokio::test]
    async fn lines_of_the_standard_input_end_with_an_offset() {
        let mut task = start("".as_ref(), &StoredOffsets::default()).await;
        task.input = Some(Box::new(&b"a\nb\n"[..]));
        let last = task.poll().await.unwrap().pop().unwrap();
        assert_eq!(
            serde_json::json!([*last.source_partition, last.source_offset]),
            serde_json::json!([{"filename": null}, {"position": 4}])
        );
    }

    #[test]
    fn lines_end_in_three_ways() {
        let check = |text: &str, expect| assert_eq!(first_line(text.as_bytes()), expect, "{text:?}");
        check("", None);
        check("a", None);
        check("a\n", Some((1, 2)));
        check("a\r", None);
        check("a\r\nb", Some((1, 3)));
        check("a\rb", Some((1, 2)));
    }

    #[tokio::test]
    async fn a_longer_file_of_the_same_name_is_not_read_from_the_middle() {
        let (file, offsets) = (tempfile::NamedTempFile::new().unwrap(), StoredOffsets::default());
        std::fs::write(&file, "one\n").unwrap();
        assert_eq!(lines(&mut start(file.path(), &offsets).await, &offsets).await, ["one"]);
        std::fs::write(&file, "two\nthree\n").unwrap();
        assert!(
            start(file.path(), &offsets).await.poll().await.unwrap_err().to_string().contains("was replaced")
        );
    }
}
