//! The lossy conversions and guesses of a task, counted for its status and the metrics, and the input that it cannot reach.
//!
//! Invariant: memory and log lines are bounded, whatever the number of records and columns.

use std::fmt::Display;
use std::sync::Arc;

use base::sync::Mutex;
use net::clock::now_ms;
use serde::{Deserialize, Serialize};

use crate::config::Properties;
use crate::error::{Error, Result};
use crate::release::Release;
use crate::worker::TaskHealth;

/// The most kinds of warnings that are listed separately. Further kinds are counted together.
const KINDS_MAX: usize = 50;
const MESSAGE_CHARS_MAX: usize = 1000;
/// The subject of the warning about repeated failures.
const RESTARTS: &str = "restarts";

/// One kind of warning, as a task's status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// The description of the first case.
    pub message: String,
    /// The number of cases.
    pub count: u64,
    /// Whether data was changed or left out.
    pub lossy: bool,
}

/// Why a source does not read some of its input, although its polls succeed. `ottla status` shows the first variant
/// that applies, and always shows `Diverged`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum InputProblem {
    /// The settings name an input that does not exist. That is a problem in `ottla status` at once.
    Missing,
    /// An input cannot be read. That is a problem after a minute.
    Unreadable,
    /// A table's topic no longer has the table's rows. That is a problem at once.
    Diverged,
    /// An input may yet appear, as a file may. That is a warning after a minute.
    Awaited,
}

/// Collects the warnings of a task. Clones share them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Warnings {
    is_strict: bool,
    /// Whether a lossy conversion makes the record a bad one. See [`Self::lossy_record`].
    skips_lossy_records: bool,
    connector: Arc<str>,
    /// The cause that is attached to the warnings of this clone. See [`Self::caused_by`].
    cause: Option<Arc<str>>,
    kinds: Arc<Mutex<Vec<Kind>>>,
    pub(crate) health: TaskHealth,
}

#[derive(Debug)]
struct Kind {
    subject: String,
    /// What became of the data, for a lossy conversion.
    outcome: Option<String>,
    cause: Option<Arc<str>>,
    /// Whether the warning's cause has been resolved since its last case.
    is_resolved: bool,
    warning: Warning,
}

impl Warnings {
    /// Creates an empty collection. If `is_strict`, lossy conversions fail.
    pub fn new(is_strict: bool) -> Self {
        Self { is_strict, ..Self::default() }
    }

    pub(crate) fn of_connector(properties: &Properties) -> Self {
        let is_strict =
            properties.get("strict").is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        let connector = properties.get("name").map_or("", String::as_str);
        let tolerates_errors = properties.get("errors.tolerance").is_some_and(|value| value.trim() == "all");
        let skips_lossy_records =
            tolerates_errors && Release::of(properties) < Release::V1_1 && !properties.contains_key("strict");
        Self { skips_lossy_records, connector: connector.into(), ..Self::new(is_strict) }
    }

    /// Returns whether the connector has `strict=true`.
    pub fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Returns a clone whose warnings are findings only until [`Self::resolve`] is called with the same `cause`.
    #[must_use]
    pub fn caused_by(&self, cause: &str) -> Self {
        Self { cause: Some(cause.into()), ..self.clone() }
    }

    /// Takes the warnings with this cause out of `ottla status`, until their next case. The task's status keeps their counts.
    pub fn resolve(&self, cause: &str) {
        for kind in self.kinds.lock().iter_mut() {
            kind.is_resolved |= kind.cause.as_deref() == Some(cause);
        }
    }

    /// Counts a lossy conversion, as `subject: problem; outcome`. Cases with the same subject and outcome are one kind.
    ///
    /// # Errors
    /// A data error, if the connector has `strict=true`.
    pub fn lossy(&self, subject: &str, problem: impl Display, outcome: &str) -> Result<()> {
        if self.is_strict {
            return Err(Error::data(format!("{subject}: {problem} (strict=true)")));
        }
        self.count(subject, Some(outcome), &format_args!("{subject}: {problem}; {outcome}"));
        Ok(())
    }

    /// Like [`Self::lossy`], for a conversion that made a bad record before 1.1. A connector that skipped such records still does.
    ///
    /// # Errors
    /// Also a data error if the connector is from before 1.1, has `errors.tolerance=all`, and does not set `strict`.
    pub fn lossy_record(&self, subject: &str, problem: impl Display, outcome: &str) -> Result<()> {
        if self.skips_lossy_records {
            return Err(Error::data(format!("{subject}: {problem}; with strict=false, {outcome}")));
        }
        self.lossy(subject, problem, outcome)
    }

    /// Counts a loss in the external system, as `subject: message`. Stopping would bring nothing back, so `strict` does not apply.
    pub fn lost(&self, subject: &str, message: impl Display) {
        self.count(subject, Some("it is lost"), &format_args!("{subject}: {message}"));
    }

    /// Counts a bad record or file that the connector skips because of its own `setting`, without `errors.tolerance`.
    pub fn skip(&self, setting: &str, error: impl Display) {
        self.health.reject(error, now_ms());
        self.count(
            setting,
            Some("it is skipped"),
            &format_args!("bad input is skipped because of {setting}"),
        );
    }

    /// Gives the cause of a problem with a source's input, or ends that problem with `None`.
    pub fn set_input_problem(&self, problem: InputProblem, cause: Option<String>) {
        self.health.set_input_problem(problem, cause, now_ms());
    }

    /// Limits the problem that [`Self::set_input_problem`] has just set to these topics, so that the readers of other
    /// topics are not listed as stale.
    pub fn limit_input_problem(&self, problem: InputProblem, topics: Vec<String>) {
        self.health.limit_input_problem(problem, topics);
    }

    /// Returns the cause of a current problem with the input. For tests of connectors.
    pub fn input_problem(&self, problem: InputProblem) -> Option<String> {
        self.health.input_problem(problem)
    }

    /// Counts another restart of a task, which looks healthy between its failures.
    pub(crate) fn count_restart(&self) {
        self.warn(RESTARTS, "the task has failed repeatedly; the worker's log has the causes");
    }

    /// Counts a bad record that `errors.tolerance=all` skips. The error could quote the record, so the warning's
    /// message leaves the error out.
    pub(crate) fn skipped(&self, dead_letter_topic: Option<&str>, error: &Error) {
        self.health.reject(error, now_ms());
        let count = |message: &dyn Display| self.count("bad records", Some("they are skipped"), message);
        match dead_letter_topic {
            Some(topic) => count(&format_args!("bad records are skipped, and written to the topic {topic}")),
            None => count(&"bad records are skipped; errors.log.enable=true logs each cause"),
        }
    }

    /// Counts a guess or a notice, as `subject: message`. Cases with the same subject are one kind.
    pub fn warn(&self, subject: &str, message: impl Display) {
        self.count(subject, None, &format_args!("{subject}: {message}"));
    }

    /// Returns the kinds of warnings, in the order of their first cases.
    pub fn list(&self) -> Vec<Warning> {
        self.kinds.lock().iter().map(|kind| kind.warning.clone()).collect()
    }

    /// Like [`Self::list`], without the resolved ones and the restarts: a failure has its own finding.
    pub(crate) fn about_data(&self) -> Vec<Warning> {
        let kinds = self.kinds.lock();
        let current = kinds.iter().filter(|kind| kind.subject != RESTARTS && !kind.is_resolved);
        current.map(|kind| kind.warning.clone()).collect()
    }

    /// Counts one case. Cases with the same `subject` and `outcome` are one kind. `outcome` says what became of the
    /// data in a lossy conversion, and is `None` for any other warning. The message is formatted and logged only for
    /// the first case of a kind.
    fn count(&self, subject: &str, outcome: Option<&str>, message: &dyn Display) {
        let lossy = outcome.is_some();
        let mut kinds = self.kinds.lock();

        // Beyond `KINDS_MAX`, all new lossy kinds share one entry, and all other new kinds share another.
        let known = kinds.iter_mut().enumerate().find(|(index, kind)| {
            let is_overflow = *index >= KINDS_MAX && kind.warning.lossy == lossy;
            is_overflow || (kind.subject == subject && kind.outcome.as_deref() == outcome)
        });
        if let Some((_, kind)) = known {
            kind.warning.count += 1;
            kind.is_resolved = false;
            // A kind whose cases have different causes loses its cause, so that resolving one cause does not hide the
            // others.
            kind.cause.take_if(|cause| Some(&*cause) != self.cause.as_ref());
            return;
        }

        let mut message: String = message.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        if kinds.len() >= KINDS_MAX {
            message.insert_str(0, "others, such as ");
        }
        tracing::warn!(connector = &*self.connector, "{message}");
        let warning = Warning { message, count: 1, lossy };
        kinds.push(Kind {
            subject: subject.to_owned(),
            outcome: outcome.map(str::to_owned),
            cause: self.cause.clone(),
            is_resolved: false,
            warning,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_connector_that_skipped_lossy_records_refuses_them() {
        for (settings, is_refused) in [
            ("ottla.release=1.0 errors.tolerance=all", true),
            ("ottla.release=1.0 errors.tolerance=all strict=false", false),
            ("ottla.release=1.0", false),
            ("errors.tolerance=all", false),
        ] {
            let pairs = settings.split(' ').map(|pair| pair.split_once('=').unwrap());
            let warnings =
                Warnings::of_connector(&pairs.map(|(name, value)| (name.into(), value.into())).collect());
            assert_eq!(warnings.lossy_record("t.n", "NaN", "null").is_err(), is_refused, "{settings}");
            warnings.lossy("t", "it was truncated", "copies keep its rows").unwrap();
        }
    }

    #[test]
    fn every_case_is_counted_in_a_bounded_list() {
        let warnings = Warnings::default();
        for value in 0..3 {
            for column in 0..100 {
                warnings.lossy(&format!("column {column}"), value, "it is rounded").unwrap();
            }
        }
        warnings.warn("a.csv", "a guess");
        let list = warnings.list();
        let shown = |index: usize| (list[index].message.as_str(), list[index].count, list[index].lossy);
        assert_eq!(list.len(), 52);
        assert_eq!(shown(0), ("column 0: 0; it is rounded", 3, true));
        assert_eq!(shown(50), ("others, such as column 50: 0; it is rounded", 150, true));
        assert_eq!(shown(51), ("others, such as a.csv: a guess", 1, false));
    }
}
