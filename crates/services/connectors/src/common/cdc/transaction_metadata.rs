//! Debezium's transaction metadata: a record at the beginning and the end of each transaction that has captured changes,
//! and the position of each change in it.

use std::sync::{Arc, LazyLock};

use connect::config::{Config, ConfigKey, Type};
use connect::{ConnectRecord, Result, Schema, SchemaRef, Struct, Value};
use indexmap::IndexMap;

use super::config::key;
use super::envelope::TRANSACTION;
use super::record_layout::{Layout, topic_name};

pub(crate) const KEYS: &[ConfigKey] = &[
    key(
        "provide.transaction.metadata",
        Type::Boolean,
        "Whether transaction boundaries are written to a topic, and each change names its transaction.",
    )
    .default("false"),
    key("topic.transaction", Type::String, "That topic has topic.prefix, a dot and this name.")
        .default("transaction"),
];

/// The schemas of a boundary's key and value, and of a table's count.
static SCHEMAS: LazyLock<[SchemaRef; 3]> = LazyLock::new(|| {
    let count = [("data_collection", Schema::string()), ("event_count", Schema::int64())];
    let count = Schema::structure(count).named("event.collection").version(1);
    let value = Schema::structure([
        ("status", Schema::string()),
        ("id", Schema::string()),
        ("event_count", Schema::int64().optional()),
        ("data_collections", Schema::array(count.clone()).optional()),
        ("ts_ms", Schema::int64()),
    ]);
    let named = |schema: Schema, part| {
        schema.named(format!("io.debezium.connector.common.TransactionMetadata{part}")).version(1)
    };
    [named(Schema::structure([("id", Schema::string())]), "Key"), named(value, "Value"), count]
        .map(SchemaRef::new)
});

#[derive(Clone, Debug)]
pub(crate) struct TransactionMetadata {
    /// `None` if the metadata is disabled.
    topic: Option<Arc<str>>,
    id: String,
    /// The number of changes in the open transaction.
    total: i64,
    /// The number of changes in the open transaction, by table.
    counts: IndexMap<String, i64>,
}

impl TransactionMetadata {
    pub(crate) fn of(config: &Config, prefix: &str) -> Self {
        let topic =
            topic_name(&[prefix, config.string("topic.transaction")].join(config.string("topic.delimiter")));
        let topic = config.boolean("provide.transaction.metadata").then(|| topic.into());
        Self { topic, id: String::new(), total: 0, counts: IndexMap::new() }
    }

    /// Numbers the changes of a table in `records[from..]`. The BEGIN record is inserted before the first change of a
    /// transaction.
    pub(crate) fn add(
        &mut self,
        table: &Layout,
        records: &mut Vec<ConnectRecord>,
        from: usize,
        micros: i64,
        id: impl FnOnce() -> String,
    ) -> Result<()> {
        let Some(topic) = self.topic.clone().filter(|_| from < records.len()) else { return Ok(()) };
        let is_first = self.total == 0;
        if is_first {
            self.id = id();
        }

        let count = self.counts.entry(format!("{}.{}", table.namespace, table.name)).or_default();
        for record in &mut records[from..] {
            let Value::Struct(envelope) = &mut record.value.value else { continue };
            self.total += 1;
            *count += 1;
            let block = vec![self.id.as_str().into(), self.total.into(), (*count).into()];
            envelope.put("transaction", Struct::of(TRANSACTION.clone(), block)?)?;
        }

        if is_first {
            records.insert(from, self.boundary(topic, "BEGIN", [Value::Null, Value::Null], micros)?);
        }
        Ok(())
    }

    /// Ends the transaction, and returns its END record if it had a BEGIN record.
    pub(crate) fn end(&mut self, micros: i64) -> Result<Option<ConnectRecord>> {
        let Some(topic) = self.topic.clone().filter(|_| self.total > 0) else { return Ok(None) };
        let count = |(table, count): (String, i64)| {
            Struct::of(SCHEMAS[2].clone(), vec![table.into(), count.into()]).map(Value::Struct)
        };
        let counts = [
            std::mem::take(&mut self.total).into(),
            Value::Array(self.counts.drain(..).map(count).collect::<Result<_>>()?),
        ];
        self.boundary(topic, "END", counts, micros).map(Some)
    }

    fn boundary(
        &self,
        topic: Arc<str>,
        status: &str,
        [total, counts]: [Value; 2],
        micros: i64,
    ) -> Result<ConnectRecord> {
        let id = Value::from(self.id.as_str());
        let value = Struct::of(
            SCHEMAS[1].clone(),
            vec![status.into(), id.clone(), total, counts, (micros / 1000).into()],
        )?;
        Ok(ConnectRecord {
            key: Struct::of(SCHEMAS[0].clone(), vec![id])?.into(),
            ..ConnectRecord::new(topic, value.into())
        })
    }
}
