//! The findings of all connectors. Each task's worker stores them with its status, so any worker has the whole list.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use http_server::Caller;
use net::clock::now_ms;
use reports::findings::{Code, Finding, Kind, PATIENCE_MS, Part, Report, Subject};

use super::Herder;
use super::ownership::HIDDEN;
use crate::Plugin;
use crate::config::Config;
use crate::status::{State, Status, TaskId};
use crate::store::{Remarks, Snapshot, Target};
use crate::transform::may_route;
use crate::worker::reads_committed;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// A finding, and how long it must last before it is reported.
struct Candidate {
    finding: Finding,
    patience_ms: i64,
}

impl Candidate {
    fn certain(finding: Finding) -> Self {
        Self { finding, patience_ms: 0 }
    }

    fn if_lasting(finding: Finding) -> Self {
        Self { finding, patience_ms: PATIENCE_MS }
    }
}

impl Herder {
    /// Returns the problems and warnings of all connectors. The causes in them can quote records.
    pub fn findings(&self) -> Vec<Finding> {
        let configs = self.configs_now();
        let now_ms = now_ms();
        let started = configs.connectors.keys().filter(|name| configs.target(name) == Target::Started);
        let mut all = Vec::from_iter(started.flat_map(|name| self.candidates(name, &configs)));
        self.shared.onsets.lock().date(all.iter_mut().map(|candidate| &mut candidate.finding), now_ms);
        all.retain(|candidate| {
            candidate.patience_ms == 0 || candidate.finding.has_lasted(candidate.patience_ms, now_ms)
        });
        all.into_iter().map(|candidate| candidate.finding).collect()
    }

    /// Notes when each finding begins, so that its age does not depend on the time of the first status request.
    pub(super) async fn sample_findings(&self) -> Infallible {
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            self.findings();
        }
    }

    /// Returns the connectors and their findings, as far as `caller` may see them. `None` is an unknown user, who sees
    /// no topics and no causes except those of denials.
    pub(crate) fn report(&self, caller: Option<&Caller>) -> Report {
        let configs = self.configs_now();
        let mut report = Report::default();
        report.findings = self.findings();

        // The cause of a denial stays visible, because it contains only names and no data.
        for finding in report.findings.iter_mut().filter(|finding| finding.code != Code::ConnectorDenied) {
            let name = &finding.subject.name;
            if !caller.is_some_and(|caller| !caller.is_restricted() || self.may_see_errors(caller, name)) {
                HIDDEN.clone_into(&mut finding.cause);
            }
            finding.topics.retain(|topic| caller.is_some_and(|caller| caller.sees_topic(topic)));
        }

        for (name, config) in &configs.connectors {
            let listed = config.get("topics").into_iter().flat_map(|topics| topics.split(','));
            let listed = listed.map(str::trim).filter(|topic| !topic.is_empty()).map(str::to_owned);
            let is_visible = |topic: &String| caller.is_some_and(|caller| caller.sees_topic(topic));
            let used = self.shared.statuses.topics(name).into_iter();
            let mut part = Part::new(Subject::new(Kind::Connector, name));
            part.is_paused = configs.target(name) != Target::Started;

            // `used` has the connector's active topics. A source writes them, and `abandoned` has those that it
            // certainly no longer writes. A sink reads them, and also the topics that it lists but has had no record
            // from.
            if let Some(plugin) = self.plugin_of(config).ok().filter(|plugin| plugin.is_source()) {
                part.writes = used.filter(is_visible).collect();
                part.abandoned =
                    self.abandoned_topics(name, &plugin, &configs, &part.writes).unwrap_or_default();
            } else {
                part.reads = used.chain(listed).filter(is_visible).collect();
                part.reads_committed = reads_committed(&self.shared.worker, config);
            }
            report.parts.push(part);
        }
        report
    }

    /// Returns the candidate findings of a connector. The connector and its tasks share one finding of each kind, with
    /// the earliest time.
    fn candidates(&self, name: &str, configs: &Snapshot) -> Vec<Candidate> {
        let statuses = &self.shared.statuses;
        let subject = Subject::new(Kind::Connector, name);
        let connector_status = statuses.connector(name);
        let task_count = configs.tasks_of(name).len();
        let mut all = of_status(&subject, connector_status.as_ref(), statuses.connector_remarks(name));

        // A running connector has a trace only while it retries. An `if_lasting` candidate is reported only once it
        // has persisted for a while.
        match connector_status.filter(|status| status.state == State::Running).map(|status| status.trace) {
            Some(Some(trace)) => {
                all.push(Candidate::if_lasting(Finding::new(
                    subject.clone(),
                    Code::ConnectorStalled,
                    message(&trace),
                )));
            }
            Some(None) if task_count == 0 => {
                let cause = "it has found nothing to do, and has no task";
                all.push(Candidate::if_lasting(Finding::new(
                    subject.clone(),
                    Code::ConnectorWithoutInput,
                    cause,
                )));
            }
            _ => {}
        }

        for task in (0..task_count).map(|number| TaskId::new(name, number)) {
            all.extend(of_status(&subject, statuses.task(&task).as_ref(), statuses.remarks(&task)));
        }

        // Of the candidates with the same code, the one that is reported soonest is kept.
        all.sort_by_key(|candidate| (candidate.finding.code, candidate.patience_ms));
        all.dedup_by(|other, kept| {
            let is_same = other.finding.code == kept.finding.code;
            if is_same {
                kept.finding.since_ms = kept.finding.since_ms.into_iter().chain(other.finding.since_ms).min();
            }
            is_same
        });
        all
    }

    /// Returns those of a source's active topics that it no longer writes, as far as that is certain.
    fn abandoned_topics(
        &self,
        name: &str,
        plugin: &Plugin,
        configs: &Snapshot,
        used: &BTreeSet<String>,
    ) -> Option<BTreeSet<String>> {
        let tasks = configs.tasks_of(name);
        let applied = configs.applied.get(name).filter(|applied| !tasks.is_empty() && !may_route(applied))?;
        let config = Config::parse(&[plugin.keys], &self.shared.providers.resolve(applied).ok()?).ok()?;
        let mut abandoned = used.clone();
        (plugin.connector)().keep_abandoned_topics(&config, tasks, &mut abandoned);
        Some(abandoned)
    }
}

/// Returns the findings that were stored with a status. Unless one of them is a problem, a finding about the state is
/// added.
fn of_status(subject: &Subject, status: Option<&Status>, remarks: Remarks) -> Vec<Candidate> {
    let has_problem = remarks.findings.iter().any(Finding::is_problem);
    let of_state = of_state(subject, status).filter(|_| !has_problem);
    remarks.findings.into_iter().map(Candidate::certain).chain(of_state).collect()
}

/// Returns the finding about the state of a connector or task that should be running, if the state deserves one.
fn of_state(subject: &Subject, status: Option<&Status>) -> Option<Candidate> {
    let new = |code, cause| Finding::new(subject.clone(), code, cause);
    let trace = status.and_then(|status| status.trace.as_deref()).map(message);
    match (status.map_or(State::Unassigned, |status| status.state), trace) {
        (State::Running, _) => None,
        (State::Failed, trace) => {
            Some(Candidate::certain(new(Code::ConnectorFailed, trace.unwrap_or("it has failed"))))
        }
        (State::Paused, Some(denial)) => Some(Candidate::certain(new(Code::ConnectorDenied, denial))),
        (State::Restarting, _) => {
            Some(Candidate::if_lasting(new(Code::ConnectorStalled, "it has not started")))
        }
        _ => Some(Candidate::if_lasting(new(
            Code::ConnectorUnassigned,
            "no worker runs it, or one of its tasks",
        ))),
    }
}

/// Removes the name of the exception from a trace.
fn message(trace: &str) -> &str {
    let parts = trace.strip_prefix("org.apache.kafka.").and_then(|rest| rest.split_once("Exception: "));
    parts.map_or(trace, |(_, message)| message)
}
