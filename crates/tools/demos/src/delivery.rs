//! Produces a demo's records at a steady rate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use client::{Producer, Record};
use terminal::failure::Result;

/// Produces the records at `rate` per second, or unthrottled. Returns the time until all were acknowledged.
pub(super) async fn deliver(
    server: String,
    records: u64,
    rate: Option<u64>,
    record: impl Fn(u64) -> Record + Send,
) -> Result<Duration> {
    let producer = Producer::builder(&server).linger(Duration::from_millis(2)).client_id("demo");
    let producer = producer.build().await?;

    let failure = Arc::new(Mutex::new(None));
    let start = Instant::now();
    for index in 0..records {
        let failure = failure.clone();
        let delivered = move |result: client::error::Result<_>| {
            if let Err(error) = result {
                *failure.lock() = Some(error);
            }
        };
        producer.send_then(record(index), delivered).await?;
        if let Some(rate) = rate {
            pace(start, Duration::from_micros((index + 1) * 1_000_000 / rate)).await;
        }
    }

    producer.close().await?;
    let failure = failure.lock().take();
    failure.map_or(Ok(start.elapsed()), |error| Err(error.into()))
}

/// Sleeps once the producer is a few milliseconds ahead of schedule.
async fn pace(start: Instant, due: Duration) {
    let ahead = due.saturating_sub(start.elapsed());
    if ahead > Duration::from_millis(2) {
        tokio::time::sleep(ahead).await;
    }
}
