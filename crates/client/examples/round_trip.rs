//! Produces a record to the topic `readings` and consumes it.
//!
//! Start `ottla`, then run `cargo run --example round_trip [HOST:PORT]` in this crate.

use std::time::Duration;

use client::{Consumer, Producer, Record};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9092".to_owned());

    let producer = Producer::builder(&servers).build().await?;
    let delivery = producer.send(Record::new("readings").key("house 7").value("1200 W")).await?;
    let stored = delivery.await?;
    producer.close().await?;

    let mut consumer = Consumer::builder(&servers).build().await?;
    consumer.assign([stored.partition.clone()])?;
    consumer.seek(&stored.partition, stored.offset)?;
    let records = consumer.poll(Duration::from_secs(10)).await?;
    let record = records.into_iter().next().ok_or("no record arrived within 10 s")?;
    println!("offset {}: {}", record.offset, String::from_utf8_lossy(&record.value.unwrap_or_default()));
    Ok(consumer.close().await?)
}
