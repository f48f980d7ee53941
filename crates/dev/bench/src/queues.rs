//! The broker's CPU cost and the delivery latency of share groups. All brokers are measured with this
//! project's client.
//!
//! ```text
//! a backlog ─► a new group of 16 consumers accepts it ─► confirmed records per CPU-second of the broker
//! 1,000 records a second ─► 16 waiting consumers ─► the time from send to poll
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::admin::{ConfigChange, NewTopic, ResourceType};
use client::share::AcquireMode;
use client::{Admin, ClientOptions, Producer, Record, ShareConsumer, ShareRecord};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::args::QueuesArguments;
use crate::broker::Contender;
use crate::compare::goals;
use crate::compare::report::{Line, Report, Series};
use crate::error::{Error, Result, Tried};
use crate::histogram::Histogram;
use crate::process::Process;

const CONSUMERS: usize = 16;
const PARTITIONS: i32 = 4;
const RECORD_SIZE: usize = 100;
/// Records per second of the latency load.
const RATE: u32 = 1000;
/// How long a group may take to form, or to receive the records that were sent.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The clients' default, and small polls as for slow jobs.
const POLLS: [(i32, AcquireMode); 2] = [(500, AcquireMode::BatchOptimized), (10, AcquireMode::RecordLimit)];

#[derive(Default)]
struct Found {
    /// For each of [`POLLS`].
    per_cpu_second: [Series; 2],
    latency: Series,
}

/// Measures each contender in turn.
///
/// # Errors
/// If the broker under test does not start or fails a request. A failure of the baseline leaves its results
/// empty.
pub fn queues(arguments: &QueuesArguments) -> Result<Report> {
    let runtime = Runtime::new().tried(|| "start threads".to_owned())?;
    let measure = |contender: &Contender, found: &mut Found| {
        let dir = arguments.contenders.dir.join(format!("{}-queues", contender.name));
        let mut contender = contender.clone();
        let single_node =
            ["share.coordinator.state.topic.replication.factor", "share.coordinator.state.topic.min.isr"];
        contender.settings.extend(single_node.map(|name| (name.to_owned(), "1".to_owned())));
        let broker = contender.start(&dir)?;
        runtime.block_on(rounds(
            &contender,
            &broker.address.to_string(),
            broker.process,
            arguments,
            found,
        ))?;
        broker.stop();
        std::fs::remove_dir_all(&dir).tried(|| format!("remove {}", dir.display()))
    };
    Report::of_each(&arguments.contenders, measure, lines)
}

fn lines(a: Found, b: Found) -> Vec<Line> {
    let series = a.per_cpu_second.into_iter().zip(b.per_cpu_second);
    let costs = POLLS.iter().zip(series).map(|((records, _), (a, b))| {
        let title = format!("{CONSUMERS} share consumers, {records} records a poll");
        Line::of_brokers(title, "1000 records per CPU-second", a, b, goals::ACKNOWLEDGED_PER_CPU)
    });
    let title = format!("produce to delivery at {RATE} records/s");
    costs.chain([Line::of_brokers(title, "p99 ms", a.latency, b.latency, goals::DELIVERY)]).collect()
}

async fn rounds(
    contender: &Contender,
    server: &str,
    broker: Process,
    arguments: &QueuesArguments,
    found: &mut Found,
) -> Result<()> {
    let admin = Admin::connect(ClientOptions::new(server)).await?;
    let topics = ["backlog", "live"].map(|name| NewTopic::new(name).partitions(PARTITIONS));
    admin.create_topics(&topics, false).await?.into_iter().try_for_each(|created| created.map(drop))?;
    fill(server, arguments.records).await?;
    let mut waiting = join(&admin, server, ("live", "live"), POLLS[0]).await?;
    for round in 0..arguments.warm + arguments.rounds {
        let is_counted = round >= arguments.warm;
        for (poll, series) in POLLS.into_iter().zip(&mut found.per_cpu_second) {
            let consumers =
                join(&admin, server, (&format!("backlog-{round}-{}", poll.0), "backlog"), poll).await?;
            let rate = drain(consumers, broker, arguments).await?;
            eprintln!(
                "{}, round {round}, {} records a poll: {rate:.0} records per CPU-second",
                contender.name, poll.0
            );
            series.0.extend(is_counted.then_some(rate / 1000.0));
        }
        let p99;
        (waiting, p99) = latency(waiting, server, arguments.seconds).await?;
        if is_counted {
            found.latency.note(contender, "p99 from produce to delivery", p99);
        }
    }
    Ok(())
}

async fn fill(server: &str, records: u64) -> Result<()> {
    let (producer, value) =
        (Producer::builder(server).build().await?, bytes::Bytes::from(vec![b'j'; RECORD_SIZE]));
    let topic: Arc<str> = "backlog".into();
    for _ in 0..records {
        producer.send(Record::new(topic.clone()).value(value.clone())).await?;
    }
    Ok(producer.close().await?)
}

/// Returns the members of a new group once all have partitions. None has fetched yet.
async fn join(
    admin: &Admin,
    server: &str,
    (group, topic): (&str, &str),
    (records, mode): (i32, AcquireMode),
) -> Result<Vec<ShareConsumer>> {
    let earliest = ("share.auto.offset.reset".to_owned(), ConfigChange::Set("earliest".to_owned()));
    admin.alter_config(ResourceType::Group, group, &[earliest]).await?;
    let mut consumers = Vec::new();
    for _ in 0..CONSUMERS {
        let mut consumer = ShareConsumer::builder(server, group)
            .max_poll_records(records)
            .acquire_mode(mode)
            .build()
            .await?;
        consumer.subscribe([topic])?;
        consumers.push(consumer);
    }
    let start = Instant::now();
    while consumers.iter().any(|consumer| consumer.assignment().is_empty()) {
        if start.elapsed() > TIMEOUT {
            return Err(Error::Usage(format!("not all members of {group} get partitions")));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(consumers)
}

/// Polls on all consumers until `limit` records were delivered or the deadline has passed. Returns each with `measure` of its records.
async fn consume<T: Send + 'static>(
    consumers: Vec<ShareConsumer>,
    (limit, deadline): (u64, Instant),
    measure: impl Fn(&[ShareRecord]) -> T + Copy + Send + 'static,
) -> Result<Vec<(ShareConsumer, Vec<T>)>> {
    let (delivered, mut tasks) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for mut consumer in consumers {
        let delivered = delivered.clone();
        tasks.spawn(async move {
            let mut measured = Vec::new();
            while delivered.load(Ordering::Relaxed) < limit && Instant::now() < deadline {
                let records = consumer.poll(Duration::from_millis(50)).await?;
                measured.push(measure(&records));
                delivered.fetch_add(records.len() as u64, Ordering::Relaxed);
            }
            consumer.commit().await.into_values().collect::<client::error::Result<()>>()?;
            Ok((consumer, measured))
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Returns the records whose accept the broker confirmed, per second of its CPU time.
async fn drain(
    mut consumers: Vec<ShareConsumer>,
    broker: Process,
    arguments: &QueuesArguments,
) -> Result<f64> {
    let results: Vec<_> = consumers.iter_mut().map(ShareConsumer::acknowledgement_results).collect();
    let before = broker.cpu()?;
    let consumers =
        consume(consumers, (arguments.records, Instant::now() + arguments.seconds), |_| ()).await?;
    let used = broker.cpu()?.saturating_sub(before);
    if used.is_zero() {
        return Err(Error::Usage("the CPU time is too short to measure; raise --records".to_owned()));
    }
    let mut confirmed = 0;
    for mut results in results {
        while let Ok(acknowledged) = results.try_recv() {
            acknowledged.result?;
            confirmed += acknowledged.offsets.len();
        }
    }
    let closing: JoinSet<_> = consumers.into_iter().map(|(consumer, _)| consumer.close()).collect();
    closing.join_all().await.into_iter().collect::<client::error::Result<()>>()?;
    Ok(confirmed as f64 / used.as_secs_f64())
}

/// Sends records at a steady rate, each with its time of sending, and returns the consumers and the p99 latency.
async fn latency(
    consumers: Vec<ShareConsumer>,
    server: &str,
    time: Duration,
) -> Result<(Vec<ShareConsumer>, Duration)> {
    let producer = Producer::builder(server).linger(Duration::ZERO).build().await?;
    let (start, count) = (Instant::now(), (time.as_secs_f64() * f64::from(RATE)) as u32);
    let latencies = move |records: &[ShareRecord]| {
        let sent = records.iter().filter_map(|record| record.value.as_ref()?.first_chunk().copied());
        let now = start.elapsed();
        sent.map(|nanos| now.saturating_sub(Duration::from_nanos(u64::from_be_bytes(nanos))))
            .collect::<Vec<_>>()
    };
    let consuming = tokio::spawn(consume(consumers, (count.into(), start + time + TIMEOUT), latencies));
    for number in 0..count {
        tokio::time::sleep_until((start + Duration::from_secs(number.into()) / RATE).into()).await;
        let mut value = (start.elapsed().as_nanos() as u64).to_be_bytes().to_vec();
        value.resize(RECORD_SIZE, b'j');
        producer.send(Record::new("live").partition(number as i32 % PARTITIONS).value(value)).await?;
    }
    producer.close().await?;
    let (consumers, measured): (Vec<_>, Vec<_>) =
        consuming.await.tried(|| "consume".to_owned())??.into_iter().unzip();
    let mut histogram = Histogram::default();
    measured.into_iter().flatten().flatten().for_each(|latency| histogram.note(latency));
    if histogram.count() != u64::from(count) {
        return Err(Error::Usage(format!("{} deliveries of {count} records", histogram.count())));
    }
    Ok((consumers, histogram.percentile(99.0)))
}
