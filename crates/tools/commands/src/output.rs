//! Prints results as tables or as JSON, and asks for confirmation.

use std::borrow::Cow;
use std::io::{ErrorKind, IsTerminal, Write};

use clap::{Args, ValueEnum};
use operations::records::RecordSummary;
use operations::{Error, Result};
use serde::Serialize;
use serde_json::{Value as Json, json};

#[derive(Args)]
#[command(next_help_heading = "Output")]
pub(crate) struct Output {
    /// How results are printed
    #[arg(short = 'o', long = "output", value_name = "FORMAT", global = true, default_value = "text")]
    format: Format,
    /// Do not ask before deleting or resetting
    #[arg(short, long, global = true)]
    yes: bool,
}

/// The flag of each command that destroys something or changes many things.
#[derive(Args)]
pub(crate) struct DryRun {
    /// Only show the effect
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl DryRun {
    /// Whether the effect will be shown, in a dry run or in a question. If not, a command must not look the effect up,
    /// which could need further permissions and brokers.
    pub(crate) fn needs_effect(&self, output: &Output) -> bool {
        self.dry_run || !output.is_confirmed()
    }

    /// Prints the effect if this is a dry run, and returns whether it is. `action` is an imperative without a full stop.
    pub(crate) fn shows(
        &self,
        output: &Output,
        effect: &impl Serialize,
        details: &str,
        action: &str,
    ) -> Result<bool> {
        if self.dry_run {
            output.print(effect, |_| {
                format!("{details}Dry run: {}. Nothing was changed.\n", printable(action, false))
            })?;
        }
        Ok(self.dry_run)
    }

    /// Like [`Self::shows`], but asks for confirmation if this is not a dry run. Returns whether the command must stop
    /// without a change.
    pub(crate) fn stops(
        &self,
        output: &Output,
        effect: &impl Serialize,
        details: &str,
        action: &str,
    ) -> Result<bool> {
        if !self.shows(output, effect, details, action)? {
            output.confirm(&format!("{}{details}{action}?", if details.is_empty() { "" } else { "\n" }))?;
        }
        Ok(self.dry_run)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// The exit status that SIGPIPE gives.
pub(crate) const CLOSED_PIPE_STATUS: i32 = 141;

/// The outcome of [`try_write`].
#[derive(PartialEq, Eq)]
pub(crate) enum Written {
    All,
    PipeClosed,
}

/// Writes to standard output. A closed pipe ends the process quietly.
pub(crate) fn write(bytes: &[u8]) -> Result<()> {
    if try_write(bytes)? == Written::PipeClosed {
        std::process::exit(CLOSED_PIPE_STATUS);
    }
    Ok(())
}

/// Writes to standard output, and flushes it.
pub(crate) fn try_write(bytes: &[u8]) -> Result<Written> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(Written::All),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(Written::PipeClosed),
        Err(error) => Err(Error::invalid(format!("cannot write to standard output: {error}"))),
    }
}

/// Whether someone would see a question, and could answer it.
pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Escapes control characters, so that data cannot send commands to a terminal.
pub(crate) fn printable(text: &str, keeps_layout: bool) -> Cow<'_, str> {
    let is_unsafe = |letter: char| letter.is_control() && !(keeps_layout && matches!(letter, '\n' | '\t'));
    if !text.contains(is_unsafe) {
        return text.into();
    }
    text.chars()
        .map(|letter| if is_unsafe(letter) { letter.escape_default().to_string() } else { letter.into() })
        .collect()
}

fn cell(value: &Json) -> String {
    match value {
        Json::Null => "-".to_owned(),
        Json::String(text) => printable(text, false).into_owned(),
        Json::Array(items) if items.is_empty() => "-".to_owned(),
        Json::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn align(lines: Vec<Vec<String>>) -> String {
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..lines.first().map_or(0, Vec::len)).map(width).collect();
    let line = |cells: &Vec<String>| {
        let padded = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| cell.clone() + &" ".repeat(width + 2 - cell.chars().count()));
        padded.collect::<String>().trim_end().to_owned() + "\n"
    };
    lines.iter().map(line).collect()
}

fn heading(field: &str) -> String {
    field.to_uppercase().replace('_', "-")
}

/// Formats an array of objects as a table. `fields` names the columns, separated by spaces.
pub(crate) fn table(rows: &impl Serialize, fields: &str) -> String {
    json_table(&json!(rows), fields)
}

fn json_table(rows: &Json, fields: &str) -> String {
    let rows = rows
        .as_array()
        .into_iter()
        .flatten()
        .map(|row| fields.split(' ').map(|field| cell(&row[field])).collect());
    align([fields.split(' ').map(heading).collect()].into_iter().chain(rows).collect())
}

/// Formats these fields of an object, one on each line.
pub(crate) fn fields(object: &impl Serialize, fields: &str) -> String {
    let object = json!(object);
    align(fields.split(' ').map(|field| vec![heading(field), cell(&object[field])]).collect())
}

/// Formats the first records of a preview.
pub(crate) fn first_records(first: &[RecordSummary]) -> String {
    if first.is_empty() {
        String::new()
    } else {
        table(&first, "topic partition key_format key value_format value")
    }
}

/// Formats a number of records.
pub(crate) fn counted(count: impl std::fmt::Display) -> String {
    format!("{count} record{}", if count.to_string() == "1" { "" } else { "s" })
}

/// Prints a message to standard error.
pub(crate) fn warn(text: impl AsRef<str>) {
    eprintln!("ottla: {}", printable(text.as_ref(), false));
}

/// Formats the offsets `from..to` as an inclusive range.
pub(crate) fn offsets(from: i64, to: i64) -> String {
    if from < to { format!("{from}-{}", to - 1) } else { "-".to_owned() }
}

/// Formats each sentence as a line that begins with `prefix`.
pub(crate) fn lines(prefix: &str, sentences: &[String]) -> String {
    sentences.iter().map(|sentence| format!("{prefix}{}\n", printable(sentence, false))).collect()
}

impl Output {
    pub(crate) fn is_confirmed(&self) -> bool {
        self.yes
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints a result as JSON, or as the text that `text` makes of it.
    pub(crate) fn print<T: Serialize>(&self, result: T, text: impl FnOnce(&T) -> String) -> Result<()> {
        write(if self.is_json() { format!("{:#}\n", json!(result)) } else { text(&result) }.as_bytes())
    }

    pub(crate) fn rows(&self, rows: Vec<impl Serialize>, fields: &str) -> Result<()> {
        self.print(rows, |rows| table(rows, fields))
    }

    /// Reports a finished change: `result` as JSON, or `sentence` as text.
    pub(crate) fn done(&self, result: impl Serialize, sentence: &str) -> Result<()> {
        self.print(result, |_| format!("{}\n", printable(sentence, false)))
    }

    /// Asks for confirmation on a terminal, and fails unless it is given. A script must pass `--yes`.
    pub(crate) fn confirm(&self, question: &str) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        if !std::io::stdin().is_terminal() {
            return Err(Error::invalid(format!("{question} Pass --yes to confirm.")));
        }

        eprint!("{} [y/N] ", printable(question, true));
        let mut answer = String::new();
        let is_yes = std::io::stdin().read_line(&mut answer).is_ok()
            && ["y", "yes"].contains(&&*answer.trim().to_lowercase());
        if is_yes { Ok(()) } else { Err(Error::invalid("Nothing was changed.")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_aligned_and_has_no_control_characters() {
        let rows = json!([{"name": "ü\u{1b}[2J", "in_sync": [1, 2]}, {"name": "b"}]);
        assert_eq!(table(&rows, "name in_sync"), "NAME        IN-SYNC\nü\\u{1b}[2J  1,2\nb           -\n");
    }
}
