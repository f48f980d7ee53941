//! `kafka-consumer-perf-test`: how fast records are read.
//!
//! The time without partitions, while the group shares them out, is counted as `rebalance.time.ms`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, GroupProtocol, RebalanceListener, Secured, Told,
    TopicPartition,
};

use super::Tool;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, properties, random_group};
use crate::console::Console;
use crate::failure::{Result, usage};
use crate::flags::{Arguments, Flags, deprecated, switch, value};
use crate::reach::reach;
use crate::{progress, time};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-consumer-perf-test",
    about: "Measures consumer throughput.",
    flags: Flags::of(&[
        BOOTSTRAP,
        value("topic", "String: topic", "The topic to read."),
        value("include", "String: regex", "Read all topics whose whole name matches."),
        value("num-records", "Long: records", "Number of records to consume."),
        deprecated(value("messages", "Long: records", "Number of records to consume."), "num-records"),
        value("group", "String: group", "The consumer group id; random by default."),
        value(
            "fetch-size",
            "Integer: bytes",
            "Maximum bytes per partition in a fetch response. (default: 1048576)",
        ),
        value(
            "socket-buffer-size",
            "Integer: bytes",
            "Accepted for compatibility; the operating system's default is used.",
        ),
        switch("from-latest", "Start at the latest offset instead of the earliest."),
        value("reporting-interval", "Integer: ms", "How often --show-detailed-stats prints. (default: 5000)"),
        switch("show-detailed-stats", "Print a line per interval instead of one at the end."),
        switch("hide-header", "Do not print the column headers."),
        value("timeout", "Long: ms", "Exit if no record arrives for this long. (default: 10000)"),
        value("date-format", "String: format", "The timestamp format. (default: yyyy-MM-dd HH:mm:ss:SSS)"),
        switch("print-metrics", "Accepted for compatibility; this client keeps no metrics."),
        COMMAND_CONFIG,
        value("command-property", "String: name=value", "A consumer config; overrides --command-config."),
        deprecated(value("consumer.config", "String: file", "A properties file."), "command-config"),
    ]),
    run,
};

const MB: f64 = 1024.0 * 1024.0;

struct Work {
    topic: Option<String>,
    include: Option<String>,
    records: u64,
    timeout: Duration,
    interval: Option<Duration>,
    header: bool,
    date_format: String,
}

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let work = work(arguments)?;
    let mut options = options(arguments, console)?;
    block_on(async {
        reach(&mut options.client, console).await?;
        measure(options, work, console).await
    })
}

fn work(arguments: &Arguments) -> Result<Work> {
    if arguments.has("topic") == arguments.has("include") {
        return usage("Exactly one of the following arguments is required: [topic], [include]");
    }
    if arguments.has("num-records") == arguments.has("messages") {
        return usage("Exactly one of the following arguments is required: [messages], [num-records]");
    }
    arguments.exclude("consumer.config", &["command-config"])?;
    let records = arguments.parsed("num-records")?.or(arguments.parsed("messages")?).unwrap_or(0);
    let interval: u64 = arguments.parsed("reporting-interval")?.unwrap_or(5000);
    if interval == 0 {
        return usage("Reporting interval must be greater than 0.");
    }
    let timeout: u64 = arguments.parsed("timeout")?.unwrap_or(10_000);
    Ok(Work {
        topic: arguments.get("topic").map(str::to_owned),
        include: arguments.get("include").map(str::to_owned),
        records,
        timeout: Duration::from_millis(timeout),
        interval: arguments.has("show-detailed-stats").then(|| Duration::from_millis(interval)),
        header: !arguments.has("hide-header"),
        date_format: arguments.get("date-format").unwrap_or("yyyy-MM-dd HH:mm:ss:SSS").to_owned(),
    })
}

fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ConsumerOptions>> {
    let mut options = Secured::from(ConsumerOptions::new("").auto_offset_reset(AutoOffsetReset::Earliest));
    options.client.client_id = "perf-consumer-client".to_owned();
    let mut all = properties(arguments, &["consumer.config", "command-config"], &["command-property"])?;
    options.group.protocol = GroupProtocol::Classic;
    let group = arguments.get("group").map_or_else(|| random_group("perf-consumer"), str::to_owned);
    all.push(("group.id".to_owned(), group));
    for (flag, name) in
        [("bootstrap-server", "bootstrap.servers"), ("fetch-size", "max.partition.fetch.bytes")]
    {
        all.extend(arguments.get(flag).map(|value| (name.to_owned(), value.to_owned())));
    }
    apply(&all, console, |name, value| options.set(name, value))?;
    if arguments.has("from-latest") {
        options.auto_offset_reset = AutoOffsetReset::Latest;
    }
    Ok(options)
}

/// What was read up to a moment.
#[derive(Clone, Copy, Default)]
struct Read {
    records: u64,
    bytes: u64,
}

/// How long there were no partitions to read.
#[derive(Debug)]
struct Joining {
    partitions: BTreeSet<TopicPartition>,
    since: Instant,
    /// Altogether, and in the window at hand.
    total: Duration,
    window: Duration,
}

#[derive(Clone, Debug)]
struct Listener(Arc<Mutex<Joining>>);

impl Listener {
    fn with<T>(&self, then: impl FnOnce(&mut Joining) -> T) -> T {
        then(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl RebalanceListener for Listener {
    fn revoked<'a>(&'a mut self, _: &'a mut Consumer, partitions: &'a [TopicPartition]) -> Told<'a> {
        self.with(|joining| {
            joining.partitions.retain(|partition| !partitions.contains(partition));
            if joining.partitions.is_empty() {
                joining.since = Instant::now();
            }
        });
        Box::pin(async { Ok(()) })
    }

    fn assigned<'a>(&'a mut self, _: &'a mut Consumer, partitions: &'a [TopicPartition]) -> Told<'a> {
        self.with(|joining| {
            if joining.partitions.is_empty() {
                let elapsed = joining.since.elapsed();
                joining.total += elapsed;
                joining.window += elapsed;
            }
            joining.partitions.extend(partitions.iter().cloned());
        });
        Box::pin(async { Ok(()) })
    }
}

async fn measure(options: Secured<ConsumerOptions>, work: Work, console: &mut Console) -> Result<()> {
    if work.header {
        let first = if work.interval.is_some() { "time, threadId" } else { "start.time, end.time" };
        console.line(format_args!(
            "{first}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, \
             fetch.MB.sec, fetch.nMsg.sec"
        ));
    }
    let mut consumer = options.build().await?;
    let (start, start_ms) = (Instant::now(), time::now_ms());
    let (partitions, total, window) = (BTreeSet::new(), Duration::ZERO, Duration::ZERO);
    let joining = Listener(Arc::new(Mutex::new(Joining { partitions, since: start, total, window })));
    consumer.on_rebalance(joining.clone())?;
    match (&work.topic, &work.include) {
        (Some(topic), _) => consumer.subscribe([topic.as_str()])?,
        (None, pattern) => consumer.subscribe_pattern(pattern.as_deref().unwrap_or_default())?,
    }
    let read = read(&mut consumer, &work, (start, &joining), console).await?;
    if work.interval.is_none() {
        let elapsed = start.elapsed();
        let joined = joining.with(|joining| joining.total);
        let dates = [start_ms, time::now_ms()].map(|ms| time::format(ms, &work.date_format));
        console.line(format_args!("{}, {}", dates.join(", "), columns(read, read, elapsed, joined)));
    }
    // What is wrong with the group now is no news to anybody.
    let _ = consumer.close().await;
    Ok(())
}

async fn read(
    consumer: &mut Consumer,
    work: &Work,
    (start, joining): (Instant, &Listener),
    console: &mut Console,
) -> Result<Read> {
    let bar = progress::bar(work.records, "records");
    let mut total = Read::default();
    let mut window = Read::default();
    let mut window_start = start;
    let mut waited_since = Instant::now();
    while total.records < work.records {
        let wait = work.interval.unwrap_or(work.timeout).min(work.timeout);
        let records = consumer.poll(wait).await?;
        if records.is_empty() && waited_since.elapsed() >= work.timeout {
            console.line(format_args!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use \
                 the --timeout option to increase the timeout.",
                work.timeout.as_millis()
            ));
            break;
        }
        if !records.is_empty() {
            waited_since = Instant::now();
        }
        for record in &records {
            let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, |bytes| bytes.len() as u64);
            total.bytes += length(&record.key) + length(&record.value);
        }
        total.records += records.len() as u64;
        bar.set_position(total.records);
        if let Some(interval) = work.interval.filter(|interval| window_start.elapsed() >= *interval) {
            let new = Read { records: total.records - window.records, bytes: total.bytes - window.bytes };
            let joined = joining.with(|joining| std::mem::take(&mut joining.window));
            let line = columns(total, new, window_start.elapsed().max(interval), joined);
            bar.suspend(|| {
                console.line(format_args!("{}, 0, {line}", time::format(time::now_ms(), &work.date_format)));
                console.flush();
            });
            (window, window_start) = (total, Instant::now());
        }
    }
    bar.finish_and_clear();
    Ok(total)
}

/// The columns after the times: what was read in all, and the rates of a window.
fn columns(total: Read, new: Read, elapsed: Duration, joined: Duration) -> String {
    let elapsed_ms = elapsed.as_millis() as f64;
    let fetch_ms = (elapsed.as_millis() - joined.as_millis().min(elapsed.as_millis())) as f64;
    let rate = |amount: f64, ms: f64| if ms > 0.0 { amount / (ms / 1000.0) } else { 0.0 };
    let (mb, records) = (new.bytes as f64 / MB, new.records as f64);
    format!(
        "{:.4}, {:.4}, {}, {:.4}, {}, {fetch_ms}, {:.4}, {:.4}",
        total.bytes as f64 / MB,
        rate(mb, elapsed_ms),
        total.records,
        rate(records, elapsed_ms),
        joined.as_millis(),
        rate(mb, fetch_ms),
        rate(records, fetch_ms)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_kafkas() {
        let read = Read { records: 1000, bytes: 1024 * 1024 };
        let line = columns(read, read, Duration::from_millis(2000), Duration::from_millis(1000));
        assert_eq!(line, "1.0000, 0.5000, 1000, 500.0000, 1000, 1000, 1.0000, 1000.0000");
    }
}
