//! What the consumer and share consumer performance tests have in common.

use std::time::Duration;

use client::ConsumerRecord;

use crate::configuration::properties;
use crate::console::Console;
use crate::failure::{Result, usage};
use crate::flags::{Arguments, Flag, deprecated, switch, value};
use crate::time;

pub(super) const NUM_RECORDS: Flag = value("num-records", "Long: records", "Number of records to consume.");
pub(super) const MESSAGES: Flag =
    deprecated(value("messages", "Long: records", "Number of records to consume."), "num-records");
pub(super) const SOCKET_BUFFER_SIZE: Flag = value(
    "socket-buffer-size",
    "Integer: bytes",
    "Accepted for compatibility; the operating system's default is used.",
);
pub(super) const REPORTING_INTERVAL: Flag =
    value("reporting-interval", "Integer: ms", "How often --show-detailed-stats prints. (default: 5000)");
pub(super) const SHOW_DETAILED_STATS: Flag = switch("show-detailed-stats", "Print a line per interval.");
pub(super) const HIDE_HEADER: Flag = switch("hide-header", "Do not print the column headers.");
pub(super) const TIMEOUT: Flag =
    value("timeout", "Long: ms", "Exit if no record arrives for this long. (default: 10000)");
pub(super) const DATE_FORMAT: Flag =
    value("date-format", "String: format", "The timestamp format. (default: yyyy-MM-dd HH:mm:ss:SSS)");
pub(super) const PRINT_METRICS: Flag =
    switch("print-metrics", "Accepted for compatibility; this client keeps no metrics.");
pub(super) const CONSUMER_CONFIG: Flag =
    deprecated(value("consumer.config", "String: file", "A properties file."), "command-config");

/// How long a test runs and what it prints.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) records: u64,
    pub(super) timeout: Duration,
    /// The reporting interval, with `--show-detailed-stats`.
    pub(super) interval: Option<Duration>,
    pub(super) header: bool,
    date_format: String,
}

impl Settings {
    pub(super) fn of(arguments: &Arguments) -> Result<Self> {
        if arguments.has("num-records") == arguments.has("messages") {
            return usage("Exactly one of the following arguments is required: [messages], [num-records]");
        }
        arguments.exclude("consumer.config", &["command-config"])?;
        let records = arguments.parsed("num-records")?.or(arguments.parsed("messages")?).unwrap_or(0);
        let interval: u64 = arguments.parsed("reporting-interval")?.unwrap_or(5000);
        if interval == 0 {
            return usage("Reporting interval must be greater than 0.");
        }
        Ok(Self {
            records,
            timeout: Duration::from_millis(arguments.parsed("timeout")?.unwrap_or(10_000)),
            interval: arguments.has("show-detailed-stats").then(|| Duration::from_millis(interval)),
            header: !arguments.has("hide-header"),
            date_format: arguments.get("date-format").unwrap_or("yyyy-MM-dd HH:mm:ss:SSS").to_owned(),
        })
    }

    pub(super) fn date(&self, ms: i64) -> String {
        time::format(ms, &self.date_format)
    }

    pub(super) fn warn_of_timeout(&self, console: &mut Console) {
        console.line(format_args!(
            "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the \
             --timeout option to increase the timeout.",
            self.timeout.as_millis()
        ));
    }
}

/// Returns the client configs. The flag `--fetch-size` sets the config whose name is in `fetch_size`.
pub(super) fn configs(
    arguments: &Arguments,
    group: String,
    fetch_size: &str,
) -> Result<Vec<(String, String)>> {
    let mut all = properties(arguments, &["consumer.config", "command-config"], &["command-property"])?;
    all.push(("group.id".to_owned(), group));
    for (flag, name) in [("bootstrap-server", "bootstrap.servers"), ("fetch-size", fetch_size)] {
        all.extend(arguments.get(flag).map(|value| (name.to_owned(), value.to_owned())));
    }
    Ok(all)
}

/// The records and bytes that were consumed up to some moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Read {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

impl Read {
    pub(super) fn add(&mut self, record: &ConsumerRecord) {
        let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, |bytes| bytes.len() as u64);
        self.bytes += length(&record.key) + length(&record.value);
        self.records += 1;
    }

    pub(super) fn since(self, earlier: Self) -> Self {
        Self { records: self.records - earlier.records, bytes: self.bytes - earlier.bytes }
    }

    pub(super) fn megabytes(self) -> f64 {
        self.bytes as f64 / (1024.0 * 1024.0)
    }
}

/// An amount per second.
pub(super) fn rate(amount: f64, ms: f64) -> f64 {
    if ms > 0.0 { amount / (ms / 1000.0) } else { 0.0 }
}
