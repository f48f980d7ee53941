//! A checksum of an application's output, for comparing results.

use std::collections::HashMap;
use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use base::ids::Offset;
use client::{AutoOffsetReset, Consumer, TopicPartition};

/// Reads a single-partition topic from an offset. Checksums the last value per key of a table, or every
/// record of a stream.
pub(crate) async fn written(
    servers: &str,
    topic: &str,
    from: i64,
    is_table: bool,
) -> Result<String, Box<dyn Error>> {
    let options = Consumer::builder(servers).auto_offset_reset(AutoOffsetReset::Earliest);
    let mut consumer = options.build().await?;
    let partition = TopicPartition::new(topic, 0);
    consumer.assign([partition.clone()])?;
    consumer.seek(&partition, Offset(from))?;
    let end = consumer.end_offsets(std::slice::from_ref(&partition)).await?[&partition];
    let mut results: HashMap<_, u64> = HashMap::new();
    while consumer.position(&partition).await? < end {
        for record in consumer.poll(Duration::from_millis(100)).await? {
            let mut hasher = DefaultHasher::new();
            (&record.key, &record.value).hash(&mut hasher);
            match (is_table, record.value) {
                (true, None) => drop(results.remove(&record.key)),
                (true, Some(_)) => drop(results.insert(record.key, hasher.finish())),
                (false, _) => {
                    let sum = results.entry(record.key).or_default();
                    *sum = sum.wrapping_add(hasher.finish());
                }
            }
        }
    }
    let all = results.values().fold(0_u64, |sum, result| sum.wrapping_add(*result));
    Ok(format!("{}\t{}\t{all:016x}", end.0, results.len()))
}
