//! A source connector that counts, and resumes at its stored offset. The preview needs no cluster;
//! `connect::standalone::start` runs the same plugin in a worker.
//!
//! Run `cargo run --example counter_source` in this crate.

use std::sync::Arc;
use std::time::Duration;

use connect::preview::{PreviewOptions, preview};
use connect::{
    Config, ConfigKey, ConnectRecord, Connector, Importance, OffsetMap, Plugin, Properties, Providers,
    Result, SchemaAndValue, SourceRecord, SourceTask, SourceTaskContext, Tasks, Type, async_trait,
};

const PLUGIN: Plugin = Plugin {
    class: "example.CounterSource",
    aliases: &[],
    version: "1",
    keys: &[ConfigKey::new("topic", Type::String, Importance::High, "The topic to write to.")],
    connector: || Box::new(CounterSource),
    tasks: Tasks::Source(|| Box::<CounterTask>::default()),
};

struct CounterSource;

#[async_trait]
impl Connector for CounterSource {
    async fn task_configs(&mut self, _config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![Properties::new()])
    }
}

#[derive(Default)]
struct CounterTask {
    topic: Arc<str>,
    partition: Arc<OffsetMap>,
    count: i64,
}

#[async_trait]
impl SourceTask for CounterTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        self.topic = config.string("topic").into();
        let offset = context.offset(&self.partition);
        self.count = offset.and_then(|offset| offset.get("count")?.as_i64()).unwrap_or(0);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.count += 1;
        Ok(vec![SourceRecord {
            record: ConnectRecord::new(self.topic.clone(), SchemaAndValue::schemaless(self.count)),
            source_partition: self.partition.clone(),
            source_offset: Some(OffsetMap::from_iter([("count".to_owned(), self.count.into())])),
        }])
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let settings = [("name", "counter"), ("connector.class", "CounterSource"), ("topic", "numbers")];
    let config = Properties::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let options =
        PreviewOptions { records: 3, patience: Duration::from_secs(5), bootstrap_servers: String::new() };
    for record in preview(&[PLUGIN], &Providers::default(), &config, &options).await? {
        println!("{record}");
    }
    Ok(())
}
