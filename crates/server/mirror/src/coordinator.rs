//! The work that one broker does for a whole mirror.
//!
//! The coordinator keeps nothing that the next coordinator needs. Two coordinators may run at once for a moment, so
//! each command names the version of the state that it is based on.

mod acls;
mod configs;
mod ended_queries;
mod group_configs;
mod group_offsets;
mod groups;
mod log_starts;
mod own_groups;
mod ownership;
mod replacement;
mod subscriptions;
mod topics;
mod transitions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::rc::Rc;

use base::time::MonoTime;
use futures_util::future::join5;
use futures_util::lock::Mutex;
use reports::mirrors::{CoordinatorReport, MirrorCommand, SOURCE_CLUSTER_ID, STALE_MS, State, TopicReport};

use crate::error::{Error, Result};
use crate::mirror::{Mirror, View};
use crate::source::Metadata;
pub(crate) use configs::overrides;
pub(crate) use own_groups::unread_by_own_groups;

/// The setting that says where the copies of the first topics begin.
const START_AT: &str = "start.at";
/// The pause after a failed step.
const RETRY_MS: i64 = 1000;
/// The most sentences of each kind in a report.
const SENTENCES_MAX: usize = 100;
/// The most ACLs or groups that one note names.
const NAMED_MAX: usize = 20;

/// The state of one mirror's coordinator, which its concurrent loops share.
pub(crate) struct Coordinator {
    mirror: Rc<Mirror>,
    started_at: MonoTime,
    /// A lock that is held while topics, configs and ACLs are copied.
    syncing: Mutex<()>,
    /// The findings of the last successful comparison with the source.
    findings: RefCell<Findings>,
    /// The version of the mirror's definition for which the last conclusive comparison ran.
    synced_version: Cell<i64>,
    source_error: RefCell<Option<Error>>,
    synced_at: Cell<MonoTime>,
    /// Since when every comparison has had [`Findings::transient_problems`].
    failing_since: Cell<Option<MonoTime>>,
    groups: groups::GroupCopies,
    waiting_for: RefCell<BTreeMap<&'static str, Vec<String>>>,
    /// For each stopped topic, the offsets that only the source has: see [`TopicReport::uncopied`].
    uncopied: RefCell<BTreeMap<String, BTreeMap<i32, Range<i64>>>>,
}

/// What a comparison with the source has left to do.
#[derive(Clone, Default)]
struct Findings {
    /// The problems, each with the name of its topic, or with an empty name if it concerns the whole mirror. A problem
    /// holds up the promotion of its topic.
    problems: Vec<(String, String)>,
    /// Problems that elections and restarts cause too, and that are therefore reported only if they last.
    transient_problems: Vec<(String, String)>,
    notes: Vec<String>,
    /// What the source has that is not copied, because mirroring is paused or has stopped.
    missed: Vec<String>,
    /// The selected topics of the source that have no copy, because mirroring is paused or has stopped.
    uncopied_topics: Vec<String>,
    /// Why a stopped topic cannot follow the source again.
    rejoin_refusals: BTreeMap<String, String>,
    /// Whether the comparison should be repeated soon: something was created, or failed in a way that may pass.
    is_unsettled: bool,
}

impl Findings {
    /// Records that `what` went wrong for a topic, as a transient or a lasting problem.
    fn fail(&mut self, topic: &str, what: &str, error: &Error) {
        let problem = (topic.to_owned(), format!("{what}: {error}"));
        if error.is_transient() {
            self.is_unsettled = true;
            self.transient_problems.push(problem);
        } else {
            self.problems.push(problem);
        }
    }

    /// Turns transient problems into problems once they have lasted for [`STALE_MS`]. Returns since when there have
    /// been transient problems, or `None` if there is none.
    fn report_lasting(&mut self, failing_since: Option<MonoTime>, now: MonoTime) -> Option<MonoTime> {
        if self.transient_problems.is_empty() {
            return None;
        }
        let since = failing_since.unwrap_or(now);
        if now >= since.plus_ms(STALE_MS) {
            self.problems.append(&mut self.transient_problems);
        }
        Some(since)
    }

    /// Returns whether a command that waits for a comparison should get these findings, and not wait for the next.
    fn is_conclusive(&self) -> bool {
        !self.is_unsettled || !self.problems.is_empty()
    }
}

/// Runs the coordinator of one mirror, until the future is dropped.
pub(crate) async fn run(mirror: Rc<Mirror>) {
    let started_at = mirror.local.now();
    let this = Rc::new(Coordinator {
        mirror,
        started_at,
        syncing: Mutex::default(),
        findings: RefCell::default(),
        synced_version: Cell::default(),
        source_error: RefCell::default(),
        synced_at: started_at.into(),
        failing_since: Cell::default(),
        groups: groups::GroupCopies::default(),
        waiting_for: RefCell::default(),
        uncopied: RefCell::default(),
    });
    this.mirror.coordinator.replace(Rc::downgrade(&this));

    join5(
        this.keep_synced(),
        this.keep_groups_copied(),
        this.complete_truncations(),
        this.complete_promotions(),
        this.complete_stops(),
    )
    .await;
}

/// Returns whether topics in this state follow the source.
fn is_following(state: State) -> bool {
    matches!(state, State::Mirroring | State::Promoting)
}

impl Coordinator {
    /// Compares the mirror with its source at each refresh interval, sooner after an unsettled comparison, and at once
    /// when the state of the mirror or of one of its topics changes.
    async fn keep_synced(&self) {
        let mirror = &self.mirror;
        let states = |view: &View| {
            let topic_versions = Vec::from_iter(view.topics.values().map(|topic| topic.stored.version));
            (view.definition.version, topic_versions)
        };

        loop {
            let before = states(&mirror.view());
            let is_settled = self.sync().await.is_ok_and(|(_, findings)| !findings.is_unsettled);

            let since = mirror.local.now();
            let limit_ms = if is_settled { i64::MAX } else { RETRY_MS };
            while let left @ 1.. = mirror.refresh_interval_ms().min(limit_ms) - mirror.local.ms_since(since)
                && states(&mirror.view()) == before
            {
                mirror.wait_for_change(&mirror.view(), left).await;
            }
        }
    }

    /// Copies new topics and partitions, configs and ACLs.
    async fn sync(&self) -> Result<(Metadata, Findings)> {
        let _syncing = self.syncing.lock().await;
        let version = self.mirror.view().definition.version;
        let mut result = self.compare_with_source().await;

        self.source_error.replace(result.as_ref().err().cloned());
        if let Ok((_, findings)) = &mut result {
            let now = self.mirror.local.now();
            self.failing_since.set(findings.report_lasting(self.failing_since.get(), now));
            self.findings.replace(findings.clone());
            self.synced_at.set(now);
        }

        if result.as_ref().map_or(true, |(_, findings)| findings.is_conclusive()) {
            self.synced_version.set(version);
        }
        result
    }

    /// Brings this cluster in line with the source as far as the mirror's state allows, and returns the source's
    /// metadata with what remains to be reported.
    async fn compare_with_source(&self) -> Result<(Metadata, Findings)> {
        let mirror = &*self.mirror;
        let mut findings = Findings::default();

        // `None` asks for all topics.
        let mut source = mirror.source.metadata(None).await?;
        let view = mirror.view();

        // A list of all topics leaves out those that the login may not describe, as if they were deleted, so the
        // copied topics are asked for by name.
        mirror.source.add_denied_topics(&mut source, view.topics.keys()).await?;

        if source.cluster_id == view.image.cluster_id() {
            return Err(Error::OwnCluster);
        }

        // The first comparison stores the source's cluster id. `update_setting` returns only an error, because new
        // settings replace this task.
        if !view.definition.settings.contains_key(SOURCE_CLUSTER_ID) {
            return self.update_setting(SOURCE_CLUSTER_ID, source.cluster_id).await;
        }

        let has_stopped =
            !view.topics.is_empty() && view.topics.values().all(|topic| topic.stored.state == State::Stopped);
        if has_stopped && view.definition.state == State::Promoting {
            // The command that began the promotion may have been interrupted.
            mirror.local.command_mirror(&mirror.name, &[MirrorCommand::SetState(State::Stopped)]).await?;
            return Ok((source, findings));
        }

        // Once all topics have stopped, the ACLs and group configs follow the source only if it has new topics to
        // mirror.
        let follows = is_following(view.definition.state)
            && (!has_stopped || !topics::new_topics(mirror, &view, &source).is_empty());
        if follows {
            // The ACLs come first, so that no record is readable without them.
            self.copy_acls_and_group_configs(&view, &source, &mut findings).await;
        } else {
            // The notes on ACLs matter most after a promotion. Nothing is copied, so nothing is a problem, and a
            // failed comparison is ignored. `None` leaves out the ACLs of groups.
            let mut compared = Findings::default();
            _ = acls::compare(mirror, &view, &source, None, &mut compared).await;
            findings.notes.extend(compared.notes);
        }

        topics::sync(mirror, &view, &source, &mut findings).await?;
        self.compare_starts(&view, &source, &mut findings).await;
        ended_queries::delete_topics(mirror, &view, &source, &mut findings).await?;

        // Once the first topics exist, and nothing remains to be created, `start.at` is removed, because topics that
        // appear later have no history to skip. With `started`, topics are mirrored only when `kafka-cluster-mirrors
        // --start` names them, so the setting stays until there is one.
        let has_started = view.definition.started.is_none() || !view.topics.is_empty();
        if view.definition.settings.contains_key(START_AT)
            && is_following(view.definition.state)
            && has_started
            && !findings.is_unsettled
        {
            return self.update_setting(START_AT, String::new()).await;
        }

        let uncopied = topics::uncopied(mirror, &view, &source, &mut findings).await;
        // A topic keeps its last known ranges while its source leaders are down, but not beyond this stop.
        let mut known = self.uncopied.borrow_mut();
        known.retain(|name, _| {
            view.topics.get(name).is_some_and(|topic| topic.stored.state == State::Stopped)
        });
        known.extend(uncopied);
        Ok((source, findings))
    }

    async fn copy_acls_and_group_configs(&self, view: &View, source: &Metadata, findings: &mut Findings) {
        let groups = self.group_owners(view).await;
        if let Err(error) = acls::sync(&self.mirror, view, source, groups.as_ref().ok(), findings).await {
            findings.fail("", "the ACLs are not copied (acls.exclude=.* leaves them out)", &error);
        }
        match groups {
            Ok(groups) => {
                findings.notes.extend(groups.notes());
                if let Err(error) = group_configs::sync(&self.mirror, view, source, &groups, findings).await {
                    findings.fail("", "group configs are not copied", &error);
                }
            }
            Err(error) => findings.fail("", "the ACLs and configs of groups are not copied", &error),
        }
    }

    /// Changes one of the mirror's settings. This returns only on an error, because new settings replace the running
    /// task.
    async fn update_setting<T>(&self, name: &str, value: String) -> Result<T> {
        let update = MirrorCommand::Update([(name.to_owned(), value)].into());
        self.mirror.local.command_mirror(&self.mirror.name, &[update]).await?;
        std::future::pending().await
    }

    /// Returns the coordinator's part of the mirror's status, from the results of its last comparison and copy.
    pub(crate) fn report(&self) -> CoordinatorReport {
        let mirror = &self.mirror;
        let view = self.mirror.view();
        let mut report = CoordinatorReport::default();

        report.source = mirror.settings.bootstrap_servers.join(",");
        report.source_cluster_id = view.definition.settings.get(SOURCE_CLUSTER_ID).cloned();
        report.state = view.definition.state;
        report.version = view.definition.version;
        report.synced_version = self.synced_version.get();
        report.source_error = self.source_error.borrow().as_ref().map(Error::to_string);
        report.waiting_for = self.waiting_for.borrow().values().flatten().cloned().collect();
        report.filters = view.definition.settings.clone();
        report.filters.retain(|name, _| name.ends_with(".include") || name.ends_with(".exclude"));
        report.started.clone_from(&view.definition.started);

        // `missed` is what a pause or a stop leaves uncopied, and is always reported. `problems` hold up a promotion,
        // and no longer matter once the mirror has stopped.
        let Findings { problems, notes, missed, uncopied_topics, .. } = self.findings.borrow().clone();
        report.uncopied_topics = uncopied_topics;
        report.problems = missed;
        report.notes = notes;
        report.notes.extend(view.topics.values().filter_map(|topic| log_starts::skipped_note(&view, topic)));

        if view.definition.state != State::Stopped {
            report.problems.extend(problems.into_iter().map(sentence));
        }

        // An error of the source is a problem only after it has lasted for a while.
        if is_following(view.definition.state) && mirror.local.ms_since(self.synced_at.get()) > STALE_MS {
            report.problems.extend(
                report.source_error.iter().map(|error| format!("the source cannot be read: {error}")),
            );
        }

        self.report_groups(&view, &mut report);
        self.report_topics(&view, &mut report);

        for sentences in [
            &mut report.problems,
            &mut report.notes,
            &mut report.waiting_for,
            &mut report.uncopied_topics,
            &mut report.groups_ahead,
        ] {
            if let more @ 1.. = sentences.len().saturating_sub(SENTENCES_MAX) {
                sentences.splice(SENTENCES_MAX.., [format!("and {more} more")]);
            }
        }
        report
    }

    /// Adds each topic to the report, with the offsets that a stopped topic has not copied.
    fn report_topics(&self, view: &View, report: &mut CoordinatorReport) {
        for (name, copy) in &view.topics {
            let mut topic = TopicReport::default();
            topic.id = copy.topic.id.to_string();
            topic.partitions = copy.topic.partitions.len() as i32;
            topic.stored = copy.stored.clone();
            topic.uncopied =
                self.uncopied.borrow().get(name).filter(|_| copy.stored.state == State::Stopped).cloned();
            topic.rejoin_refusal = self.findings.borrow().rejoin_refusals.get(name).cloned();

            // A failover is expected to leave records behind, but a promotion is not.
            let was_promoted = copy.stored.stop.as_ref().is_some_and(|stop| stop.is_planned);
            for (index, range) in topic.uncopied.iter().flatten() {
                let text = format!(
                    "{name}-{index}: offsets {}-{} of the source were not copied",
                    range.start,
                    range.end - 1
                );
                if was_promoted {
                    report.problems.push(format!("{text}: a producer wrote there after the promotion"));
                } else {
                    report.notes.push(text);
                }
            }
            report.topics.insert(name.clone(), topic);
        }
    }
}

fn sentence((topic, text): (String, String)) -> String {
    if topic.is_empty() { text } else { format!("topic {topic}: {text}") }
}

/// Returns `text` followed by a list of the first items, or `None` if there are no items.
fn note<'a, T: Display + 'a>(text: &str, mut items: impl Iterator<Item = &'a T>) -> Option<String> {
    let mut named: Vec<String> = items.by_ref().take(NAMED_MAX).map(ToString::to_string).collect();
    if named.is_empty() {
        return None;
    }
    let more = items.count();
    if more > 0 {
        named.push(format!("and {more} more"));
    }
    Some(format!("{text}: {}", named.join("; ")))
}

#[cfg(test)]
mod tests {
    use base::error_code::ErrorCode;

    use super::*;

    /// Each comparison is a time in ms and its error. Returns whether the last one reports a problem, and is conclusive.
    fn compare(comparisons: &[(i64, ErrorCode)]) -> (bool, bool) {
        let mut failing_since = None;
        let mut findings = Findings::default();
        for (ms, code) in comparisons {
            findings = Findings::default();
            if let Err(error) = Error::check(*code, None) {
                findings.fail("", "group configs are not copied", &error);
            }
            failing_since = findings.report_lasting(failing_since, MonoTime(0).plus_ms(*ms));
        }
        (!findings.problems.is_empty(), findings.is_conclusive())
    }

    #[test]
    fn a_failure_that_may_pass_is_a_problem_only_if_it_lasts() {
        let loading = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        assert_eq!(compare(&[(0, loading), (STALE_MS - 1, loading)]), (false, false));
        assert_eq!(compare(&[(0, loading), (1000, ErrorCode::NONE)]), (false, true));
        assert_eq!(compare(&[(0, loading), (1000, loading), (STALE_MS, loading)]), (true, true));
        assert_eq!(compare(&[(0, loading), (1000, ErrorCode::NONE), (STALE_MS, loading)]), (false, false));
        assert_eq!(compare(&[(0, ErrorCode::GROUP_AUTHORIZATION_FAILED)]), (true, true));
    }
}
