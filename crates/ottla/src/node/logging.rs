//! Structured logging to standard error. `OTTLA_LOG` sets the filter (default `info`). The broker's logger
//! levels replace that filter once one of them is set at run time.
//!
//! Invariant: an event is one line, whatever text its fields contain.

use std::collections::BTreeMap;
use std::fmt;
use std::io::IsTerminal;
use std::sync::OnceLock;

use base::sync::Mutex;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, reload};

const FORMAT: &str = "OTTLA_LOG_FORMAT";

/// Replaces the active log filter.
type Reload = Box<dyn Fn(EnvFilter) + Send + Sync>;

static RELOAD: OnceLock<Reload> = OnceLock::new();
/// The filter that has replaced the initial one.
static FILTER: Mutex<Option<String>> = Mutex::new(None);

/// Installs the tracing subscriber, once per process.
pub fn start() {
    let filter = EnvFilter::try_from_env("OTTLA_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_target(false);
    let format = std::env::var(FORMAT).unwrap_or_default().to_lowercase();
    let lines = if format == "json" {
        lines.event_format(JsonLine).boxed()
    } else {
        lines.fmt_fields(EscapedFields).with_ansi(std::io::stderr().is_terminal()).boxed()
    };

    // A second node in the same process uses the subscriber of the first.
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        // Reloading fails only if the subscriber has been dropped.
        let _ = RELOAD.set(Box::new(move |filter| drop(handle.reload(filter))));
    }
    if !["", "text", "json"].contains(&&*format) {
        tracing::warn!("{FORMAT}={format} has no effect; use text or json");
    }
}

/// The default format of fields, with line breaks and other control characters escaped.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

struct Escaping<W>(W);

impl<W: fmt::Write> fmt::Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|c| match c.is_control() || ['\u{2028}', '\u{2029}'].contains(&c) {
            true => write!(self.0, "{}", c.escape_default()),
            false => self.0.write_char(c),
        })
    }
}

/// One JSON object per event: `time`, `level`, `logger`, `message` and the event's own fields.
struct JsonLine;

impl<S: Subscriber + for<'a> LookupSpan<'a>, N: for<'a> FormatFields<'a> + 'static> FormatEvent<S, N>
    for JsonLine
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let about = event.metadata();
        let time = format!("{:.3}", jiff::Timestamp::now());
        let mut line =
            serde_json::json!({"time": time, "level": about.level().as_str(), "logger": about.target()});
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let text = format!("{value:?}");
            // Strings arrive quoted, and numbers as their digits.
            line[field.name()] =
                serde_json::from_str(&text).ok().filter(|_| field.name() != "message").unwrap_or(text.into());
        });
        writeln!(writer, "{line}")
    }
}

/// Applies the logger levels; `root` is the default for loggers without a level.
pub fn follow(levels: &BTreeMap<&'static str, &'static str>) {
    set_filter(directives(levels));
}

/// Replaces the filter, which has the syntax of `OTTLA_LOG`.
pub fn set_filter(filter: String) {
    if let Some(reload) = RELOAD.get() {
        reload(EnvFilter::new(&filter));
        *FILTER.lock() = Some(filter);
    }
}

/// Returns the argument of the last call of [`set_filter`].
pub fn filter() -> Option<String> {
    FILTER.lock().clone()
}

/// Whether this process logs.
pub fn is_started() -> bool {
    RELOAD.get().is_some()
}

fn directives(levels: &BTreeMap<&'static str, &'static str>) -> String {
    let level = |level: &str| if level == "FATAL" { "error".to_owned() } else { level.to_lowercase() };
    let directive = |(logger, own): (&&str, &&str)| match *logger {
        broker::loggers::ROOT => level(own),
        logger => format!("{logger}={}", level(own)),
    };
    levels.iter().map(directive).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_become_directives() {
        let levels = BTreeMap::from([("root", "WARN"), ("storage", "DEBUG"), ("net", "FATAL")]);
        assert_eq!(directives(&levels), "net=error,warn,storage=debug");
    }
}
