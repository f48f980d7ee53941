//! Moves topics out of the states that wait for all of their partitions: `Truncating`, `Promoting` and `Stopping`.

use std::collections::BTreeMap;

use base::time::MonoTime;
use reports::mirrors::{Action, PartitionChange, PartitionReport, PartitionState, State, TopicCommand};

use super::group_offsets::Offsets;
use super::groups::{Pass, Reports};
use super::{Coordinator, sentence};
use crate::error::Error;
use crate::local::{PartitionKey, changes_of};
use crate::mirror::{MirrorTopic, View};
use crate::source::{LATEST, STABLE};

const BACKOFF_MS_MAX: i64 = 500;
/// How long a failover waits for the source's group offsets.
const FAILOVER_GROUPS_MS: i64 = 500;

/// The reasons why a transition cannot complete yet, as sentences for the mirror's status.
struct Waiting(Vec<String>);

impl From<Error> for Waiting {
    fn from(error: Error) -> Self {
        Self(vec![error.to_string()])
    }
}

impl Waiting {
    fn check(reasons: Vec<String>) -> Result<(), Self> {
        if reasons.is_empty() { Ok(()) } else { Err(Self(reasons)) }
    }
}

/// Everything that the source's clients can change about some topics.
#[derive(PartialEq)]
struct Activity {
    /// The version of each topic's mirror state.
    versions: Vec<i64>,
    /// The end offset of each partition at the source.
    ends: BTreeMap<PartitionKey, i64>,
    groups: BTreeMap<String, Offsets>,
}

impl Activity {
    /// Names the topics and groups that have changed since `earlier`.
    fn changes_since(&self, earlier: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for (key, end) in &self.ends {
            if earlier.ends.get(key) != Some(end) {
                changes.push(format!(
                    "topic {} still gets records at the source; stop its producers, or add it to topics.exclude",
                    key.0
                ));
            }
        }
        for (group, offsets) in &self.groups {
            if earlier.groups.get(group) != Some(offsets) {
                changes.push(format!("group {group} still commits offsets at the source"));
            }
        }
        changes
    }
}

impl Coordinator {
    /// Repeats `step`, with a backoff, while any topics are in `state`. What the step waits for is reported under
    /// `name`.
    async fn drive(
        &self,
        (state, name): (State, &'static str),
        mut step: impl AsyncFnMut(&View, Vec<&MirrorTopic>) -> Result<(), Waiting>,
    ) {
        let mut backoff_ms = 0;
        loop {
            let view = self.mirror.view();
            let topics: Vec<_> = view.topics.values().filter(|topic| topic.stored.state == state).collect();
            let is_idle = topics.is_empty();
            let result = if is_idle { Ok(()) } else { step(&view, topics).await };
            self.waiting_for
                .borrow_mut()
                .insert(name, result.err().map_or_else(Vec::new, |waiting| waiting.0));

            backoff_ms = if is_idle { 0 } else { (backoff_ms * 5 / 4 + 10).min(BACKOFF_MS_MAX) };
            self.mirror.wait_for_change(&view, if is_idle { 60_000 } else { backoff_ms }).await;
        }
    }

    /// Completes each truncation once all replicas have done it, and the offsets of this cluster's groups fit the
    /// truncated logs.
    pub(super) async fn complete_truncations(&self) {
        self.drive((State::Truncating, "truncation"), async |view, mut topics| {
            let (reports, waiting) = self.retain_ready(&mut topics, "all of its replicas").await;
            if !topics.is_empty() {
                if topics.iter().any(|topic| topic.stored.is_reversing()) {
                    let sinks = self.stopping_sinks(view, &topics).await?;
                    Waiting::check(
                        sinks
                            .iter()
                            .map(|id| format!("the sink of group {id} has not stopped yet"))
                            .collect(),
                    )?;
                    // This sync adopts this cluster's ACLs. If it fails, the mirror's status names the ACLs that the
                    // source revokes.
                    _ = self.sync().await;
                }

                self.rewind_groups(view, &reports).await?;
                self.lower_groups(view, &reports).await?;
                self.complete(&topics, |_| None).await?;
            }
            Waiting::check(waiting)
        })
        .await;
    }

    /// Completes each stop once its partitions are ready, after a last copy of the group offsets.
    pub(super) async fn complete_stops(&self) {
        self.drive((State::Stopping, "stop"), async |view, mut topics| {
            let (reports, mut waiting) = self.retain_ready(&mut topics, "enough in-sync replicas").await;

            // A planned stop is a promotion, and any other stop is a failover.
            let is_planned =
                |topic: &&MirrorTopic| topic.stored.stop.as_ref().is_some_and(|stop| stop.is_planned);

            // A failed partition gets no group offsets, because the source's may refer to other records than its copy
            // has.
            let mut intact = reports.clone();
            intact.retain(|_, report| report.stored.failure.is_none());

            // With `is_stable`, the copy fails while a group has offsets in an open transaction.
            let copy = async |is_stable| {
                self.copy_groups(view, &mut self.source_groups(view, is_stable).await, &intact, Pass::Renewal)
                    .await
            };

            // A promotion waits until the last copy of the group offsets succeeds. A failover gives it only a moment,
            // because the source may be gone, and does not try at all if the last regular copy has failed.
            if topics.iter().any(is_planned) {
                if let Err(error) = copy(true).await {
                    waiting.push(format!("the last copy of the group offsets: {error}"));
                    topics.retain(|topic| !is_planned(topic));
                }
            } else if !topics.is_empty() && self.groups.error.borrow().is_none() {
                self.mirror.local.within(FAILOVER_GROUPS_MS, copy(false)).await;
            }

            self.complete(&topics, |key| {
                let PartitionReport { ref offsets, last_epoch, open_transaction, .. } = reports[key];
                Some(PartitionChange::StoppedAt {
                    offset: offsets.end,
                    last_epoch,
                    aborted_from: open_transaction,
                })
            })
            .await?;
            Waiting::check(waiting)
        })
        .await;
    }

    /// Completes a promotion. The source cannot be fenced with a consumer's permissions, so a promotion waits until
    /// the source has been idle for a while. All topics stop together, because a transaction may span them.
    pub(super) async fn complete_promotions(&self) {
        let local = &self.mirror.local;
        let idle_ms = self.mirror.settings.promote_idle_ms;
        let mut last: Option<Activity> = None;
        let mut idle_since: Option<MonoTime> = None;
        let mut recent_changes = BTreeMap::<String, MonoTime>::new();

        self.drive((State::Promoting, "promotion"), async |view, topics| {
            let began = local.now();
            // A step that fails starts the wait again.
            let was_idle_since = idle_since.take();
            let activity = self.copied_activity(view, &topics).await?;

            // The source counts as idle for as long as its end offsets and group offsets stay the same.
            let since = was_idle_since.filter(|_| last.as_ref() == Some(&activity)).unwrap_or(local.now());
            idle_since = Some(since);

            // `recent_changes` serve only the report of what the promotion waits for. Two activities are compared only
            // if they are of the same versions of the topics' states.
            match last.as_ref().filter(|last| last.versions == activity.versions) {
                Some(last) => {
                    recent_changes.extend(activity.changes_since(last).into_iter().map(|text| (text, since)))
                }
                None => recent_changes.clear(),
            }
            last = Some(activity);

            if began < since.plus_ms(idle_ms) {
                recent_changes.retain(|_, seen_at| began < seen_at.plus_ms(idle_ms));
                let rule = format!(
                    "the source must get no record and no offset commit for {idle_ms} ms (promote.idle.ms)"
                );
                return Err(Waiting(recent_changes.keys().cloned().chain([rule]).collect()));
            }

            // A promotion stores nothing for its partitions.
            self.complete(&topics, |_| None).await
        })
        .await;
    }

    /// Returns the state of the source if all of it is copied, and otherwise what the promotion still waits for.
    async fn copied_activity(&self, view: &View, topics: &[&MirrorTopic]) -> Result<Activity, Waiting> {
        let (source, findings) = self.sync().await?;
        let is_promoted =
            |name: &str| view.topics.get(name).is_some_and(|topic| topic.stored.state == State::Promoting);

        // A problem with an empty topic name concerns the whole mirror. All problems count if the whole mirror is
        // being promoted.
        let problems =
            findings.problems.into_iter().chain(findings.transient_problems).filter(|(name, _)| {
                view.definition.state == State::Promoting || name.is_empty() || is_promoted(name)
            });
        let mut waiting: Vec<_> = problems.map(sentence).collect();
        if findings.is_unsettled && waiting.is_empty() {
            waiting.push("new topics or partitions of the source".to_owned());
        }

        // `true` asks for a stable read, which fails while a group has offsets in an open transaction.
        let mut groups = self.source_groups(view, true).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        groups.retain_mut(|group| group.retain_topics(is_promoted));
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        waiting.extend(
            groups
                .iter()
                .filter(|group| group.is_active)
                .map(|group| format!("group {} still has members at the source", group.id)),
        );

        let reports = self.mirror.local.partition_reports(&self.mirror.name).await;
        let routes: Vec<_> = topics
            .iter()
            .flat_map(|topic| topic.keys().map(|key| (source.route(&key, topic.source_id()), key)))
            .collect();

        // `listed` are the source's high watermarks, and `stable` its last stable offsets, which are lower while a
        // transaction is open.
        let listed = self.mirror.source.offsets(routes.iter().flat_map(|(route, _)| route), LATEST).await;
        let stable = self.mirror.source.offsets(routes.iter().flat_map(|(route, _)| route), STABLE).await;
        let mut ends = BTreeMap::new();
        for (route, key) in routes {
            match route
                .and_then(|_| Ok((stable.of(&key)?, listed.of(&key)?)))
                .map_err(|error| error.to_string())
                .and_then(|(stable, end)| check_copied(reports.get(&key), stable, end))
            {
                Ok(end) => {
                    ends.insert(key, end);
                }
                Err(reason) => waiting.push(format!("{}-{}: {reason}", key.0, key.1)),
            }
        }
        Waiting::check(waiting)?;

        // The groups are copied before the promotion completes. Once the topics are stopping, a group that cannot be
        // copied would hold them up without a way back.
        let mut copies: Vec<_> = groups.iter().cloned().map(Ok).collect();
        self.copy_groups(view, &mut copies, &reports, Pass::Changes).await?;
        Waiting::check(self.compare_own_groups(&groups, is_promoted, &reports).await?)?;
        let groups = groups.into_iter().map(|group| (group.id, group.offsets)).collect();
        Ok(Activity { versions: topics.iter().map(|topic| topic.stored.version).collect(), ends, groups })
    }

    /// Keeps the topics whose partitions are all ready. Returns the reports of those partitions, and what the other
    /// topics wait for. `replicas` names the replicas that must confirm a log.
    async fn retain_ready(&self, topics: &mut Vec<&MirrorTopic>, replicas: &str) -> (Reports, Vec<String>) {
        let mut all = self.mirror.local.partition_reports(&self.mirror.name).await;
        let mut reports = Reports::new();
        let mut waiting = Vec::new();
        topics.retain(|topic| {
            let before = waiting.len();
            for key in topic.keys() {
                let reason = match all.get(&key) {
                    // A failed partition does not hold up the end of a truncation.
                    Some(report)
                        if report.is_ready
                            || (topic.stored.state == State::Truncating
                                && report.stored.failure.is_some()) =>
                    {
                        continue;
                    }
                    Some(report) => {
                        report.error.clone().unwrap_or_else(|| format!("{replicas} must confirm its log"))
                    }
                    None => "its leader here does not respond".to_owned(),
                };
                waiting.push(format!("{}-{}: {reason}", key.0, key.1));
            }

            let is_ready = waiting.len() == before;
            if is_ready {
                reports.extend(topic.keys().filter_map(|key| all.remove_entry(&key)));
            }
            is_ready
        });
        (reports, waiting)
    }

    /// Asks the controller to move the topics to their next state. `change` gives what to store for each partition.
    async fn complete(
        &self,
        topics: &[&MirrorTopic],
        change: impl Fn(&PartitionKey) -> Option<PartitionChange>,
    ) -> Result<(), Waiting> {
        for topic in topics {
            let state = topic.stored.state;
            assert!(
                matches!(state, State::Truncating | State::Promoting | State::Stopping),
                "only a command ends {state:?}"
            );
        }

        let topics = topics.iter().map(|topic| {
            let mut commands =
                vec![TopicCommand::ExpectVersion(topic.stored.version), TopicCommand::Act(Action::Complete)];
            commands
                .extend(topic.keys().filter_map(|key| Some(TopicCommand::Partition(key.1, change(&key)?))));
            (topic.topic.name.to_string(), changes_of(&commands))
        });
        let failed = self.mirror.local.alter_topics(topics).await;
        Waiting::check(failed.into_iter().map(|(name, error)| sentence((name, error.to_string()))).collect())
    }
}

/// Returns `source_end` if the partition has exactly the source's records, and otherwise what it lacks.
fn check_copied(
    report: Option<&PartitionReport>,
    source_stable: i64,
    source_end: i64,
) -> Result<i64, String> {
    let report = report.ok_or("its leader here does not respond")?;
    if let Some(problem) = report.error.clone().or_else(|| report.stored.loss()) {
        return Err(problem);
    }
    match source_end - report.offsets.end {
        _ if report.state != PartitionState::Mirroring => {
            Err("it is being compared with the source".to_owned())
        }
        // A transaction that began below the copy's log start offset may be unknown to the source. The stop aborts it.
        0 if source_stable < source_end || report.open_transaction > Some(report.offsets.start) => {
            Err("a transaction is open at the source".to_owned())
        }
        0 => Ok(source_end),
        lag => Err(format!("{lag} records are not copied yet")),
    }
}
