//! The cost of transactions: the rate of small ones, commit latency, and the overhead of large ones.
//!
//! ```text
//! begin, 100 records, commit, repeated ─► transactions per second
//! the same with one record and a pause ─► commit latency
//! 10,000 records per transaction, and no transactions ─► the ratio of the rates
//! thousands of transactional ids ─► resident memory ─► restart ─► until the first id is initialized
//! ```
//! All brokers are measured with this project's producer.

use std::path::Path;
use std::time::{Duration, Instant};

use client::{Producer, Record, TransactionalProducer};
use tokio::runtime::Runtime;

use crate::args::TransactionsArguments;
use crate::broker::{Broker, Contender};
use crate::compare::goals;
use crate::compare::report::{Line, Report, Series};
use crate::control::Control;
use crate::error::{Result, Tried};
use crate::histogram::Histogram;
use crate::load::VALUE_SIZE;

/// Records of a small transaction, and of a large one.
const SMALL: u32 = 100;
const LARGE: u32 = 10_000;
const MIB: f64 = (1 << 20) as f64;

/// The results of one contender.
#[derive(Default)]
struct Found {
    /// With one partition, and with ten.
    rate: [Series; 2],
    commit: Series,
    share: Series,
    memory: Series,
    load: Series,
}

/// Runs the transaction benchmarks and returns the report.
///
/// # Errors
/// If the broker under test does not start or rejects a request. A failure of the baseline leaves its results
/// empty.
pub fn transactions(arguments: &TransactionsArguments) -> Result<Report> {
    let runtime = Runtime::new().tried(|| "start threads".to_owned())?;
    let measure = |contender: &Contender, found: &mut Found| measure(contender, arguments, &runtime, found);
    Report::of_each(&arguments.contenders, measure, |a, b| lines(arguments, a, b))
}

fn lines(arguments: &TransactionsArguments, a: Found, b: Found) -> Vec<Line> {
    let line = |title: &str, unit, a, b, goal| Line::of_brokers(title.to_owned(), unit, a, b, goal);
    let ([a1, a10], [b1, b10]) = (a.rate, b.rate);
    let ids = |what: &str| format!("{} transactional ids, {what}", arguments.ids);
    vec![
        line("100 × 1 KiB, 1 partition", "transactions/s", a1, b1, goals::TRANSACTIONS),
        line("100 × 1 KiB, 10 partitions", "transactions/s", a10, b10, goals::TRANSACTIONS),
        line("commit of one record, idle broker", "p99 ms", a.commit, b.commit, goals::COMMIT),
        line(
            "10,000 × 1 KiB per transaction, against no transactions",
            "of 1",
            a.share,
            b.share,
            goals::TRANSACTIONAL_SHARE,
        ),
        line(&ids("resident"), "MiB", a.memory, b.memory, goals::IDS_MEMORY),
        line(&ids("start until one is initialized"), "ms", a.load, b.load, goals::IDS_LOAD),
    ]
}

fn measure(
    contender: &Contender,
    arguments: &TransactionsArguments,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<()> {
    let dir = arguments.contenders.dir.join(format!("{}-transactions", contender.name));
    let broker = contender.start(&dir)?;
    let server = broker.address.to_string();
    for partitions in [1, 10] {
        Control::connect(broker.address)?.create_topic(&format!("of-{partitions}"), partitions, &[])?;
    }
    runtime.block_on(async {
        let mut producer = Producer::builder(&server).transactional("bench").await.map_err(sentence)?;
        // The first round warms up.
        for round in 0..=arguments.rounds {
            for (place, partitions) in [(0, 1), (1, 10)] {
                let topic = format!("of-{partitions}");
                let rate = small(&mut producer, &topic, partitions, arguments.seconds).await?;
                if round > 0 {
                    eprintln!("{} {partitions} partitions: {rate:.0} transactions/s", contender.name);
                    found.rate[place].0.push(rate);
                }
            }
            let commit = at_rest(&mut producer, arguments.seconds).await?;
            let share =
                large(&mut producer, arguments.seconds).await? / plain(&server, arguments.seconds).await?;
            if round > 0 {
                found.commit.note(contender, "p99 of a commit", commit);
                found.share.0.push(share);
            }
        }
        Ok::<_, crate::error::Error>(())
    })?;
    many_ids(contender, broker, &dir, arguments.ids, runtime, found)?;
    // Cleanup is best effort.
    let _ = std::fs::remove_dir_all(&dir);
    Ok(())
}

fn sentence(error: client::TransactionError) -> crate::error::Error {
    crate::error::Error::Answer(error.to_string())
}

async fn small(
    producer: &mut TransactionalProducer,
    topic: &str,
    partitions: i32,
    time: Duration,
) -> Result<f64> {
    let (begin, mut count) = (Instant::now(), 0_u32);
    while begin.elapsed() < time {
        write(producer, topic, partitions, SMALL).await?;
        count += 1;
    }
    Ok(f64::from(count) / begin.elapsed().as_secs_f64())
}

async fn write(
    producer: &mut TransactionalProducer,
    topic: &str,
    partitions: i32,
    records: u32,
) -> Result<()> {
    let value = bytes::Bytes::from(vec![7; VALUE_SIZE]);
    let mut transaction = producer.begin().await.map_err(sentence)?;
    for number in 0..records {
        let record = Record::new(topic).partition(number as i32 % partitions).value(value.clone());
        transaction.send(record).await.map_err(sentence)?;
    }
    transaction.commit().await.map_err(sentence)
}

/// Returns the p99 commit latency of transactions whose single record is already acknowledged.
async fn at_rest(producer: &mut TransactionalProducer, time: Duration) -> Result<Duration> {
    let (begin, mut latency) = (Instant::now(), Histogram::default());
    while begin.elapsed() < time {
        let mut transaction = producer.begin().await.map_err(sentence)?;
        transaction.send(Record::new("of-1").value("x")).await.map_err(sentence)?.await?;
        let committing = Instant::now();
        transaction.commit().await.map_err(sentence)?;
        latency.note(committing.elapsed());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(latency.percentile(99.0))
}

/// Returns the records per second in large transactions.
async fn large(producer: &mut TransactionalProducer, time: Duration) -> Result<f64> {
    let (begin, mut count) = (Instant::now(), 0_u32);
    while begin.elapsed() < time {
        write(producer, "of-1", 1, LARGE).await?;
        count += LARGE;
    }
    Ok(f64::from(count) / begin.elapsed().as_secs_f64())
}

/// Returns the records per second without transactions, with a flush after every [`LARGE`] records.
async fn plain(server: &str, time: Duration) -> Result<f64> {
    let producer = Producer::builder(server).build().await?;
    let value = bytes::Bytes::from(vec![7; VALUE_SIZE]);
    let (begin, mut count) = (Instant::now(), 0_u32);
    while begin.elapsed() < time {
        for _ in 0..LARGE {
            producer.send(Record::new("of-1").value(value.clone())).await?;
        }
        producer.flush().await;
        count += LARGE;
    }
    let rate = f64::from(count) / begin.elapsed().as_secs_f64();
    producer.close().await?;
    Ok(rate)
}

fn many_ids(
    contender: &Contender,
    broker: Broker,
    dir: &Path,
    ids: u32,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<()> {
    let address = broker.address;
    let mut control = Control::connect(address)?;
    let topic = control.create_topic("probe", 1, &[])?;
    for id in 0..ids {
        control.init_producer(&format!("id-{id}"))?;
    }
    found.memory.0.push(broker.process.memory()?.resident as f64 / MIB);
    broker.quiet_disk()?;
    broker.stop();
    let broker = contender.start_again(dir, address, (topic, 0))?;
    let serving = Instant::now();
    let server = address.to_string();
    let again = runtime.block_on(async { Producer::builder(&server).transactional("id-0").await });
    again.map_err(sentence)?;
    found.load.note(contender, "start with transactional ids", broker.first_ack + serving.elapsed());
    Ok(())
}
