//! `kafka-share-consumer-perf-test`: measures how fast the members of a share group consume and accept records.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::{Secured, ShareConsumer, ShareConsumerOptions};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::Tool;
use super::console_consumer_common::{COMMAND_PROPERTY, TOPIC};
use super::perf_test_common::{self as common, Read, Settings, rate};
use crate::bootstrap_check::reach;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, apply, block_on};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::{Arguments, Flags, required, switch, value};
use crate::time::now_ms;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-share-consumer-perf-test",
    about: "Measures share consumer throughput.",
    flags: Flags::of(&[
        BOOTSTRAP,
        required(TOPIC),
        common::NUM_RECORDS,
        common::MESSAGES,
        value("group", "String: group", "The share group id. (default: perf-share-consumer)"),
        value("threads", "Integer: count", "The number of share consumers. (default: 1)"),
        value("fetch-size", "Integer: bytes", "Maximum bytes in a fetch response. (default: 1048576)"),
        switch("show-consumer-stats", "Also print the totals of each share consumer."),
        common::SOCKET_BUFFER_SIZE,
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

/// How soon a consumer without records notices that the others have finished.
const POLL: Duration = Duration::from_millis(100);

/// Creates a share consumer for each of `--threads`, and measures them together.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let settings = Settings::of(arguments)?;
    let count: usize = arguments.parsed("threads")?.unwrap_or(1);
    if count == 0 {
        return usage("The number of threads must be greater than 0.");
    }

    let mut options =
        Secured::from(ShareConsumerOptions::new("", "").client_id("perf-share-consumer-client"));
    (options.fetch_max_bytes, options.check_crcs) = (1024 * 1024, false);
    let group = arguments.get("group").unwrap_or("perf-share-consumer").to_owned();

    // The last argument of `configs` names the config that `--fetch-size` sets.
    apply(&common::configs(arguments, group, "fetch.max.bytes")?, console, |name, value| {
        options.set(name, value)
    })?;
    // The test measures accepted records, and acknowledges none by hand.
    options.acknowledgement_mode = Default::default();

    block_on(async {
        // `reach` fails within seconds if all bootstrap servers refuse connections, where the client would keep
        // retrying.
        reach(&mut options.client, console).await?;
        if settings.header {
            console.line(format_args!("start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms"));
        }

        let mut consumers = Vec::new();
        for number in 1..=count {
            let mut options = options.clone();
            if count > 1 {
                options.client.client_id += &format!("-{number}");
            }
            consumers.push(options.build().await?);
        }
        measure(consumers, &settings, arguments, console).await
    })
}

/// Runs each consumer in a task of its own, and prints their progress and then the totals.
async fn measure(
    consumers: Vec<ShareConsumer>,
    settings: &Settings,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let (start_ms, consumed) = (now_ms(), Arc::new(AtomicU64::new(0)));
    let (progress, mut lines) = unbounded_channel();
    let mut tasks = Vec::new();
    for (number, mut consumer) in (1..).zip(consumers) {
        consumer.subscribe(arguments.get("topic"))?;
        tasks.push(tokio::spawn(consume(
            consumer,
            number,
            settings.clone(),
            consumed.clone(),
            progress.clone(),
        )));
    }

    // The channel closes when the last consumer has finished and dropped its sender.
    drop(progress);
    while let Some(line) = lines.recv().await {
        console.line(format_args!("{line}"));
        console.flush();
    }

    let (window, mut total, mut closing) = ((start_ms, now_ms()), Read::default(), Vec::new());
    for (number, task) in (1..).zip(tasks) {
        let (consumer, read) = task.await.map_err(|error| Failure::Error(error.to_string()))??;
        if arguments.has("show-consumer-stats") {
            let (id, totals) =
                (&consumer.cluster().options().client_id, columns(settings, window, read, read));
            console.line(format_args!(
                "Share consumer {number} having client id {id} consumption metrics- {totals}"
            ));
        }
        total = Read { records: total.records + read.records, bytes: total.bytes + read.bytes };
        closing.push(tokio::spawn(consumer.close()));
    }
    if total.records < settings.records {
        settings.warn_of_timeout(console);
    }
    console.line(format_args!("{}", columns(settings, window, total, total)));
    for closed in closing {
        // A failure to leave the group does not change the result.
        let _ = closed.await;
    }
    Ok(())
}

/// Polls until all consumers together have enough records, or this one has had none for the timeout.
async fn consume(
    mut consumer: ShareConsumer,
    number: usize,
    settings: Settings,
    consumed: Arc<AtomicU64>,
    progress: UnboundedSender<String>,
) -> client::error::Result<(ShareConsumer, Read)> {
    let (mut total, mut reported, mut reported_ms) = (Read::default(), Read::default(), now_ms());
    let mut last_record = Instant::now();
    while consumed.load(Ordering::Relaxed) < settings.records && last_record.elapsed() <= settings.timeout {
        let records = consumer.poll(POLL).await?;
        if records.is_empty() {
            continue;
        }
        last_record = Instant::now();
        records.iter().for_each(|record| total.add(record));
        consumed.fetch_add(records.len() as u64, Ordering::Relaxed);
        let now = now_ms();
        if settings.interval.is_some_and(|interval| now - reported_ms >= interval.as_millis() as i64) {
            let line = columns(&settings, (reported_ms, now), total, total.since(reported));
            let _ = progress.send(format!("{line} for share consumer {number}"));
            (reported, reported_ms) = (total, now);
        }
    }
    consumer.commit().await;
    Ok((consumer, total))
}

/// The totals, and the rates of `new` within a window of epoch milliseconds.
fn columns(settings: &Settings, (start, end): (i64, i64), total: Read, new: Read) -> String {
    let ms = end - start;
    let rates = [new.megabytes(), new.records as f64].map(|amount| rate(amount, ms as f64));
    let (start, end) = (settings.date(start), settings.date(end));
    format!(
        "{start}, {end}, {:.4}, {:.4}, {:.4}, {}, {ms}",
        total.megabytes(),
        rates[0],
        rates[1],
        total.records
    )
}
