//! Tests the source and sink against real databases, without Kafka: the source's records are serialized,
//! deserialized and passed to the sink.

mod bad_input;
mod change_events;
mod failures;
mod modes;
mod types;
mod values;

use std::sync::atomic::{AtomicUsize, Ordering};

use client::TopicPartition;
use connect::converter::{self, Converter};
use connect::{
    Config, ConnectRecord, Properties, Result, SinkRecord, SinkTask, SinkTaskContext, SourceRecord,
    SourceTask, SourceTaskContext, StoredOffsets, Tasks, Value,
};
use testkit::servers::{self, PASSWORD};

use super::ConnectionSettings;
use super::database::{Database, Query};

/// A database of its own for one test.
struct Place {
    url: String,
    /// For SQLite.
    _folder: tempfile::TempDir,
}

fn number() -> usize {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    NUMBER.fetch_add(1, Ordering::Relaxed)
}

impl Place {
    /// Returns one database of each kind that is available.
    async fn all() -> Vec<Self> {
        let (postgres, mariadb, mysql) = tokio::join!(Self::postgres(), Self::mariadb(), Self::mysql());
        [Some(Self::sqlite()), postgres, mariadb, mysql].into_iter().flatten().collect()
    }

    fn sqlite() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { url: format!("jdbc:sqlite:{}/test.db", folder.path().display()), _folder: folder }
    }

    async fn postgres() -> Option<Self> {
        testkit::Area::Connect.runs("its part for PostgreSQL").then_some(())?;
        let server = tokio::task::spawn_blocking(servers::postgres).await.unwrap()?;
        Some(Self::made(&format!("jdbc:postgresql://127.0.0.1:{}/", server.port), "postgres").await)
    }

    async fn mariadb() -> Option<Self> {
        testkit::Area::Connect.runs("its part for MariaDB").then_some(())?;
        let server = tokio::task::spawn_blocking(servers::mariadb).await.unwrap()?;
        Some(Self::made(&format!("jdbc:mariadb://127.0.0.1:{}/", server.port), "").await)
    }

    async fn mysql() -> Option<Self> {
        testkit::Area::Connect.runs("its part for MySQL").then_some(())?;
        let server = tokio::task::spawn_blocking(servers::mysql).await.unwrap()?;
        Some(Self::made(&format!("jdbc:mysql://127.0.0.1:{}/", server.port), "").await)
    }

    async fn made(server: &str, first: &str) -> Self {
        let name = format!("test{}", number());
        let place =
            |name: &str| Self { url: format!("{server}{name}"), _folder: tempfile::tempdir().unwrap() };
        place(first).run(&format!("CREATE DATABASE {name}")).await;
        place(&name)
    }

    fn settings(&self, more: &[(&str, &str)]) -> Properties {
        let own = [
            ("connection.url", &*self.url),
            ("connection.user", "tester"),
            ("connection.password", PASSWORD),
        ];
        let own = own.into_iter().chain([("connection.backoff.ms", "200"), ("topic.prefix", "")]);
        own.chain(more.iter().copied()).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    async fn open(&self) -> Box<dyn Database> {
        let config = Config::parse(&[super::SINK.keys], &self.settings(&[])).unwrap();
        ConnectionSettings::of(&config).unwrap().connect_with_retries().await.unwrap()
    }

    /// Runs statements in order.
    async fn run(&self, sql: &str) {
        let mut database = self.open().await;
        for statement in sql.split(";\n").filter(|statement| !statement.trim().is_empty()) {
            database.execute(statement).await.unwrap();
        }
    }

    /// Rows as text, `|` between columns.
    async fn rows(&self, sql: &str) -> Vec<String> {
        let query = Query { sql: sql.to_owned(), batch: 1000, ..Query::default() };
        let mut rows = self.open().await.select(query).await.unwrap();
        let mut all = Vec::new();
        while let Some(batch) = rows.batches.recv().await {
            let text =
                |values: &[Value]| values.iter().map(ToString::to_string).collect::<Vec<_>>().join("|");
            all.extend(batch.unwrap().iter().map(|row| text(&row.values)));
        }
        all
    }

    async fn source(&self, offsets: &StoredOffsets, more: &[(&str, &str)]) -> Result<Source> {
        let settings = self.settings(more);
        let config = Config::parse(&[super::SOURCE.keys], &settings)?;
        let mut connector = (super::SOURCE.connector)();
        connector.start(connect::ConnectorContext::default(), &config).await?;
        let tasks = connector.task_configs(&config, 1).await?;
        connector.stop().await;
        let Tasks::Source(make) = super::SOURCE.tasks else { panic!("it is a source") };
        let mut task = make();
        let config = Config::parse(&[super::SOURCE.keys], tasks.first().unwrap_or(&settings))?;
        task.start(SourceTaskContext::new(offsets.clone()), &config).await?;
        Ok(Source { task, offsets: offsets.clone() })
    }

    async fn sink(&self, more: &[(&str, &str)]) -> Result<Box<dyn SinkTask>> {
        Ok(self.sink_with_warnings(more).await?.0)
    }

    async fn sink_with_warnings(
        &self,
        more: &[(&str, &str)],
    ) -> Result<(Box<dyn SinkTask>, connect::Warnings)> {
        let Tasks::Sink(make) = super::SINK.tasks else { panic!("it is a sink") };
        let mut task = make();
        let config = Config::parse(&[super::SINK.keys], &self.settings(more))?;
        task.start(SinkTaskContext::default(), &config).await?;
        Ok((task, config.warnings().clone()))
    }
}

struct Source {
    task: Box<dyn SourceTask>,
    offsets: StoredOffsets,
}

impl Source {
    /// Polls until no more records arrive, and stores their offsets as a worker would.
    async fn read(&mut self) -> Result<Vec<SourceRecord>> {
        let mut all = Vec::new();
        loop {
            let records = self.task.poll().await?;
            if records.is_empty() {
                return Ok(all);
            }
            for record in &records {
                if let Some(offset) = &record.source_offset {
                    self.offsets.set((*record.source_partition).clone(), Some(offset.clone()));
                }
            }
            all.extend(records);
        }
    }

    /// Like `read`, but returns the records as text.
    async fn texts(&mut self) -> Vec<String> {
        let records = self.read().await.unwrap();
        let text = |record: &SourceRecord| match &record.record.value.value {
            Value::Struct(value) => {
                value.values().iter().map(ToString::to_string).collect::<Vec<_>>().join("|")
            }
            other => other.to_string(),
        };
        records.iter().map(text).collect()
    }
}

/// Serializes and deserializes records, as a topic would.
fn carried(records: Vec<SourceRecord>) -> Vec<SinkRecord> {
    let json = converter::make("JsonConverter", &Properties::new()).unwrap();
    let carry = |data: &connect::SchemaAndValue| {
        let bytes = json.write("", data).unwrap();
        json.read("", bytes.as_ref()).unwrap()
    };
    let carried = |(record, offset): (SourceRecord, i64)| {
        let ConnectRecord { key, value, topic, .. } = record.record;
        let origin = TopicPartition::new(topic.clone(), 0);
        let record = ConnectRecord { key: carry(&key), ..ConnectRecord::new(topic, carry(&value)) };
        SinkRecord::new(record, origin, offset)
    };
    records.into_iter().zip(0..).map(carried).collect()
}

/// A record for a sink, from the text of a JSON value without a schema.
fn record(offset: i64, key: &str, value: &str) -> SinkRecord {
    let settings = [("schemas.enable".to_owned(), "false".to_owned())].into();
    let json: Box<dyn Converter> = converter::make("JsonConverter", &settings).unwrap();
    let read = |text: &str| json.read("", Some(&text.as_bytes().to_vec().into())).unwrap();
    let record = ConnectRecord { key: read(key), ..ConnectRecord::new("orders", read(value)) };
    SinkRecord::new(record, TopicPartition::new("orders", 0), offset)
}
