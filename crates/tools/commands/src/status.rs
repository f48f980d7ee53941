//! A one-screen summary: the verdict, the findings with their causes, running nodes, leader counts and under-replicated partitions.

use std::fmt::Write;
use std::time::Duration;

use base::ids::NodeId;
use client::{Admin, TopicPartition};
use operations::status::ClusterState;
use operations::status::{self, Services, Status};
use operations::{Session, time};
use reports::findings::{Code, Finding, Kind, Subject};
use serde_json::json;
use terminal::bootstrap_check::reach;
use terminal::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};
use terminal::flags::{Arguments, Flags, letter, switch, value};
use terminal::tool::{Tool, run_tool};
use tokio::time::timeout;

use crate::output::printable;
use crate::profile::{self, PROFILE, SETTING};

/// The definition of `ottla status`. The exit code reflects the cluster's health, because rolling restarts wait for
/// it.
const TOOL: Tool = Tool {
    name: "status",
    about: "Lists the problems of a cluster and its pipelines, causes first; exits with 0 if the brokers are healthy.",
    flags: Flags::allowing_no_arguments(&[
        switch("all", "Also fail for a problem of a connector, query, view or service."),
        letter('o', value("output", "String: text|json", "How the result is printed.")),
        letter('b', BOOTSTRAP),
        COMMAND_CONFIG,
        PROFILE,
        SETTING,
        value("connect-url", "String: URL", "Kafka Connect, if no broker publishes it."),
        value("sql-url", "String: URL", "The SQL server, if no broker publishes it."),
    ]),
    run: show,
};

/// The maximum number of under-replicated partitions, of warnings, and of subjects on one line.
const ROWS: usize = 10;
/// After this timeout, the summary shows what has been gathered so far.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// A node as its line shows it.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// The state of its process; `None` if this command does not manage the nodes.
    pub(crate) process: Option<String>,
}

/// Everything that the summary shows.
#[derive(Debug)]
struct Facts {
    nodes: Vec<Node>,
    cluster: ClusterState,
    status: Status,
}

/// Runs `ottla status …` and returns the exit code.
pub fn run(arguments: &[String], console: &mut Console) -> u8 {
    run_tool(&TOOL, arguments, console)
}

fn show(arguments: &Arguments, console: &mut Console) -> Result<()> {
    // Ignoring a misplaced address would report the health of another cluster.
    if let Some(word) = arguments.words.first() {
        return usage(format!("Unexpected argument '{word}'. Name the cluster with --bootstrap-server."));
    }
    let is_json = match arguments.get("output") {
        None | Some("text") => false,
        Some("json") => true,
        Some(other) => return usage(format!("The output is text or json, not '{other}'.")),
    };

    let session = Session::new(profile::target(arguments, console)?);
    let status = block_on(async {
        reach(&mut session.target().kafka().clone(), console).await?;
        status::check(&session, Services::Discovered).await.map_err(|error| Failure::Error(error.message))
    })?;

    let facts = Facts::new(Vec::new(), status);
    let text = if is_json { format!("{:#}", facts.to_json()) } else { facts.draw() };
    console.line(format_args!("{}", text.trim_end()));
    console.flush();

    let fails_for_pipeline = arguments.has("all") && facts.findings().any(Finding::is_problem);
    if facts.status.is_cluster_healthy == Some(true) && !fails_for_pipeline {
        Ok(())
    } else {
        Err(Failure::Said)
    }
}

/// Queries the brokers and renders the summary for these nodes.
pub(crate) async fn draw(admin: &Admin, nodes: Vec<Node>) -> String {
    let mut status = Status::default();
    if !matches!(timeout(CHECK_TIMEOUT, status::check_cluster(admin, &mut status)).await, Ok(Ok(()))) {
        status.judge_cluster();
    }
    Facts::new(nodes, status).draw()
}

/// Returns a finding's code and times: `connector_failed, for 2 min, next retry in 12 s`.
pub(crate) fn details(finding: &Finding) -> String {
    let now_ms = time::now_ms();
    let mut text = finding.code.name().to_owned();
    text.extend(finding.since_ms.map(|since_ms| format!(", for {}", duration(now_ms - since_ms))));
    text.extend(finding.retry_at_ms.map(|at_ms| format!(", next retry in {}", duration(at_ms - now_ms))));
    text
}

fn duration(ms: i64) -> String {
    match ms.max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

fn counted(count: usize, singular: &str, plural: &str) -> String {
    format!("{count} {}", if count == 1 { singular } else { plural })
}

fn names<'a>(subjects: impl IntoIterator<Item = &'a Subject>) -> String {
    let mut names = Vec::from_iter(subjects.into_iter().map(Subject::to_string));
    if let more @ 1.. = names.len().saturating_sub(ROWS) {
        names.splice(ROWS.., [format!("and {more} more")]);
    }
    names.join(", ")
}

fn finding_lines(finding: &Finding) -> Vec<String> {
    // A broker's warning is labelled `note`, because scripts look for that word.
    let is_note = finding.subject.kind == Kind::Broker && !finding.is_problem();
    let label = if is_note { "note" } else { finding.severity.name() };
    let mut lines =
        vec![format!("{label}: {}", finding.sentence()), format!("  code:   {}", details(finding))];
    if !finding.stale.is_empty() {
        lines.push(format!("  stale:  {}", names(&finding.stale)));
    }
    if !finding.remedy.is_empty() {
        lines.push(format!("  remedy: {}", finding.remedy));
    }
    lines
}

impl Facts {
    fn new(mut nodes: Vec<Node>, mut status: Status) -> Self {
        let cluster = std::mem::take(&mut status.cluster);
        if nodes.is_empty() {
            nodes.extend(cluster.brokers.iter().map(|broker| Node {
                id: broker.id,
                address: broker.address(),
                process: None,
            }));
        }
        Self { nodes, cluster, status }
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.status.report.findings.iter()
    }

    fn to_json(&self) -> serde_json::Value {
        let mut json = json!(self.status);
        json["summary"] = self.verdict().into();
        json["brokers"] =
            self.nodes.iter().map(|node| json!({"id": node.id.0, "address": node.address})).collect();
        json
    }

    /// Returns the summary's first line, which begins with `healthy:` only if no problem is listed.
    fn verdict(&self) -> String {
        let (of_cluster, others): (Vec<_>, Vec<_>) = self
            .findings()
            .filter(|finding| finding.is_problem())
            .partition(|finding| finding.makes_cluster_unhealthy());
        let (unchecked, others): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|finding| finding.code == Code::ServiceUnchecked);

        let mut remarks = Vec::new();
        if !others.is_empty() {
            remarks.push(counted(others.len(), "PROBLEM", "PROBLEMS"));
        }
        if !unchecked.is_empty() {
            remarks.push(format!("{} NOT CHECKED", names(unchecked.iter().map(|finding| &finding.subject))));
        }
        let remarks = remarks.join(", and ");
        let more = if remarks.is_empty() { String::new() } else { format!("; also {remarks}") };

        match (self.status.is_cluster_healthy, &self.cluster.quorum) {
            (Some(true), Some(quorum)) => {
                let count = self.cluster.partitions().count();
                let brokers = format!(
                    "{count} partitions with all replicas in sync; controller {} leads",
                    quorum.leader
                );
                if remarks.is_empty() {
                    return format!("healthy: {brokers}");
                }
                format!("healthy brokers, but {remarks} ({brokers})")
            }
            (None, _) => format!("unknown: this login may not check the brokers{more}"),
            _ => format!(
                "NOT healthy: {}{more}",
                Vec::from_iter(of_cluster.iter().map(|finding| finding.sentence())).join("; ")
            ),
        }
    }

    /// Returns the lines about the findings, and about what was checked.
    fn report(&self) -> Vec<String> {
        // Only the warnings of pipelines are cut to `ROWS`. The findings about brokers are already limited where they
        // are made.
        let is_limited = |finding: &&Finding| !finding.is_problem() && finding.subject.kind != Kind::Broker;
        let (warnings, others): (Vec<_>, Vec<_>) = self.findings().partition(is_limited);
        let shown = others.into_iter().chain(warnings.iter().copied().take(ROWS));
        let mut lines = Vec::from_iter(shown.flat_map(finding_lines));
        if warnings.len() > ROWS {
            lines.push(format!("… and {} more warnings, which --output json lists", warnings.len() - ROWS));
        }
        lines.extend(self.status.notes.iter().map(|note| format!("note: {note}")));

        let parts = &self.status.report.parts;
        let kinds = [(Kind::Connector, "connectors"), (Kind::Query, "queries"), (Kind::View, "views")];
        let counts = kinds.into_iter().filter_map(|(kind, plural)| {
            let count = parts.iter().filter(|part| part.subject.kind == kind).count();
            (count > 0).then(|| counted(count, kind.name(), plural))
        });
        let counts = Vec::from_iter(counts).join(", ");
        let paused = names(parts.iter().filter(|part| part.is_paused).map(|part| &part.subject));
        lines.extend((!counts.is_empty()).then(|| format!("checked: {counts}")));
        lines.extend((!paused.is_empty()).then(|| format!("paused: {paused}")));
        lines
    }

    /// Returns the screen: the verdict, the findings, a row for each node, and the first under-replicated partitions.
    fn draw(&self) -> String {
        let lines = [self.verdict()].into_iter().chain(self.report());
        let mut text = String::from_iter(lines.map(|line| format!("{}\n", printable(&line, false))));

        let has_processes = self.nodes.iter().any(|node| node.process.is_some());
        let process = |text: &str| if has_processes { format!("{text:<10}") } else { String::new() };
        let _ = writeln!(
            text,
            "\n{:<6}{:<22}{}{:>8}{:>10}",
            "node",
            "address",
            process("process"),
            "leads",
            "follows"
        );
        for Node { id, address, process: number } in &self.nodes {
            let leads = self.cluster.partitions().filter(|partition| partition.leader == Some(*id)).count();
            let holds = self.cluster.partitions().filter(|partition| partition.replicas.contains(id)).count();
            let process = process(number.as_deref().unwrap_or_default());
            let _ = writeln!(
                text,
                "{:<6}{address:<22}{process}{leads:>8}{:>10}",
                id.0,
                holds.saturating_sub(leads)
            );
        }

        let under_replicated: Vec<String> = self.under_replicated().collect();
        if !under_replicated.is_empty() {
            text.push('\n');
        }
        under_replicated.iter().take(ROWS).for_each(|row| text.push_str(row));
        if under_replicated.len() > ROWS {
            let _ = writeln!(text, "  … and {} more", under_replicated.len() - ROWS);
        }
        text
    }

    /// Returns a line for each under-replicated partition, those of internal topics last.
    fn under_replicated(&self) -> impl Iterator<Item = String> {
        let mut topics: Vec<_> = self.cluster.topics.iter().collect();
        topics.sort_by_key(|topic| topic.internal);
        topics.into_iter().flat_map(|topic| {
            let lacking = topic.partitions.iter().filter(|row| row.isr.len() < row.replicas.len());
            lacking.map(|row| {
                let partition = TopicPartition::new(topic.name.clone(), row.index.0);
                let size = |id: NodeId| self.cluster.sizes.get(&(id, partition.clone())).copied();
                let leader = row.leader.map_or("no leader".to_owned(), |id| format!("{id} leads"));
                let is_alive = |id: &NodeId| self.cluster.alive.as_ref().is_some_and(|all| all.contains(id));
                let missing = row.replicas.iter().filter(|id| !row.isr.contains(id)).map(|id| {
                    match (row.leader.and_then(size), size(*id)) {
                        (Some(leader_size), Some(follower_size)) => {
                            format!("{id} is {} bytes behind", (leader_size - follower_size).max(0))
                        }
                        _ if !is_alive(id) => format!("{id} is away"),
                        (_, None) if row.offline_replicas.contains(id) => {
                            format!("{id} has it in a failed log directory")
                        }
                        _ => format!("{id} is out of sync"),
                    }
                });
                format!("  {partition}: {leader}, {}\n", missing.collect::<Vec<_>>().join(", "))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use base::ids::{DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId};
    use client::admin::{QuorumDescription, QuorumReplica, TopicDescription, TopicPartitionDescription};

    use super::*;

    #[test]
    fn who_lags_is_shown_with_how_much() {
        let ids = |ids: &[i32]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
        let partition = |index, leader: Option<i32>, isr: &[i32]| TopicPartitionDescription {
            index: PartitionIndex(index),
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(0),
            replicas: ids(&[1, 2]),
            isr: ids(isr),
            eligible_leader_replicas: None,
            last_known_elr: None,
            offline_replicas: Vec::new(),
        };
        let mut topic = TopicDescription {
            name: "t".into(),
            id: TopicId::ZERO,
            internal: false,
            partitions: vec![
                partition(0, Some(1), &[1, 2]),
                partition(1, Some(1), &[1]),
                partition(2, None, &[2]),
            ],
        };
        let size = |id, index, size| ((NodeId(id), TopicPartition::new("t", index)), size);
        let node = |id, process: &str| Node {
            id: NodeId(id),
            address: format!("127.0.0.1:909{}", id + 1),
            process: Some(process.to_owned()),
        };
        let voter = |id, fetched| QuorumReplica {
            id: NodeId(id),
            directory: DirectoryId::MIGRATING,
            log_end: Offset(5),
            last_fetch_ms: Some(fetched),
            last_caught_up_ms: None,
            endpoints: Vec::new(),
        };
        let quorum = QuorumDescription {
            leader: NodeId(1),
            epoch: LeaderEpoch(1),
            high_watermark: Offset(5),
            voters: vec![voter(1, 9000), voter(2, 6000)],
            observers: Vec::new(),
        };
        let draw = |topic: &TopicDescription,
                    alive: Option<&[i32]>,
                    fetched_ms,
                    nodes: Vec<Node>,
                    others: &[Finding]| {
            let mut status = Status::default();
            status.cluster.alive = alive.map(|alive| ids(alive).into_iter().collect());
            status.cluster.quorum = Some(quorum.clone());
            status.cluster.quorum.as_mut().unwrap().voters[1].last_fetch_ms = Some(fetched_ms);
            status.cluster.topics = vec![topic.clone()];
            status.cluster.sizes = [size(1, 1, 500), size(2, 1, 200)].into();
            status.judge_cluster();
            status.report.findings.iter_mut().for_each(|finding| finding.since_ms = None);
            status.report.findings.extend_from_slice(others);
            Facts::new(nodes, status).draw()
        };
        let expect = "\
NOT healthy: 1 partitions have no leader; 2 partitions lack replicas; broker 2 is away; controller 2 does not follow
problem: 1 partitions have no leader
  code:   no_leader
  remedy: Start the brokers that have these partitions.
problem: 2 partitions lack replicas
  code:   under_replicated
  remedy: Start the brokers that are away, and wait until they have caught up.
problem: broker 2 is away
  code:   broker_away
  remedy: Start it, or replace it if its disks are lost.
problem: controller 2 does not follow
  code:   controller_lagging
  remedy: Start it, and check that it can reach the other controllers.

node  address               process      leads   follows
1     127.0.0.1:9092        77               2         1
2     127.0.0.1:9093        -                0         3

  t-1: 1 leads, 2 is 300 bytes behind
  t-2: no leader, 1 is out of sync
";
        assert_eq!(draw(&topic, Some(&[1]), 6000, vec![node(1, "77"), node(2, "-")], &[]), expect);

        topic.partitions.truncate(1);
        let nodes = || Vec::from([1, 2].map(|id| Node { process: None, ..node(id, "") }));
        let expect = "\
healthy: 1 partitions with all replicas in sync; controller 1 leads

node  address                  leads   follows
1     127.0.0.1:9092               1         0
2     127.0.0.1:9093               0         1
";
        assert_eq!(draw(&topic, Some(&[1, 2]), 8999, nodes(), &[]), expect);
        assert!(
            draw(&topic, None, 8999, nodes(), &[]).starts_with("NOT healthy: the cluster does not answer\n")
        );

        let mut failed =
            Finding::new(Subject::new(Kind::Connector, "a\u{1b}"), Code::ConnectorFailed, "no slot");
        failed.stale.push(Subject::new(Kind::View, "totals"));
        let expect = "\
healthy brokers, but 1 PROBLEM (1 partitions with all replicas in sync; controller 1 leads)
problem: connector a\\u{1b}: no slot
  code:   connector_failed
  stale:  view totals
";
        let text = draw(&topic, Some(&[1, 2]), 8999, nodes(), &[failed]);
        assert!(text.starts_with(expect), "{text}");
    }
}
