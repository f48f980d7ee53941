//! The findings about brokers, controllers, partitions and mirrors.

use std::collections::BTreeSet;
use std::time::Duration;

use base::config::health_keys;
use base::ids::NodeId;
use client::Admin;
use client::admin::QuorumDescription;
use futures_util::future::join_all;
use reports::findings::{Code, Finding, Kind, Subject};
use tokio::time::timeout;

use super::{ClusterState, Status};
use crate::Result;

/// A node that takes longer is reported as not responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const FENCED_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter that has not fetched for this long counts as not following. The value equals the quorum's fetch timeout.
const FETCH_TIMEOUT_MS: i64 = 2000;

/// What one broker says.
#[derive(Default)]
struct Response {
    findings: Vec<Finding>,
    notes: Vec<String>,
    sizes: Vec<(client::TopicPartition, i64)>,
}

/// Fills in the metadata, and the findings that brokers report.
pub(super) async fn gather(admin: &Admin, status: &mut Status) -> Result<()> {
    let gathered = gather_through(admin, status).await;
    let Some(address) = replacement(status) else { return gathered };

    let mut options = admin.cluster().secured_options().clone();
    options.options.bootstrap_servers = vec![address];
    let mut fresh = Status::default();
    let retry = async { gather_through(&Admin::of(options.connect().await?), &mut fresh).await };
    if !matches!(timeout(RESPONSE_TIMEOUT, retry).await, Ok(Ok(()))) {
        return gathered;
    }
    status.cluster = fresh.cluster;
    status.report.findings = fresh.report.findings;
    status.notes = fresh.notes;
    Ok(())
}

/// Returns another broker to ask, if a broker with a hung disk is listed as alive, because that broker's metadata may
/// be stale.
fn replacement(status: &Status) -> Option<String> {
    let stuck = status.report.findings.iter().filter(|finding| finding.code == Code::DiskStuck);
    let stuck = Vec::from_iter(stuck.map(|finding| &finding.subject));
    let is_stuck =
        |broker: &&client::cluster::Broker| stuck.contains(&&Subject::new(Kind::Broker, broker.id));
    let brokers = &status.cluster.brokers;
    brokers.iter().find(is_stuck)?;
    brokers.iter().find(|broker| !is_stuck(broker)).map(|broker| broker.address())
}

/// Fills in the metadata and the brokers' findings through one admin client. After an error, `status` keeps what was
/// gathered before it.
async fn gather_through(admin: &Admin, status: &mut Status) -> Result<()> {
    let cluster = &mut status.cluster;

    // The `true` includes internal topics. A topic that cannot be described is left out.
    let names = admin.list_topics(true).await?;
    cluster.topics = admin.describe_topics(&names).await?.into_iter().flatten().collect();
    cluster.brokers = admin.describe_cluster().await?.brokers;
    let ids = BTreeSet::from_iter(cluster.brokers.iter().map(|broker| broker.id));
    cluster.alive = Some(ids.clone());

    let requests = Vec::from_iter(ids.iter().map(|id| timeout(RESPONSE_TIMEOUT, ask(admin, *id))));

    // If the quorum does not respond in time, it stays `None`, which `judge_cluster` reports. Its error is returned
    // only at the end, so that `status` keeps the brokers' findings. `stuck_disks` asks the fenced brokers whether a
    // hung disk is the cause.
    let of_quorum = async {
        let quorum = timeout(RESPONSE_TIMEOUT, admin.describe_quorum()).await.ok().transpose();
        quorum.map(|quorum| cluster.quorum = quorum)
    };
    let (of_quorum, responses, of_fenced) = tokio::join!(of_quorum, join_all(requests), stuck_disks(admin));

    status.report.findings.extend(of_fenced);
    for (id, response) in ids.into_iter().zip(responses) {
        let Ok(response) = response else {
            let cause = format!("broker {id} does not respond");
            status.report.findings.push(Finding::new(
                Subject::new(Kind::Broker, id),
                Code::NoResponse,
                cause,
            ));
            continue;
        };
        let Response { findings, notes, sizes } = response?;
        status.report.findings.extend(findings);
        status.notes.extend(notes);
        cluster.sizes.extend(sizes.into_iter().map(|(partition, size)| ((id, partition), size)));
    }
    Ok(of_quorum?)
}

/// Asks the fenced brokers whether a hung disk is the cause. Most fenced brokers do not respond, which other findings
/// cover.
async fn stuck_disks(admin: &Admin) -> Vec<Finding> {
    let Ok(Ok(endpoints)) = timeout(FENCED_TIMEOUT, admin.list_endpoints(true)).await else {
        return Vec::new();
    };
    let fenced = endpoints.iter().filter(|endpoint| endpoint.is_fenced);
    let requests = fenced.map(|endpoint| {
        timeout(
            FENCED_TIMEOUT,
            admin.describe_fenced_broker_configs(&endpoint.node, &[reports::findings::BROKER_CONFIG]),
        )
    });
    let entries = join_all(Vec::from_iter(requests)).await.into_iter().flatten().flatten().flatten();
    let rows: Vec<String> = entries.filter_map(|entry| entry.value).collect();
    let findings =
        rows.iter().flat_map(|rows| rows.lines()).filter_map(|row| serde_json::from_str::<Finding>(row).ok());
    findings.filter(|finding| finding.code == Code::DiskStuck).collect()
}

/// Returns one broker's findings, notices and replica sizes. Ottla's brokers report the findings and notices as the
/// values of special configs, one on each line.
async fn ask(admin: &Admin, id: NodeId) -> Result<Response> {
    let keys =
        [reports::findings::BROKER_CONFIG, health_keys::BROKER, health_keys::CLUSTER, health_keys::NOTICES];
    let entries = admin.describe_broker_configs(id, &keys).await?;
    let lines = |key: &'static str| {
        entries
            .iter()
            .filter(move |entry| entry.name == key)
            .filter_map(|entry| entry.value.as_deref())
            .flat_map(str::lines)
    };

    let own = || Subject::new(Kind::Broker, id);
    let mut response = Response::default();
    if entries.iter().any(|entry| entry.name == reports::findings::BROKER_CONFIG) {
        let unreadable = |row| Finding::new(own(), Code::Unclassified, row);
        let parse = |row| serde_json::from_str(row).unwrap_or_else(|_| unreadable(row));
        response.findings.extend(lines(reports::findings::BROKER_CONFIG).map(parse));
    } else {
        // Earlier releases have only sentences.
        response
            .findings
            .extend(lines(health_keys::BROKER).map(|line| Finding::new(own(), Code::Unclassified, line)));
        let of_cluster = |line| Finding::new(Subject::cluster(), Code::Unclassified, line);
        response.findings.extend(lines(health_keys::CLUSTER).map(of_cluster));
    }

    // A notice that a finding already states is left out.
    for notice in lines(health_keys::NOTICES) {
        let cause = Finding::new(own(), Code::Unclassified, notice).cause;
        if response.findings.iter().all(|finding| finding.cause != cause) {
            response.notes.push(format!("broker {id}: {notice}"));
        }
    }

    for dir in admin.describe_log_dirs(id).await? {
        // Apache Kafka has no health reports, so check its log directories here.
        if entries.is_empty() && !dir.error.is_none() {
            let cause = format!("log directory {} has failed", dir.path);
            response.findings.push(Finding::new(own(), Code::LogDirectory, cause));
        }
        response.sizes.extend(dir.partitions.into_iter().map(|row| (row.partition, row.size)));
    }
    Ok(response)
}

impl Status {
    /// Adds what follows from [`Self::cluster`] to the findings of the brokers, and gives the verdict.
    pub fn judge_cluster(&mut self) {
        let mut reported = std::mem::take(&mut self.report.findings);
        // Several brokers report a problem of the cluster in the same words. The first to see it knows when it began.
        reported.sort_by_cached_key(|finding| (finding.sentence(), finding.since_ms));
        reported.dedup_by_key(|finding| finding.sentence());

        // The partition counts are computed here from the metadata. The brokers' own findings only say since when.
        let (of_partitions, reported): (Vec<_>, Vec<_>) = reported
            .into_iter()
            .partition(|finding| matches!(finding.code, Code::NoLeader | Code::UnderReplicated));
        let with_start_time = |mut finding: Finding| {
            let same = of_partitions.iter().filter(|known| known.code == finding.code);
            finding.since_ms = same.filter_map(|known| known.since_ms).min();
            finding
        };

        let mut all = Vec::new();
        match (&self.cluster.alive, &self.cluster.quorum) {
            (Some(alive), Some(quorum)) => {
                // A hung disk is the cause of the other findings, so it comes first, and its broker is not also
                // reported as away.
                let (stuck, reported): (Vec<_>, Vec<_>) =
                    reported.into_iter().partition(|finding| finding.code == Code::DiskStuck);
                let mut absent = absent_brokers(&self.cluster, alive);
                absent.retain(|away| stuck.iter().all(|disk| disk.subject != away.subject));
                all.extend(stuck);
                all.extend(partitions(&self.cluster).map(with_start_time));
                all.extend(reported);
                all.extend(absent);
                all.extend(lagging_controllers(quorum));
            }
            (alive, _) => {
                let what = if alive.is_some() { "the controller quorum" } else { "the cluster" };
                all.push(Finding::new(
                    Subject::cluster(),
                    Code::NoResponse,
                    format!("{what} does not answer"),
                ));
                all.extend(reported);
            }
        }

        self.is_cluster_healthy = Some(!all.iter().any(Finding::makes_cluster_unhealthy));
        self.report.findings = all;
    }
}

fn partitions(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    let leaderless = cluster.partitions().filter(|partition| partition.leader.is_none()).count();
    let lacking =
        cluster.partitions().filter(|partition| partition.isr.len() < partition.replicas.len()).count();
    let counts =
        [(leaderless, Code::NoLeader, "have no leader"), (lacking, Code::UnderReplicated, "lack replicas")];
    let finding =
        |(count, code, what)| Finding::new(Subject::cluster(), code, format!("{count} partitions {what}"));
    counts.into_iter().filter(|(count, ..)| *count > 0).map(finding)
}

fn absent_brokers(cluster: &ClusterState, alive: &BTreeSet<NodeId>) -> Vec<Finding> {
    let replicas =
        BTreeSet::from_iter(cluster.partitions().flat_map(|partition| partition.replicas.iter().copied()));
    let away =
        |id| Finding::new(Subject::new(Kind::Broker, id), Code::BrokerAway, format!("broker {id} is away"));
    replicas.difference(alive).map(away).collect()
}

fn lagging_controllers(quorum: &QuorumDescription) -> Vec<Finding> {
    // The leader reports its current time as its own last fetch time.
    let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader);
    let Some(now_ms) = leader.and_then(|voter| voter.last_fetch_ms) else { return Vec::new() };
    let mut all = Vec::new();
    for voter in quorum.voters.iter().filter(|voter| voter.id != quorum.leader) {
        if voter.last_fetch_ms.is_none_or(|at_ms| now_ms - at_ms > FETCH_TIMEOUT_MS) {
            let cause = format!("controller {} does not follow", voter.id);
            let mut finding =
                Finding::new(Subject::new(Kind::Controller, voter.id), Code::ControllerLagging, cause);
            finding.since_ms = voter.last_fetch_ms;
            all.push(finding);
        }
    }
    all
}
