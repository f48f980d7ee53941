//! `ottla top`.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use console::Term;
use operations::activity::{self, Activity};
use operations::{Error, Result, Session};
use serde_json::{Value as Json, json};
use terminal::progress::format_bytes;

use crate::output::{self, Output, printable};

const INTERVAL: Duration = Duration::from_secs(2);
const ROWS_DEFAULT: usize = 20;
/// The lines of a frame that are not rows: the title, an empty line, the headings, and the line of the cursor.
const FRAME_LINES: usize = 4;
/// In a terminal, a name gets at most the width divided by this number, so that the numeric columns stay visible.
const NAME_WIDTH_DIVISOR: usize = 4;
const NAMES: [&str; 4] = ["user", "client_id", "address", "topic"];
const CLIENT_COLUMNS: &str =
    "user client_id address bytes_in bytes_out requests errors throttle_ms connections producer_ids library";
const ADDRESS_COLUMNS: &str =
    "user address bytes_in bytes_out requests errors throttle_ms connections producer_ids";
const TOPIC_COLUMNS: &str = "topic bytes_in bytes_out records_in requests errors";

#[derive(Args)]
pub(crate) struct Command {
    /// The column by which the rows are sorted
    #[arg(short, long, value_name = "COLUMN", default_value = "bytes-in")]
    sort: Column,
    /// Show topics instead of clients
    #[arg(long)]
    topics: bool,
    /// Show one row for each user and address, whatever its client ids
    #[arg(long, conflicts_with = "topics")]
    addresses: bool,
    /// Show at most this many rows; by default 20, or as many as fit the terminal
    #[arg(short = 'n', long, value_name = "ROWS")]
    limit: Option<usize>,
    /// Print the table once, also in a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Column {
    #[value(alias = "in")]
    BytesIn,
    #[value(alias = "out")]
    BytesOut,
    Requests,
    Errors,
    #[value(aliases = ["throttling", "throttle"])]
    ThrottleMs,
    Connections,
    ProducerIds,
    RecordsIn,
}

impl Column {
    fn name(self) -> String {
        self.to_possible_value().expect("no column is skipped").get_name().to_owned()
    }

    fn field(self) -> String {
        self.name().replace('-', "_")
    }
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    if command.columns().split(' ').all(|field| field != command.sort.field()) {
        return Err(Error::invalid(format!(
            "The table of {} has no column {}.",
            command.noun(),
            command.sort.name()
        )));
    }

    let activity = activity::measure(session).await?;
    if output.is_json() || command.once || !std::io::stdout().is_terminal() {
        let rows = command.rows(&activity, ROWS_DEFAULT);
        let text = format!("{}{}", table(&rows, command.columns(), usize::MAX), unmeasured(&activity));
        return output.print(json!({command.noun(): rows, "not_measured": activity.not_measured}), |_| text);
    }

    let mut measured = Ok(activity);
    loop {
        output::write(command.frame(&measured).as_bytes())?;
        tokio::time::sleep(INTERVAL).await;
        measured = activity::measure(session).await;
    }
}

impl Command {
    fn noun(&self) -> &'static str {
        match (self.topics, self.addresses) {
            (true, _) => "topics",
            (_, true) => "addresses",
            _ => "clients",
        }
    }

    fn columns(&self) -> &'static str {
        match (self.topics, self.addresses) {
            (true, _) => TOPIC_COLUMNS,
            (_, true) => ADDRESS_COLUMNS,
            _ => CLIENT_COLUMNS,
        }
    }

    /// Returns the table for a terminal: the sorted column follows the names, and the last columns are left out until it fits.
    fn fitted_table(&self, rows: &[Json], width: usize) -> String {
        let sorted = self.sort.field();
        let mut columns = Vec::from_iter(self.columns().split(' '));
        columns.sort_by_key(|field| (!NAMES.contains(field), *field != sorted));
        loop {
            let text = table(rows, &columns.join(" "), width / NAME_WIDTH_DIVISOR);
            let fits = text.lines().all(|line| console::measure_text_width(line) <= width);
            if fits || columns.pop_if(|last| *last != sorted).is_none() {
                return text;
            }
        }
    }

    fn rows(&self, activity: &Activity, default_limit: usize) -> Vec<Json> {
        let mut rows = match self.topics {
            true => Vec::from_iter(activity.topics.iter().map(|row| json!(row))),
            false if self.addresses => Vec::from_iter(activity.addresses.iter().map(|row| json!(row))),
            false => Vec::from_iter(activity.clients.iter().map(|row| json!(row))),
        };
        let field = self.sort.field();
        let value = |row: &Json| row[&field].as_f64().unwrap_or_default();
        rows.sort_by(|left, right| value(right).total_cmp(&value(left)));
        rows.truncate(self.limit.unwrap_or(default_limit));
        rows
    }

    /// Returns the text that redraws the terminal.
    fn frame(&self, measured: &Result<Activity>) -> String {
        let (height, width) = Term::stdout().size();
        let body = match measured {
            Ok(activity) => {
                let room = usize::from(height).saturating_sub(FRAME_LINES + activity.not_measured.len());
                format!(
                    "{}{}",
                    self.fitted_table(&self.rows(activity, room), width.into()),
                    unmeasured(activity)
                )
            }
            Err(error) => printable(&error.message, false).into_owned(),
        };

        let title =
            format!("The busiest {} by {}, per second. Ctrl-C ends this.\n", self.noun(), self.sort.name());
        let lines = format!("{title}\n{body}");
        let lines =
            lines.lines().map(|line| format!("{}\x1b[K\n", console::truncate_str(line, width.into(), "")));
        format!("\x1b[H{}\x1b[J", String::from_iter(lines))
    }
}

fn table(rows: &[Json], columns: &str, name_width: usize) -> String {
    let shown = |row: &Json| {
        Json::from_iter(columns.split(' ').map(|field| (field, cell(field, &row[field], name_width))))
    };
    output::table(&Vec::from_iter(rows.iter().map(shown)), columns)
}

fn cell(field: &str, value: &Json, name_width: usize) -> String {
    match (value.as_str(), value.as_f64().unwrap_or_default()) {
        (Some(""), _) => "-".to_owned(),
        (Some(name), _) => console::truncate_str(&printable(name, false), name_width, "…").into_owned(),
        (None, bytes) if field.starts_with("bytes") => format_bytes(bytes as u64),
        (None, rate) if rate < 10.0 && rate.fract() != 0.0 => format!("{rate:.1}"),
        (None, rate) => format!("{rate:.0}"),
    }
}

fn unmeasured(activity: &Activity) -> String {
    let sentences =
        activity.not_measured.iter().map(|missing| format!("broker {}: {}", missing.broker, missing.reason));
    output::lines("not measured: ", &Vec::from_iter(sentences))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_shows_the_sorted_column() {
        let command =
            Command { sort: Column::ProducerIds, topics: false, addresses: false, limit: None, once: false };
        let row = json!({"user": "ANONYMOUS", "client_id": "x".repeat(50), "address": "10.0.0.1", "producer_ids": 153.0, "bytes_in": 2048});
        let expected = "\
USER       CLIENT-ID             ADDRESS   PRODUCER-IDS  BYTES-IN  BYTES-OUT
ANONYMOUS  xxxxxxxxxxxxxxxxxxx…  10.0.0.1  153           2.00 KiB  0 B
";
        assert_eq!(command.fitted_table(&[row], 80), expected);
    }
}
