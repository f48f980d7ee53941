//! `kafka-producer-perf-test`: how fast records are acknowledged, and how long each takes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use bytes::Bytes;
use client::{
    Producer, ProducerOptions, Record, RecordMetadata, Secured, TransactionError, TransactionalProducer,
};
use indicatif::ProgressBar;

use super::Tool;
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, properties, read_text};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, deprecated, required, several, switch, value};
use crate::progress;
use crate::statistics::Latencies;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-producer-perf-test",
    about: "Measures a producer's throughput and the latency of its records.",
    flags: Flags::of(&[
        BOOTSTRAP,
        required(value("topic", "TOPIC", "The topic to produce to.")),
        required(value("num-records", "NUM-RECORDS", "Number of records to produce.")),
        value(
            "record-size",
            "BYTES",
            "Record size in bytes; use one of --record-size, --payload-file, --payload-monotonic.",
        ),
        value("payload-file", "FILE", "A text file of payloads, which are chosen at random."),
        value("payload-delimiter", "TEXT", "The delimiter of payloads in --payload-file. (default: \\n)"),
        value("key-distribution", "KEY-DISTRIBUTION", "none, range (in turn) or random. (default: none)"),
        value("record-key-range", "KEY-RANGE", "Keys are the integers from 0 to below this number."),
        value("random-seed", "RANDOM-SEED", "The seed of random keys and payloads. (default: 0)"),
        switch("payload-monotonic", "Send increasing numbers, starting at 0."),
        required(value("throughput", "RECORDS", "Approximate records per second; -1 for no limit.")),
        COMMAND_CONFIG,
        several("command-property", "NAME=VALUE", "Producer configs; they override --command-config."),
        deprecated(value("producer.config", "FILE", "A properties file."), "command-config"),
        deprecated(several("producer-props", "NAME=VALUE", "Producer configs."), "command-property"),
        switch("print-metrics", "Accepted for compatibility; this client keeps no metrics."),
        value("transactional-id", "ID", "Send in transactions, with this transactional id."),
        value(
            "transaction-duration-ms",
            "MS",
            "Send in transactions, and commit after this time (default: 3000).",
        ),
        value(
            "warmup-records",
            "RECORDS",
            "Number of initial records to exclude from a second summary. (default: 0)",
        ),
        value("reporting-interval", "MS", "Interval between progress lines. (default: 5000)"),
    ]),
    run,
};

struct Work {
    topic: String,
    records: u64,
    payloads: Payloads,
    keys: Keys,
    seed: u64,
    throughput: f64,
    warmup: u64,
    interval: Duration,
    transactional_id: Option<String>,
    transaction_duration: Duration,
}

/// What is sent.
enum Payloads {
    /// This many random letters. Repeated ones would overstate the effect of compression.
    Random(usize),
    /// Parts of a file.
    Parts(Vec<Bytes>),
    /// 0, 1, 2 …
    Monotonic,
}

impl Payloads {
    fn get(&self, number: u64, state: &mut u64) -> Bytes {
        match self {
            Self::Random(size) => {
                let mut letters = vec![0; *size];
                for chunk in letters.chunks_mut(6) {
                    for (letter, random) in chunk.iter_mut().zip(next_random(state).to_le_bytes()) {
                        *letter = b'A' + random % 26;
                    }
                }
                letters.into()
            }
            Self::Parts(parts) => parts[(next_random(state) % parts.len() as u64) as usize].clone(),
            Self::Monotonic => Bytes::from(number.to_string()),
        }
    }
}

#[derive(Clone, Copy)]
enum Keys {
    None,
    Range(u64),
    Random(u64),
}

impl Keys {
    fn of(arguments: &Arguments) -> Result<Self> {
        match (arguments.get("key-distribution").unwrap_or("none"), arguments.parsed("record-key-range")?) {
            (_, Some(0)) => usage("--record-key-range should be greater than zero."),
            ("none", None) => Ok(Self::None),
            ("range", Some(count)) => Ok(Self::Range(count)),
            ("random", Some(count)) => Ok(Self::Random(count)),
            ("range" | "random", None) => {
                usage("--key-distribution range or random needs --record-key-range.")
            }
            _ => usage("--key-distribution must be none, or with --record-key-range, range or random."),
        }
    }
}

/// Returns the generator's first state, which must not be zero.
fn seed(arguments: &Arguments) -> Result<u64> {
    Ok(arguments.parsed::<i64>("random-seed")?.unwrap_or(0).cast_unsigned().wrapping_add(42).max(1))
}

/// Returns the next pseudo-random number. A seed gives the same numbers in every run, so that runs can be compared.
fn next_random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 16
}

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let work = work(arguments, console)?;
    let mut options = options(arguments, console)?;
    if arguments.has("print-metrics") {
        console.error(format_args!("There are no metrics to print: this client keeps none."));
    }
    if work.warmup > 0 {
        console.line(format_args!(
            "Warmup first {} records. Steady state results will print after the complete test summary.",
            work.warmup
        ));
    }

    block_on(async {
        reach(&mut options.client, console).await?;
        measure(options, work, console).await
    })
}

/// Reads from the flags what is to be sent. The default throughput of -1 means no limit.
fn work(arguments: &Arguments, console: &mut Console) -> Result<Work> {
    let sources = ["record-size", "payload-file", "payload-monotonic"];
    match sources.iter().filter(|source| arguments.has(source)).count() {
        1 => {}
        0 => {
            return usage(
                "one of the arguments --record-size --payload-file --payload-monotonic is required",
            );
        }
        _ => return usage("only one of --record-size --payload-file --payload-monotonic may be there"),
    }

    let records = arguments.parsed("num-records")?.unwrap_or(0);
    let warmup = arguments.parsed("warmup-records")?.unwrap_or(0);
    if warmup >= records && warmup > 0 {
        return usage(
            "The value for --warmup-records must be strictly fewer than the number of records in the test.",
        );
    }
    let interval: u64 = arguments.parsed("reporting-interval")?.unwrap_or(5000);
    if interval == 0 {
        return usage("--reporting-interval should be greater than zero.");
    }

    Ok(Work {
        topic: arguments.get("topic").unwrap_or_default().to_owned(),
        records,
        payloads: payloads(arguments, console)?,
        keys: Keys::of(arguments)?,
        seed: seed(arguments)?,
        throughput: arguments.parsed("throughput")?.unwrap_or(-1.0),
        warmup,
        interval: Duration::from_millis(interval),
        transactional_id: arguments
            .get("transactional-id")
            .or(arguments
                .has("transaction-duration-ms")
                .then_some("performance-producer-default-transactional-id"))
            .map(str::to_owned),
        transaction_duration: Duration::from_millis(
            arguments.parsed("transaction-duration-ms")?.unwrap_or(3000),
        ),
    })
}

fn payloads(arguments: &Arguments, console: &mut Console) -> Result<Payloads> {
    if arguments.has("payload-monotonic") {
        return Ok(Payloads::Monotonic);
    }
    if let Some(size) = arguments.parsed::<usize>("record-size")? {
        if size == 0 {
            return usage("--record-size should be greater than zero.");
        }
        return Ok(Payloads::Random(size));
    }

    let file = arguments.get("payload-file").unwrap_or_default();
    let path = std::path::absolute(file).unwrap_or_else(|_| file.into());
    console.line(format_args!("Reading payloads from: {}", path.display()));
    let text = read_text(file).map_err(|error| Failure::Error(format!("{file} cannot be read: {error}")))?;
    if text.is_empty() {
        return failed(format!("File does not exist or empty file provided: {file}"));
    }

    let delimiter = arguments.get("payload-delimiter").unwrap_or("\n").replace("\\n", "\n");
    let text = if delimiter == "\n" { text.replace("\r\n", "\n") } else { text };
    let text = text.strip_suffix(delimiter.as_str()).unwrap_or(&text);
    let parts: Vec<_> =
        text.split(delimiter.as_str()).map(|part| Bytes::copy_from_slice(part.as_bytes())).collect();
    console.line(format_args!("Number of records read: {}", parts.len()));
    Ok(Payloads::Parts(parts))
}

fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ProducerOptions>> {
    let mut options = Secured::from(ProducerOptions::new(""));
    options.client.client_id = "perf-producer-client".to_owned();
    let mut all = properties(
        arguments,
        &["producer.config", "command-config"],
        &["producer-props", "command-property"],
    )?;
    all.extend(
        arguments.get("bootstrap-server").map(|servers| ("bootstrap.servers".to_owned(), servers.to_owned())),
    );
    apply(&all, console, |name, value| options.set(name, value))?;
    Ok(options)
}

/// The statistics that the delivery callbacks collect.
struct Statistics {
    total: Latencies,
    steady: Option<Latencies>,
    steady_since: Option<Instant>,
    window: Latencies,
    window_since: Instant,
    warmup: u64,
    interval: Duration,
    /// The reports of finished windows that are not printed yet.
    lines: Vec<String>,
    failures: Vec<String>,
}

impl Statistics {
    fn record(&mut self, sent: Instant, bytes: usize) {
        let now = Instant::now();
        let ms = u32::try_from((now - sent).as_millis()).unwrap_or(u32::MAX);
        if self.total.count() >= self.warmup && self.warmup > 0 {
            self.steady_since.get_or_insert(sent);
            if let Some(steady) = &mut self.steady {
                steady.record(ms, bytes);
            }
        }

        self.total.record(ms, bytes);
        self.window.record(ms, bytes);

        let elapsed = now - self.window_since;
        if elapsed >= self.interval {
            self.lines.push(self.window.window_line(elapsed.as_millis() as u64));
            self.window.clear();
            self.window_since = now;
        }
    }
}

async fn measure(options: Secured<ProducerOptions>, work: Work, console: &mut Console) -> Result<()> {
    let mut producer = Sender::new(options, &work).await?;
    let start = Instant::now();
    let statistics = Arc::new(Mutex::new(Statistics {
        total: Latencies::new(work.records),
        steady: (work.warmup > 0).then(|| Latencies::new(work.records - work.warmup)),
        steady_since: None,
        window: Latencies::new(work.records),
        window_since: start,
        warmup: work.warmup,
        interval: work.interval,
        lines: Vec::new(),
        failures: Vec::new(),
    }));

    let bar = progress::bar(work.records, "records");
    send_all(&mut producer, &work, start, &statistics, &bar, console).await?;
    producer.flush().await?;
    let elapsed = start.elapsed();

    bar.finish_and_clear();
    print_lines(&statistics, &bar, console);
    print_totals(&statistics, elapsed, console);
    match producer {
        Sender::Plain(producer) => Ok(producer.close().await?),
        Sender::Transactional { producer, .. } => producer.close().await.or_else(transaction_failed),
    }
}

enum Sender {
    Plain(Producer),
    Transactional { producer: Box<TransactionalProducer>, duration: Duration, began: Instant },
}

impl Sender {
    async fn new(options: Secured<ProducerOptions>, work: &Work) -> Result<Self> {
        let Some(id) = &work.transactional_id else { return Ok(Self::Plain(options.build().await?)) };
        let producer = Box::new(options.transactional(id).await.or_else(transaction_failed)?);
        Ok(Self::Transactional { producer, duration: work.transaction_duration, began: Instant::now() })
    }

    async fn send_then(
        &mut self,
        record: Record,
        delivered: impl FnOnce(client::error::Result<RecordMetadata>) + Send + 'static,
    ) -> Result<()> {
        let (producer, duration, began) = match self {
            Self::Plain(producer) => return Ok(producer.send_then(record, delivered).await?),
            Self::Transactional { producer, duration, began } => (producer, *duration, began),
        };

        if producer.current().is_none() {
            producer.begin().await.or_else(transaction_failed)?;
            *began = Instant::now();
        }
        producer
            .current()
            .expect("it has begun")
            .send_then(record, delivered)
            .await
            .or_else(transaction_failed)?;
        if began.elapsed() >= duration { self.flush().await } else { Ok(()) }
    }

    /// Waits for all acknowledgements, and commits.
    async fn flush(&mut self) -> Result<()> {
        match self {
            Self::Plain(producer) => producer.flush().await,
            Self::Transactional { producer, .. } => {
                if let Some(mut transaction) = producer.current() {
                    transaction.commit().await.or_else(transaction_failed)?;
                }
            }
        }
        Ok(())
    }
}

fn transaction_failed<T>(error: TransactionError) -> Result<T> {
    failed(error.to_string())
}

fn print_totals(statistics: &Mutex<Statistics>, elapsed: Duration, console: &mut Console) {
    let statistics = statistics.lock();
    console.line(format_args!("{}", statistics.total.total_line(elapsed.as_millis() as u64, "records")));
    if let (Some(steady), Some(since)) = (&statistics.steady, statistics.steady_since) {
        let line = steady.total_line(since.elapsed().as_millis() as u64, "steady state records");
        console.line(format_args!("{line}"));
    }
}

/// Sends all records at the wanted throughput, which is counted from `start`. Each delivery is added to `statistics`
/// when it completes.
async fn send_all(
    producer: &mut Sender,
    work: &Work,
    start: Instant,
    statistics: &Arc<Mutex<Statistics>>,
    bar: &ProgressBar,
    console: &mut Console,
) -> Result<()> {
    let topic: Arc<str> = work.topic.as_str().into();
    let mut random = work.seed;
    for number in 0..work.records {
        let payload = work.payloads.get(number, &mut random);
        let size = payload.len();
        let record = Record::new(topic.clone()).value(payload);
        let record = match work.keys {
            Keys::None => record,
            Keys::Range(count) => record.key((number % count).to_string()),
            Keys::Random(count) => record.key((next_random(&mut random) % count).to_string()),
        };

        let (statistics, sent) = (statistics.clone(), Instant::now());
        let on_delivery = {
            let statistics = statistics.clone();
            move |delivered: client::error::Result<_>| {
                let mut statistics = statistics.lock();
                match delivered {
                    Ok(_) => statistics.record(sent, size),
                    Err(error) => statistics.failures.push(error.to_string()),
                }
            }
        };
        producer.send_then(record, on_delivery).await?;

        if number % 1024 == 0 {
            print_lines(&statistics, bar, console);
            bar.set_position(number);
        }
        throttle(work.throughput, number + 1, start).await;
    }
    Ok(())
}

/// Waits when more was sent than the throughput allows.
async fn throttle(throughput: f64, sent: u64, start: Instant) {
    if throughput <= 0.0 {
        return;
    }
    let due = Duration::from_secs_f64(sent as f64 / throughput);
    let ahead = due.saturating_sub(start.elapsed());
    // Sleeps below the timer's resolution would only add context switches.
    if ahead > Duration::from_millis(2) {
        tokio::time::sleep(ahead).await;
    }
}

fn print_lines(statistics: &Mutex<Statistics>, bar: &ProgressBar, console: &mut Console) {
    let (lines, failures) = {
        let mut statistics = statistics.lock();
        (std::mem::take(&mut statistics.lines), std::mem::take(&mut statistics.failures))
    };
    if lines.is_empty() && failures.is_empty() {
        return;
    }
    bar.suspend(|| {
        lines.iter().for_each(|line| console.line(format_args!("{line}")));
        failures.iter().for_each(|line| console.error(format_args!("{line}")));
        console.flush();
    });
}
