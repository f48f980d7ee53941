//! `kafka-consumer-perf-test`: how fast records are read.
//!
//! Time without an assignment is counted as `rebalance.time.ms`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, GroupProtocol, ListenerFuture, RebalanceListener, Secured,
    TopicPartition,
};

use super::Tool;
use super::console_consumer_common::{COMMAND_PROPERTY, TOPIC};
use super::perf_test_common::{self as common, Read, Settings, rate};
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on, random_group};
use crate::console::Console;
use crate::failure::{Result, usage};
use crate::flags::{Arguments, Flags, switch, value};
use crate::{progress, time};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-consumer-perf-test",
    about: "Measures consumer throughput.",
    flags: Flags::of(&[
        BOOTSTRAP,
        TOPIC,
        value("include", "String: regex", "Read all topics whose whole name matches."),
        common::NUM_RECORDS,
        common::MESSAGES,
        value("group", "String: group", "The consumer group id; random by default."),
        value(
            "fetch-size",
            "Integer: bytes",
            "Maximum bytes per partition in a fetch response. (default: 1048576)",
        ),
        common::SOCKET_BUFFER_SIZE,
        switch("from-latest", "Start at the latest offset instead of the earliest."),
        common::REPORTING_INTERVAL,
        common::SHOW_DETAILED_STATS,
        common::HIDE_HEADER,
        common::TIMEOUT,
        common::DATE_FORMAT,
        common::PRINT_METRICS,
        COMMAND_CONFIG,
        COMMAND_PROPERTY,
        common::CONSUMER_CONFIG,
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    if arguments.has("topic") == arguments.has("include") {
        return usage("Exactly one of the following arguments is required: [topic], [include]");
    }
    let work = Settings::of(arguments)?;
    let mut options = options(arguments, console)?;
    block_on(async {
        reach(&mut options.client, console).await?;
        measure(options, work, arguments, console).await
    })
}

fn options(arguments: &Arguments, console: &mut Console) -> Result<Secured<ConsumerOptions>> {
    let mut options = Secured::from(ConsumerOptions::new("").auto_offset_reset(AutoOffsetReset::Earliest));
    options.client.client_id = "perf-consumer-client".to_owned();
    options.group.protocol = GroupProtocol::Classic;
    let group = arguments.get("group").map_or_else(|| random_group("perf-consumer"), str::to_owned);
    let all = common::configs(arguments, group, "max.partition.fetch.bytes")?;
    apply(&all, console, |name, value| options.set(name, value))?;
    if arguments.has("from-latest") {
        options.auto_offset_reset = AutoOffsetReset::Latest;
    }
    Ok(options)
}

/// The time spent without an assignment.
#[derive(Debug)]
struct RebalanceTime {
    partitions: BTreeSet<TopicPartition>,
    since: Instant,
    /// The time in the whole run.
    total: Duration,
    /// The time in the current reporting window.
    window: Duration,
}

#[derive(Clone, Debug)]
struct Listener(Arc<Mutex<RebalanceTime>>);

impl Listener {
    fn with<T>(&self, then: impl FnOnce(&mut RebalanceTime) -> T) -> T {
        then(&mut self.0.lock())
    }
}

impl RebalanceListener for Listener {
    fn revoked<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        self.with(|rebalance_time| {
            rebalance_time.partitions.retain(|partition| !partitions.contains(partition));
            if rebalance_time.partitions.is_empty() {
                rebalance_time.since = Instant::now();
            }
        });
        Box::pin(async { Ok(()) })
    }

    fn assigned<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        self.with(|rebalance_time| {
            if rebalance_time.partitions.is_empty() {
                let elapsed = rebalance_time.since.elapsed();
                rebalance_time.total += elapsed;
                rebalance_time.window += elapsed;
            }
            rebalance_time.partitions.extend(partitions.iter().cloned());
        });
        Box::pin(async { Ok(()) })
    }
}

/// Subscribes and reads the records. Without a reporting interval, one line of totals is printed at the end.
async fn measure(
    options: Secured<ConsumerOptions>,
    work: Settings,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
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
    let rebalance_time =
        Listener(Arc::new(Mutex::new(RebalanceTime { partitions, since: start, total, window })));
    consumer.on_rebalance(rebalance_time.clone())?;
    match arguments.get("topic") {
        Some(topic) => consumer.subscribe([topic])?,
        None => consumer.subscribe_pattern(arguments.get("include").unwrap_or_default())?,
    }

    let read = read(&mut consumer, &work, (start, &rebalance_time), console).await?;
    if work.interval.is_none() {
        let elapsed = start.elapsed();
        let joined = rebalance_time.with(|rebalance_time| rebalance_time.total);
        let dates = [start_ms, time::now_ms()].map(|ms| work.date(ms));
        console.line(format_args!("{}, {}", dates.join(", "), columns(read, read, elapsed, joined)));
    }
    // A failure to leave the group does not change the result.
    let _ = consumer.close().await;
    Ok(())
}

/// Polls until enough records are read or none arrives within the timeout, and returns the totals. With a reporting
/// interval, a line is printed for each.
async fn read(
    consumer: &mut Consumer,
    work: &Settings,
    (start, rebalance_time): (Instant, &Listener),
    console: &mut Console,
) -> Result<Read> {
    let bar = progress::bar(work.records, "records");
    let mut total = Read::default();
    let mut window = Read::default();
    let mut window_start = start;
    let mut waited_since = Instant::now();

    while total.records < work.records {
        // A poll waits no longer than the reporting interval, so that lines are printed while no records arrive.
        let wait = work.interval.unwrap_or(work.timeout).min(work.timeout);
        let records = consumer.poll(wait).await?;
        if records.is_empty() && waited_since.elapsed() >= work.timeout {
            work.warn_of_timeout(console);
            break;
        }
        if !records.is_empty() {
            waited_since = Instant::now();
        }

        records.iter().for_each(|record| total.add(record));
        bar.set_position(total.records);

        if let Some(interval) = work.interval.filter(|interval| window_start.elapsed() >= *interval) {
            // `window` has the totals at the start of this interval, and `joined` is the interval's time without an
            // assignment. The 0 in the line is the column `threadId`.
            let new = total.since(window);
            let joined = rebalance_time.with(|rebalance_time| std::mem::take(&mut rebalance_time.window));
            let line = columns(total, new, window_start.elapsed().max(interval), joined);
            bar.suspend(|| {
                console.line(format_args!("{}, 0, {line}", work.date(time::now_ms())));
                console.flush();
            });
            (window, window_start) = (total, Instant::now());
        }
    }
    bar.finish_and_clear();
    Ok(total)
}

/// Formats the columns after the times: the totals, and the rates of the window in which `new` was read.
fn columns(total: Read, new: Read, elapsed: Duration, joined: Duration) -> String {
    let elapsed_ms = elapsed.as_millis() as f64;
    let fetch_ms = (elapsed.as_millis() - joined.as_millis().min(elapsed.as_millis())) as f64;
    let (mb, records) = (new.megabytes(), new.records as f64);
    format!(
        "{:.4}, {:.4}, {}, {:.4}, {}, {fetch_ms}, {:.4}, {:.4}",
        total.megabytes(),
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
