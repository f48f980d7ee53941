//! Tells `ottla status` which tables differ from their copies, and the steps for each.

use std::collections::BTreeMap;
use std::time::Duration;

use connect::InputProblem;

use super::{EXPIRED, NO_KEY, Resnapshot, Table, TableName, TableWatch, path};

/// A repair that has not begun after so long is a finding.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(60);
/// The most tables that one sentence of a finding names.
const NAMES_MAX: usize = 10;
/// The most kinds of obstacles that one finding describes.
const OBSTACLES_MAX: usize = 3;
/// A finding about more tables does not list their topics.
const TOPICS_MAX: usize = 100;

impl TableWatch {
    /// Ends the warnings about a table, because its divergence now reports the same cause. After a restart, the
    /// warnings would outlast the repair.
    pub(crate) fn replace_warnings(&self, name: &TableName) {
        if self.mode != Resnapshot::Never {
            self.warnings.resolve(&path(name));
        }
    }

    /// Updates the finding about all diverged tables.
    pub(super) fn report(&self) {
        for table in self.tables.values().filter(|table| table.divergence.is_some() && !table.needs_probe) {
            self.replace_warnings(&table.name);
        }

        let (causes, tables): (Vec<_>, Vec<_>) = self.problems().into_iter().unzip();
        self.set_problem(
            InputProblem::Diverged,
            (!causes.is_empty()).then(|| causes.join(". Also, ")),
            &tables.concat(),
        );
    }

    /// Gives the cause of a problem that concerns only these tables, or ends the problem.
    pub(crate) fn set_problem(&self, problem: InputProblem, cause: Option<String>, tables: &[&TableName]) {
        self.warnings.set_input_problem(problem, cause);
        if let Some(topics) = self.topics.as_ref().filter(|_| tables.len() <= TOPICS_MAX) {
            let topic = |(namespace, name): &&TableName| topics.of(namespace, name);
            self.warnings.limit_input_problem(problem, tables.iter().map(topic).collect());
        }
    }

    /// Returns a text for each group of tables that need the same steps, with those tables.
    fn problems(&self) -> Vec<(String, Vec<&TableName>)> {
        // A table is due if it is about to be probed or repaired.
        let due = self.due();
        let is_due = |table: &Table| due.binary_search(&table.name).is_ok();
        let present =
            || self.tables.values().filter(|table| !table.is_absent && self.mode != Resnapshot::Never);
        let mut problems = Vec::new();

        let waiting = names_of(self.tables.values().filter(|table| is_due(table)));
        if !waiting.is_empty() && self.waiting_since.is_some_and(|since| since.elapsed() > REPAIR_WAIT_MAX) {
            let cause = format!(
                "the repair of {} waits for a transaction that has written to it. End that transaction",
                path(waiting[0])
            );
            problems.push((cause, waiting));
        }

        // A new primary key counts only after a probe has shown that the topic has had records.
        let rekeyed = Vec::from_iter(present().filter(|table| table.has_other_key() && !table.needs_probe));
        if !rekeyed.is_empty() {
            problems.push((self.new_key_cause(&rekeyed), names_of(rekeyed)));
        }

        // An obstacle is the reason why a repair does not end the divergence.
        let mut by_obstacle = BTreeMap::<_, Vec<_>>::new();
        for table in
            present().filter(|table| table.divergence.is_some() && !table.has_other_key() && !is_due(table))
        {
            by_obstacle.entry(&table.obstacle).or_default().push(table);
        }
        for tables in by_obstacle.into_values().take(OBSTACLES_MAX) {
            problems.push((self.divergence_cause(&tables), names_of(tables)));
        }

        // `abandoned` has the tables that are gone, and whose topics still exist.
        if let Some((name, topic)) = self.abandoned.first() {
            let tables = Vec::from_iter(self.abandoned.iter().map(|(name, _)| name));
            let cause = format!(
                "{} was dropped or renamed, so its copies keep its last rows. If that is intended, run `ottla topic delete {topic}`{}",
                path(name),
                also(&tables[1..])
            );
            problems.push((cause, tables));
        }
        problems
    }

    fn new_key_cause(&self, tables: &[&Table]) -> String {
        let first = tables[0];
        let steps = if first.topic_id.is_some() && self.mode == Resnapshot::Auto {
            "Delete the table's copies and its topic, which the connector then fills again"
        } else {
            "Stop the connector, delete the table's topic and its copies, reset the connector's offsets, and resume it"
        };
        format!(
            "the key of {} has changed from ({}) to ({}), which its topic cannot follow. {steps}{}",
            path(&first.name),
            first.key,
            first.shape.key(),
            also(&names_of(tables[1..].iter().copied()))
        )
    }

    /// Describes tables that all have a divergence and the same obstacle, with the steps that repair them.
    fn divergence_cause(&self, tables: &[&Table]) -> String {
        let first = tables[0];
        let (obstacle, alternative) = match first.obstacle.as_deref() {
            Some(NO_KEY) => (
                "It has no primary key, so a snapshot only adds rows. Empty its copies, and run".to_owned(),
                "",
            ),
            Some(EXPIRED) => (
                format!(
                    "A snapshot could not delete its older rows, because {EXPIRED}. Empty its copies, and run"
                ),
                "",
            ),
            Some(reason) => (
                format!("A snapshot could not repair that, because {reason}. Remove that cause, and run"),
                ". Or delete its topic and its copies, and reset the connector's offsets",
            ),
            None => ("Run".to_owned(), ""),
        };

        let rest = match tables.len().saturating_sub(NAMES_MAX) {
            0 => String::new(),
            count => format!(". {count} more tables differ"),
        };
        format!(
            "{} {}, so its copies differ from it. {obstacle} `ottla connector snapshot {} {}`{alternative}{rest}",
            path(&first.name),
            first.divergence.as_ref().map_or("", |divergence| &divergence.cause),
            shell_word(&self.connector),
            Vec::from_iter(tables.iter().take(NAMES_MAX).map(|table| shell_word(&path(&table.name))))
                .join(" ")
        )
    }
}

fn names_of<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Vec<&'a TableName> {
    tables.into_iter().map(|table| &table.name).collect()
}

/// Returns a sentence that names further tables, if there are any.
pub(crate) fn also(tables: &[&TableName]) -> String {
    let names = Vec::from_iter(tables.iter().take(NAMES_MAX).map(|table| path(table))).join(", ");
    match tables.len() {
        0 => String::new(),
        1..=NAMES_MAX => format!(". The same holds for {names}"),
        count => format!(". The same holds for {names} and {} more", count - NAMES_MAX),
    }
}

/// Quotes a name for a shell. The database's users choose the names of tables, and an operator may paste the command.
fn shell_word(text: &str) -> String {
    if text.chars().all(|character| character.is_alphanumeric() || "._-".contains(character)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
