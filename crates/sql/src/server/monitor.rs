//! Judges the persistent queries and the materialized views by their progress, and keeps the result for `ottla status`, the
//! metrics and the health check, so that those never wait for the cluster.
//!
//! Progress is read from committed offsets, so every server also notices a stall on another.

mod offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::sync::Mutex;
use http_server::{Operation, ResourceType};
use reports::findings::{Code, Finding, Kind, Onsets, PATIENCE_MS, Part, Progress, Report, Skips, Subject};

use super::session::Session;
use super::{Inner, Server};
use crate::clock_and_random::now;
use crate::error::{Error, Result};
use crate::processing_errors::HIDDEN;
pub(crate) use offsets::Offsets;

const INTERVAL: Duration = Duration::from_secs(2);
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a topic must be missing before that is reported. A new topic takes a moment to appear in the metadata.
const MISSING_TOPIC_MS: i64 = 10_000;

/// The result of the last round.
#[derive(Default)]
pub(crate) struct Monitor(Mutex<Arc<Checked>>);

/// What a round has found.
#[derive(Clone, Default)]
pub(crate) struct Checked {
    pub(crate) findings: Vec<Finding>,
    pub(crate) views: BTreeMap<Subject, ViewFigures>,
}

/// How a materialized view is doing.
#[derive(Clone)]
pub(crate) struct ViewFigures {
    pub(crate) state: &'static str,
    pub(crate) lag: Option<i64>,
    pub(crate) errors: i64,
    /// The view's error message, which can quote records.
    pub(crate) message: Option<String>,
}

/// A query or a view, as the catalog has it.
pub(crate) struct Watched {
    pub(crate) part: Part,
    pub(crate) group: String,
    pub(crate) owner: Option<String>,
}

/// What can only be judged over time about a query or a view. Histories are kept by group, which stays the same
/// through a RENAME.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) progress: Progress,
    pub(crate) skips: Skips,
    /// The totals of processed and rejected records at the last round.
    pub(crate) processed: u64,
    pub(crate) rejected: u64,
    /// The records that were rejected by the last round, but not yet counted as processed.
    pub(crate) uncounted: u64,
    /// The offsets that a stopped view would miss if it were resumed.
    pub(crate) gap: u64,
    /// The offsets that RESUME has skipped.
    pub(crate) missed: u64,
}

/// One check of all queries and views.
pub(crate) struct Round<'a> {
    pub(crate) offsets: &'a Offsets,
    pub(crate) now_ms: i64,
    histories: &'a mut BTreeMap<String, History>,
    /// The findings of this round, each with the milliseconds that it must last before it is reported.
    suspicions: Vec<(Finding, i64)>,
    pub(crate) views: BTreeMap<Subject, ViewFigures>,
}

impl Round<'_> {
    pub(crate) fn history(&mut self, watched: &Watched) -> &mut History {
        self.histories.entry(watched.group.clone()).or_default()
    }

    pub(crate) fn report(&mut self, finding: Finding) {
        self.suspect(finding, 0);
    }

    /// Reports a finding only once it has lasted for `patience_ms`.
    pub(crate) fn suspect(&mut self, finding: Finding, patience_ms: i64) {
        self.suspicions.push((finding, patience_ms));
    }

    /// Reports an input that does not exist, and returns whether there is one.
    pub(crate) fn lacks_input(&mut self, watched: &Watched) -> bool {
        let Some(topic) = watched.part.reads.iter().find(|topic| self.offsets.is_missing(topic)) else {
            return false;
        };
        let cause = format!("its input, the topic {topic}, was deleted");
        self.suspect(Finding::new(watched.part.subject.clone(), Code::TopicDeleted, cause), MISSING_TOPIC_MS);
        true
    }

    /// Samples the progress of a query or a view. If it is stalled, returns its lag and the time of its last progress.
    pub(crate) fn stall(&mut self, watched: &Watched, position: i64) -> Option<(i64, i64)> {
        let lag = self.offsets.lag(watched);
        let now_ms = self.now_ms;
        let progress = &mut self.history(watched).progress;
        progress.observe(position, lag > 0 && !watched.part.is_paused, now_ms);
        progress.stalled_since(now_ms).map(|since_ms| (lag, since_ms))
    }
}

impl Monitor {
    pub(crate) fn checked(&self) -> Arc<Checked> {
        self.0.lock().clone()
    }
}

/// The state of the monitor's task.
#[derive(Default)]
struct Sampler {
    reader: offsets::Reader,
    histories: BTreeMap<String, History>,
    onsets: Onsets,
    failing_since_ms: Option<i64>,
}

pub(crate) async fn run(server: Weak<Inner>) {
    let mut sampler = Sampler::default();
    while let Some(server) = server.upgrade().map(Server) {
        let checked = tokio::time::timeout(ROUND_TIMEOUT, sampler.check(&server)).await;
        let checked = match checked.unwrap_or_else(|_| Err(Error::server("the brokers do not respond"))) {
            Ok(checked) => checked,
            Err(error) => sampler.unchecked(&server, &error),
        };
        *server.0.monitor.0.lock() = Arc::new(checked);
        drop(server);
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Sampler {
    async fn check(&mut self, server: &Server) -> Result<Checked> {
        let watched = server.watched();
        let groups = BTreeSet::from_iter(watched.iter().map(|watched| &watched.group));
        self.histories.retain(|group, _| groups.contains(group));
        let offsets = self.reader.fetch(server, &watched).await?;
        self.failing_since_ms = None;

        let now_ms = now();
        let mut round = Round {
            offsets: &offsets,
            now_ms,
            histories: &mut self.histories,
            suspicions: Vec::new(),
            views: BTreeMap::new(),
        };
        server.check_queries(&mut round);
        server.check_views(&mut round).await;

        let Round { mut suspicions, views, .. } = round;
        self.onsets.date(suspicions.iter_mut().map(|(finding, _)| finding), now_ms);
        suspicions.retain(|(finding, patience_ms)| finding.has_lasted(*patience_ms, now_ms));
        Ok(Checked { findings: suspicions.into_iter().map(|(finding, _)| finding).collect(), views })
    }

    /// Handles a round that has failed: keeps the last result, and adds a finding once the failures have lasted.
    fn unchecked(&mut self, server: &Server, error: &Error) -> Checked {
        let since_ms = *self.failing_since_ms.get_or_insert_with(now);
        let mut checked = Checked::clone(&server.0.monitor.checked());
        checked.findings.retain(|finding| finding.code != Code::ServiceUnchecked);
        if now() - since_ms >= PATIENCE_MS {
            let cause = format!("it cannot read the progress of its queries and views: {}", error.message);
            let finding = Finding::new(Subject::new(Kind::Service, "sql"), Code::ServiceUnchecked, cause);
            checked.findings.push(finding.since(since_ms).with_remedy("Restore the brokers."));
        }
        checked
    }
}

impl Server {
    fn watched(&self) -> Vec<Watched> {
        let mut all = self.watched_queries();
        all.extend(self.watched_views());
        all
    }

    /// Returns the problems and warnings of the persistent queries and the materialized views, as of a few seconds ago. Their
    /// causes can quote records.
    pub fn findings(&self) -> Vec<Finding> {
        self.0.monitor.checked().findings.clone()
    }

    /// Returns the queries and views that the session's user owns or whose output it may describe, with their findings.
    pub(crate) fn health_report(&self, session: &Session) -> Report {
        let checked = self.0.monitor.checked();
        let caller = &session.caller;
        let mut report = Report::default();
        report
            .findings
            .extend(checked.findings.iter().filter(|finding| finding.subject.kind == Kind::Service).cloned());

        for Watched { mut part, owner, .. } in self.watched() {
            let is_owner = session.user.as_ref().is_some_and(|user| Some(&user.principal) == owner.as_ref());
            if !is_owner && !part.writes.iter().all(|topic| caller.sees_topic(topic)) {
                continue;
            }
            let may_read =
                part.reads.iter().all(|topic| caller.allows(Operation::Read, ResourceType::Topic, topic));
            for mut finding in
                checked.findings.iter().filter(|finding| finding.subject == part.subject).cloned()
            {
                if !may_read {
                    HIDDEN.clone_into(&mut finding.cause);
                }
                report.findings.push(finding);
            }
            part.reads.retain(|topic| caller.sees_topic(topic));
            report.parts.push(part);
        }
        report
    }
}
