//! A task's health: whether its data flows, and if not, why. The task reports here, and the herder reads from another
//! thread, so a task that hangs is noticed too.
//!
//! A task must report progress regularly, or it counts as stalled. An idle task reports progress with each empty turn
//! of its loop.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use base::sync::Mutex;
use reports::findings::{Code, Finding, Kind, PATIENCE_MS, Progress, Skips, Subject};

use super::isolation_and_deadline::WatchdogState;
use crate::error::Error;
use crate::warnings::{InputProblem, Warning};

/// A restarted task that has nothing to commit counts as recovered once it has run for this long.
const PROBATION_MS: i64 = 30_000;
/// How long a sink's topic must be missing before that is reported, because a new topic takes a moment to appear in
/// the metadata.
const MISSING_TOPIC_MS: i64 = 30_000;

/// The health of one task or connector. The state outlasts a failure and the automatic restart after it, and clones
/// share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskHealth(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    progress: Progress,
    /// The last error since the last progress.
    obstacle: Option<String>,
    /// The error of the first record that was skipped since the findings were last read. Later errors are only
    /// counted, because formatting each one would be slow.
    rejection: Option<String>,
    /// Whether the findings have been read since `rejection` was set, so that the next error replaces it.
    wants_rejection: bool,
    /// The number of records that were skipped.
    rejected: u64,
    inputs: BTreeMap<InputProblem, InputReport>,
    skips: Skips,
    notices: Skips,
    /// The warnings about data that the task had before its worker restarted, or on another worker.
    inherited: Vec<Finding>,
    /// Limits for how long the `inherited` warnings are shown.
    inherited_period: Skips,
    failure: Option<Failure>,
    missing_topic: Option<(i64, MissingTopic)>,
    /// Since when, and which, topics were deleted and created again while the sink keeps a copy of their tables.
    recreated_topics: Option<(i64, Vec<String>)>,
    is_paused: bool,
    watchdog: Option<Arc<WatchdogState>>,
}

#[derive(Debug)]
struct InputReport {
    since_ms: i64,
    cause: String,
    /// See [`Finding::topics`].
    topics: Vec<String>,
}

#[derive(Debug)]
struct Failure {
    /// The time of the first failure since the task last recovered.
    since_ms: i64,
    error: Error,
    restart: Restart,
}

#[derive(Clone, Copy, Debug)]
enum Restart {
    Never,
    DueAt(i64),
    BegunAt(i64),
}

/// A topic that a sink names, and that does not exist.
#[derive(Debug, PartialEq)]
pub(super) struct MissingTopic {
    pub(super) name: String,
    pub(super) was_read: bool,
}

impl TaskHealth {
    /// Records that the task has been started or restarted.
    pub(crate) fn start(&self, now_ms: i64) {
        let mut state = self.0.lock();
        state.progress.advance(now_ms);
        state.obstacle = None;
        state.recreated_topics = None;
        if let Some(failure) = &mut state.failure {
            failure.restart = Restart::BegunAt(now_ms);
        }
    }

    pub(super) fn attach(&self, watchdog: Arc<WatchdogState>) {
        self.0.lock().watchdog = Some(watchdog);
    }

    pub(super) fn set_paused(&self, is_paused: bool, now_ms: i64) {
        let mut state = self.0.lock();
        if std::mem::replace(&mut state.is_paused, is_paused) != is_paused {
            state.progress.advance(now_ms);
        }
    }

    /// Records progress: at this time, the task had either done its work or had nothing to do.
    pub(super) fn advance(&self, at_ms: i64) {
        let mut state = self.0.lock();
        state.progress.advance(at_ms);
        state.obstacle = None;
        state.failure.take_if(
            |failure| matches!(failure.restart, Restart::BegunAt(start_ms) if at_ms - start_ms >= PROBATION_MS),
        );
    }

    /// Records that new offsets were committed, which proves that a restart has helped.
    pub(super) fn commit(&self) {
        self.0.lock().failure = None;
    }

    /// Records why the task makes no progress.
    pub(super) fn block(&self, cause: impl Display) {
        self.0.lock().obstacle = Some(cause.to_string());
    }

    /// Records that a record was written or filtered, which ends a run of skipped records.
    pub(super) fn accept(&self) {
        self.0.lock().progress.accept();
    }

    /// Records that a bad record was skipped.
    pub(crate) fn reject(&self, error: impl Display, now_ms: i64) {
        let mut state = self.0.lock();
        state.progress.reject(1, now_ms);
        state.rejected += 1;
        if std::mem::take(&mut state.wants_rejection) || state.rejection.is_none() {
            state.rejection = Some(error.to_string());
        }
    }

    /// Returns how often [`Self::reject`] has been called.
    pub(super) fn rejected(&self) -> u64 {
        self.0.lock().rejected
    }

    pub(crate) fn set_input_problem(&self, problem: InputProblem, cause: Option<String>, now_ms: i64) {
        let mut state = self.0.lock();
        let since_ms = state.inputs.remove(&problem).map_or(now_ms, |report| report.since_ms);
        state
            .inputs
            .extend(cause.map(|cause| (problem, InputReport { since_ms, cause, topics: Vec::new() })));
    }

    pub(crate) fn limit_input_problem(&self, problem: InputProblem, topics: Vec<String>) {
        if let Some(report) = self.0.lock().inputs.get_mut(&problem) {
            report.topics = topics;
        }
    }

    pub(crate) fn input_problem(&self, problem: InputProblem) -> Option<String> {
        self.0.lock().inputs.get(&problem).map(|report| report.cause.clone())
    }

    pub(super) fn set_recreated_topics(&self, topics: Vec<String>, now_ms: i64) {
        let mut state = self.0.lock();
        let since_ms = state.recreated_topics.as_ref().map_or(now_ms, |(since_ms, _)| *since_ms);
        state.recreated_topics = (!topics.is_empty()).then_some((since_ms, topics));
    }

    pub(super) fn set_missing_topic(&self, topic: Option<MissingTopic>, now_ms: i64) {
        let mut state = self.0.lock();
        if state.missing_topic.as_ref().map(|(_, known)| known) != topic.as_ref() {
            state.missing_topic = topic.map(|topic| (now_ms, topic));
        }
    }

    pub(crate) fn fail(&self, error: Error, restart_at_ms: Option<i64>, now_ms: i64) {
        let mut state = self.0.lock();
        let since_ms = state.failure.as_ref().map_or(now_ms, |earlier| earlier.since_ms);
        let restart = restart_at_ms.map_or(Restart::Never, Restart::DueAt);
        state.failure = Some(Failure { since_ms, error, restart });
    }

    /// Takes over the warnings about data among the findings of the task's last status. These warnings last for
    /// another hour.
    pub(crate) fn inherit(&self, mut findings: Vec<Finding>) {
        findings.retain(is_about_data);
        self.0.lock().inherited = findings;
    }

    /// Returns the finding about a failure from which the task has not recovered. `redact` is as for
    /// [`Self::findings`].
    pub(crate) fn failure(&self, connector: &str, redact: &dyn Fn(&str) -> String) -> Option<Finding> {
        self.0.lock().failed(&|code, cause| {
            Finding::new(Subject::new(Kind::Connector, connector), code, redact(cause))
        })
    }

    /// Returns the task's findings: at most one problem besides diverged tables, and the warnings. `redact` removes
    /// secrets, which must happen before a cause is shortened.
    pub(crate) fn findings(
        &self,
        connector: &str,
        warnings: &[Warning],
        redact: &dyn Fn(&str) -> String,
        now_ms: i64,
    ) -> Vec<Finding> {
        let new =
            |code, cause: &str| Finding::new(Subject::new(Kind::Connector, connector), code, redact(cause));
        let mut state = self.0.lock();

        // Once the findings have been read, the next rejected record replaces the stored example of a rejection.
        state.wants_rejection = true;
        if state.is_paused {
            return Vec::new();
        }

        // Only the most fundamental problem is shown: a failure, then a stall, then rejected records, and then a
        // missing input.
        let problem = state.failed(&new).or_else(|| state.stalled(&new, now_ms));
        let mut all = Vec::from_iter(problem.or_else(|| state.rejecting(&new, now_ms)));

        // Diverged tables are shown besides the first problem with an input. `diverged_copy` is a sink's table whose
        // topic was recreated.
        if all.is_empty() {
            let mut inputs = state.input_findings(&new, now_ms).into_iter();
            all.extend(inputs.next().or_else(|| state.lacks_topic(&new, now_ms)));
            all.extend(inputs.filter(|finding| finding.code == Code::TableDiverged));
            all.extend(state.diverged_copy(&new));
        }

        // The warning about skipped records would repeat the problem of a task that rejects all records.
        let skipped = state.skipped(&new, warnings, now_ms);
        if all.iter().all(|finding| finding.code != Code::ConnectorRejecting) {
            all.extend(skipped);
        }
        all.extend(state.notice_finding(&new, warnings, now_ms));

        // For a limited time, the warnings inherited from the task's last status are shown too, unless this task has
        // its own finding with the same code.
        if state.inherited_period.observe(1, now_ms).is_some() {
            let own = Vec::from_iter(all.iter().map(|finding| finding.code));
            all.extend(state.inherited.iter().filter(|finding| !own.contains(&finding.code)).cloned());
        }
        all
    }
}

/// Returns whether a finding tells of something that has happened to records, which a restart does not undo.
pub(crate) fn is_about_data(finding: &Finding) -> bool {
    matches!(finding.code, Code::RecordsSkipped | Code::ConnectorWarning)
}

type NewFinding<'a> = &'a dyn Fn(Code, &str) -> Finding;

impl State {
    fn failed(&self, new: NewFinding<'_>) -> Option<Finding> {
        let failure = self.failure.as_ref()?;
        let mut finding = new(Code::ConnectorFailed, &failure.error.to_string()).since(failure.since_ms);
        let restart = format!("`ottla connector restart {}`", finding.subject.quoted_name());
        let sequel = match failure.restart {
            Restart::Never => format!("Then run {restart}."),
            Restart::BegunAt(_) => "It is being restarted.".to_owned(),
            Restart::DueAt(at_ms) => {
                finding.retry_at_ms = Some(at_ms);
                format!("It restarts by itself, or at once with {restart}.")
            }
        };

        if failure.error.needs_reset() {
            let name = finding.subject.quoted_name();
            let remedy = format!(
                "Do what the cause says. To reset the offsets, run `ottla connector stop {name}`, `ottla connector reset {name}` and \
                 `ottla connector resume {name}`."
            );
            return Some(finding.with_remedy(remedy));
        }
        let remedy = failure.error.remedy().unwrap_or("Remove the cause.");
        Some(finding.with_remedy(format!("{remedy} {sequel}")))
    }

    fn stalled(&self, new: NewFinding<'_>, now_ms: i64) -> Option<Finding> {
        let since_ms = self.progress.stalled_since(now_ms)?;
        let call = self.watchdog.as_ref().and_then(|watchdog| watchdog.pending_call());
        let cause = match (&self.obstacle, call) {
            (Some(obstacle), _) => obstacle.clone(),
            (None, Some("poll" | "commit")) => "the system that it reads from does not respond".to_owned(),
            (None, Some("put" | "flush")) => "the system that it writes to does not respond".to_owned(),
            (None, Some(call)) => format!("its external system does not respond: `{call}` has not returned"),
            (None, None) => "it waits for the brokers or the schema registry".to_owned(),
        };
        Some(new(Code::ConnectorStalled, &format!("it makes no progress: {cause}")).since(since_ms))
    }

    fn rejecting(&self, new: NewFinding<'_>, now_ms: i64) -> Option<Finding> {
        let run = self.progress.rejects_all(now_ms)?;
        let example = self.rejection.as_deref().unwrap_or_default();
        let cause = format!("it skips all its records, {} in a row: {example}", run.count);
        Some(new(Code::ConnectorRejecting, &cause).since(run.since_ms))
    }

    fn input_findings(&self, new: NewFinding<'_>, now_ms: i64) -> Vec<Finding> {
        let findings = self.inputs.iter().filter_map(|(problem, report)| {
            let (code, patience_ms) = match problem {
                InputProblem::Missing => (Code::ConnectorIncomplete, 0),
                InputProblem::Unreadable => (Code::ConnectorIncomplete, PATIENCE_MS),
                InputProblem::Diverged => (Code::TableDiverged, 0),
                InputProblem::Awaited => (Code::ConnectorWithoutInput, PATIENCE_MS),
            };
            let mut finding = new(code, &report.cause).since(report.since_ms);
            finding.topics.clone_from(&report.topics);
            finding.has_lasted(patience_ms, now_ms).then_some(finding)
        });
        findings.collect()
    }

    fn diverged_copy(&self, new: NewFinding<'_>) -> Option<Finding> {
        let (since_ms, topics) = self.recreated_topics.as_ref()?;
        let cause = format!(
            "its copy may keep deleted rows, because its topic was deleted and created again: {}",
            topics.join(", ")
        );
        let finding = new(Code::TableDiverged, &cause).since(*since_ms);
        let name = finding.subject.quoted_name();
        let remedy = format!(
            "Run `ottla connector stop {name}`, empty or drop the table that it writes, and run `ottla connector reset {name}` and \
             `ottla connector resume {name}`."
        );
        Some(finding.with_remedy(remedy))
    }

    fn lacks_topic(&self, new: NewFinding<'_>, now_ms: i64) -> Option<Finding> {
        let (since_ms, MissingTopic { name, was_read }) = self.missing_topic.as_ref()?;
        let finding = if *was_read {
            new(Code::TopicDeleted, &format!("its topic {name} was deleted"))
        } else {
            new(Code::TopicAwaited, &format!("its topic {name} does not exist"))
        };
        Some(finding.since(*since_ms)).filter(|finding| finding.has_lasted(MISSING_TOPIC_MS, now_ms))
    }

    fn notice_finding(&mut self, new: NewFinding<'_>, warnings: &[Warning], now_ms: i64) -> Option<Finding> {
        let notices = || warnings.iter().filter(|warning| !warning.lossy);
        let since_ms = self.notices.observe(notices().map(|warning| warning.count).sum(), now_ms)?;
        let messages = Vec::from_iter(notices().map(|warning| warning.message.as_str()));
        Some(new(Code::ConnectorWarning, &messages.join("; ")).since(since_ms))
    }

    fn skipped(&mut self, new: NewFinding<'_>, warnings: &[Warning], now_ms: i64) -> Option<Finding> {
        let lossy = || warnings.iter().filter(|warning| warning.lossy);
        let since_ms = self.skips.observe(lossy().map(|warning| warning.count).sum(), now_ms)?;
        let kinds =
            Vec::from_iter(lossy().map(|warning| format!("{} (count {})", warning.message, warning.count)));
        let example =
            self.rejection.as_ref().map(|error| format!(". One error: {error}")).unwrap_or_default();
        let finding = new(Code::RecordsSkipped, &format!("{}{example}", kinds.join("; "))).since(since_ms);
        let remedy = format!(
            "Correct these records and send them again, if you need them. The warning ends an hour after the last case, \
             or with `ottla connector restart {}`.",
            finding.subject.quoted_name()
        );
        Some(finding.with_remedy(remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(health: &TaskHealth, seconds: i64) -> String {
        let findings = health.findings("out", &[], &|text| text.replace("hunter2", "*"), seconds * 1000);
        let line = |finding: &Finding| {
            format!("{} {} {}", finding.code.name(), finding.since_ms.unwrap() / 1000, finding.cause)
        };
        Vec::from_iter(findings.iter().map(line)).join("\n")
    }

    #[test]
    fn an_obstacle_is_a_problem_after_a_minute_unless_the_task_is_paused() {
        let health = TaskHealth::default();
        health.start(0);
        health.advance(10_000);
        health.block("500 from hunter2");
        assert_eq!(shown(&health, 69), "");
        assert_eq!(shown(&health, 70), "connector_stalled 10 it makes no progress: 500 from *");
        health.set_paused(true, 80_000);
        assert_eq!(shown(&health, 900), "");
        health.set_paused(false, 900_000);
        assert_eq!(shown(&health, 959), "");
    }

    #[test]
    fn a_task_that_fails_after_each_restart_never_looks_healthy() {
        let health = TaskHealth::default();
        health.fail(Error::fatal("first"), Some(5000), 0);
        health.start(5000);
        health.advance(6000);
        assert_eq!(shown(&health, 6), "connector_failed 0 first");
        health.fail(Error::fatal("second"), Some(17_000), 7000);
        assert_eq!(shown(&health, 8), "connector_failed 0 second");
        health.start(17_000);
        health.advance(17_000 + PROBATION_MS);
        assert_eq!(shown(&health, 48), "");
        health.fail(Error::fatal("third"), None, 50_000);
        health.start(51_000);
        health.commit();
        assert_eq!(shown(&health, 52), "");
    }

    #[test]
    fn only_warnings_about_data_are_inherited_and_only_for_an_hour() {
        let stored = [Code::ConnectorFailed, Code::RecordsSkipped]
            .map(|code| Finding::new(Subject::new(Kind::Connector, "in"), code, "earlier").since(0));
        let health = TaskHealth::default();
        health.inherit(stored.into());
        assert_eq!(shown(&health, 100), "records_skipped 0 earlier");
        assert_eq!(shown(&health, 3699), "records_skipped 0 earlier");
        assert_eq!(shown(&health, 3700), "");
    }

    #[test]
    fn the_remedy_is_that_of_the_error() {
        let health = TaskHealth::default();
        health.fail(Error::fatal("refused").with_remedy("Relax it.").within("t-0"), Some(5000), 0);
        let remedy = health.failure("in", &str::to_owned).unwrap().remedy;
        assert_eq!(remedy, "Relax it. It restarts by itself, or at once with `ottla connector restart in`.");
    }

    #[test]
    fn input_that_cannot_be_read_is_a_problem_although_polls_succeed() {
        let health = TaskHealth::default();
        health.set_input_problem(InputProblem::Unreadable, Some("a is down".into()), 0);
        health.set_input_problem(InputProblem::Unreadable, Some("a is still down".into()), 30_000);
        health.advance(59_000);
        assert_eq!(shown(&health, 59), "");
        assert_eq!(shown(&health, 60), "connector_incomplete 0 a is still down");
        health.set_input_problem(InputProblem::Unreadable, None, 61_000);
        assert_eq!(shown(&health, 61), "");
        health.set_input_problem(InputProblem::Missing, Some("b is gone".into()), 62_000);
        assert_eq!(shown(&health, 62), "connector_incomplete 62 b is gone");
    }

    #[test]
    fn the_warnings_of_a_task_are_findings() {
        let warnings = crate::Warnings::default();
        warnings.count_restart();
        let causes = || {
            let findings = warnings.health.findings("in", &warnings.about_data(), &str::to_owned, 0);
            Vec::from_iter(
                findings.iter().map(|finding| format!("{} {}", finding.code.name(), finding.cause)),
            )
        };
        assert_eq!(causes(), [""; 0]);
        warnings.warn("t.amount", "it was renamed");
        warnings.lost("t", "it was not published");
        assert_eq!(
            causes(),
            [
                "records_skipped t: it was not published (count 1)",
                "connector_warning t.amount: it was renamed"
            ]
        );
    }

    #[test]
    fn skipping_every_record_is_no_progress() {
        let health = TaskHealth::default();
        health.reject("not JSON", 0);
        health.advance(60_000);
        assert_eq!(
            shown(&health, 60),
            "connector_rejecting 0 it skips all its records, 1 in a row: not JSON"
        );
        health.accept();
        assert_eq!(shown(&health, 61), "");
    }
}
