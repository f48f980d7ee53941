//! A cluster on one screen: its health, which nodes run, who leads how much, which replicas are behind.
//!
//! Invariant: healthy is only a cluster in which every replica is in sync, every controller follows the leader and no
//! broker reports a problem.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use base::config::health_keys;
use base::ids::NodeId;
use client::admin::{QuorumDescription, TopicDescription, TopicPartitionDescription};
use client::{Admin, TopicPartition};
use tokio::time::timeout;

use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::flags::{Arguments, Flags};
use crate::reach::connect;
use crate::tools::Tool;

/// `ottla status`. Its exit code is that of the cluster's health.
pub(crate) const TOOL: Tool = Tool {
    name: "status",
    about: "Shows a one-screen cluster summary, health first; exits with 0 if the cluster is healthy.",
    flags: Flags::asking_nothing(&[BOOTSTRAP, COMMAND_CONFIG]),
    run,
};

/// Partitions without all of their replicas that are shown one by one.
const ROWS: usize = 10;
/// A cluster that does not answer for so long is shown as it is known without it.
const PATIENCE: Duration = Duration::from_secs(2);
/// A node that takes longer is reported as not responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A controller that has not fetched for so long does not follow: the quorum's own time-out.
const SILENCE_MS: i64 = 2000;

/// A node as its line shows it.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// The id of its process, or that there is none; nothing where only the cluster is asked.
    pub(crate) process: Option<String>,
}

/// What is shown.
#[derive(Debug, Default)]
struct Facts {
    nodes: Vec<Node>,
    /// Brokers that the controller knows to be alive; nothing when nobody answered.
    alive: Option<BTreeSet<NodeId>>,
    quorum: Option<QuorumDescription>,
    topics: Vec<TopicDescription>,
    /// The size of each replica.
    sizes: BTreeMap<(NodeId, TopicPartition), i64>,
    /// What the brokers report as wrong.
    problems: BTreeSet<String>,
    /// What they report without being unhealthy.
    notices: Vec<String>,
}

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = client_options(arguments, console)?;
    let facts = block_on(async {
        let admin = connect(options, console).await?;
        let mut facts = Facts::default();
        ask(&admin, &mut facts).await?;
        Ok(facts)
    })?;
    console.line(format_args!("{}", facts.draw().trim_end()));
    if facts.troubles().is_empty() { Ok(()) } else { Err(Failure::Said) }
}

/// Asks the cluster, and draws these nodes of it.
pub(crate) async fn draw(admin: &Admin, nodes: Vec<Node>) -> String {
    let mut facts = Facts { nodes, ..Facts::default() };
    // What it says until then is shown.
    let _ = timeout(PATIENCE, ask(admin, &mut facts)).await;
    facts.draw()
}

async fn ask(admin: &Admin, facts: &mut Facts) -> client::error::Result<()> {
    let names: Vec<Arc<str>> = admin.list_topics(true).await?;
    facts.topics = admin.describe_topics(&names).await?.into_iter().flatten().collect();
    let brokers = admin.describe_cluster().await?.brokers;
    if facts.nodes.is_empty() {
        let nodes = brokers.iter().map(|one| Node { id: one.id, address: one.address(), process: None });
        facts.nodes = nodes.collect();
    }
    facts.alive = Some(brokers.iter().map(|broker| broker.id).collect());
    facts.quorum = timeout(RESPONSE_TIMEOUT, admin.describe_quorum()).await.ok().transpose()?;
    for id in brokers.iter().map(|broker| broker.id) {
        match timeout(RESPONSE_TIMEOUT, ask_broker(admin, id, facts)).await {
            Ok(asked) => asked?,
            Err(_) => _ = facts.problems.insert(format!("broker {id} does not respond")),
        }
    }
    Ok(())
}

async fn ask_broker(admin: &Admin, id: NodeId, facts: &mut Facts) -> client::error::Result<()> {
    let keys = [health_keys::BROKER, health_keys::CLUSTER, health_keys::NOTICES];
    let reports = admin.describe_broker_configs(id, &keys).await?;
    for report in &reports {
        for line in report.value.iter().flat_map(|value| value.lines()) {
            match report.name.as_str() {
                health_keys::BROKER => _ = facts.problems.insert(format!("broker {id}: {line}")),
                health_keys::CLUSTER => _ = facts.problems.insert(line.to_owned()),
                _ => facts.notices.push(format!("broker {id}: {line}")),
            }
        }
    }
    for dir in admin.describe_log_dirs(id).await? {
        // Apache Kafka reports no health of its own.
        if reports.is_empty() && !dir.error.is_none() {
            facts.problems.insert(format!("broker {id}: log directory {} has failed", dir.path));
        }
        facts.sizes.extend(dir.partitions.into_iter().map(|row| ((id, row.partition), row.size)));
    }
    Ok(())
}

impl Facts {
    fn partitions(&self) -> impl Iterator<Item = &TopicPartitionDescription> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    /// What is wrong, the worst first.
    fn troubles(&self) -> Vec<String> {
        let (Some(alive), Some(quorum)) = (&self.alive, &self.quorum) else {
            let silent = if self.alive.is_some() { "the controller quorum" } else { "the cluster" };
            return [format!("{silent} does not answer")].into_iter().chain(self.problems.clone()).collect();
        };
        let count = |is_so: fn(&TopicPartitionDescription) -> bool| {
            self.partitions().filter(|one| is_so(one)).count()
        };
        let (leaderless, lacking) =
            (count(|one| one.leader.is_none()), count(|one| one.isr.len() < one.replicas.len()));
        let mut troubles = Vec::new();
        if leaderless > 0 {
            troubles.push(format!("{leaderless} partitions have no leader"));
        }
        if lacking > 0 {
            troubles.push(format!("{lacking} partitions lack replicas"));
        }
        troubles.extend(self.problems.iter().cloned());
        let holders: BTreeSet<NodeId> =
            self.partitions().flat_map(|one| one.replicas.iter().copied()).collect();
        troubles.extend(holders.difference(alive).map(|id| format!("broker {id} is away")));
        // The leader's own time is now.
        let leader = quorum.voters.iter().find(|one| one.id == quorum.leader);
        let now = leader.and_then(|one| one.last_fetch_ms);
        let silent =
            quorum.voters.iter().filter(|one| one.id != quorum.leader).filter(|one| {
                now.is_some_and(|now| one.last_fetch_ms.is_none_or(|at| now - at > SILENCE_MS))
            });
        troubles.extend(silent.map(|one| format!("controller {} does not follow", one.id)));
        troubles
    }

    fn health(&self) -> String {
        let troubles = self.troubles();
        let leader = self.quorum.as_ref().map(|quorum| quorum.leader);
        match (troubles.is_empty(), leader) {
            (true, Some(leader)) => {
                let all = self.partitions().count();
                format!("healthy: {all} partitions with all replicas in sync; controller {leader} leads\n")
            }
            _ => format!("NOT healthy: {}\n", troubles.join("; ")),
        }
    }

    fn draw(&self) -> String {
        let mut text = self.health();
        text.extend(self.notices.iter().map(|notice| format!("note: {notice}\n")));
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
            let leads = self.partitions().filter(|partition| partition.leader == Some(*id)).count();
            let holds = self.partitions().filter(|partition| partition.replicas.contains(id)).count();
            let process = process(number.as_deref().unwrap_or_default());
            let _ = writeln!(
                text,
                "{:<6}{address:<22}{process}{leads:>8}{:>10}",
                id.0,
                holds.saturating_sub(leads)
            );
        }
        let behind: Vec<String> = self.behind().collect();
        if !behind.is_empty() {
            text.push('\n');
        }
        behind.iter().take(ROWS).for_each(|row| text.push_str(row));
        if behind.len() > ROWS {
            let _ = writeln!(text, "  … and {} more", behind.len() - ROWS);
        }
        text
    }

    /// Partitions that have not all of their replicas in sync.
    fn behind(&self) -> impl Iterator<Item = String> {
        self.topics.iter().flat_map(|topic| {
            let lacking = topic.partitions.iter().filter(|row| row.isr.len() < row.replicas.len());
            lacking.map(|row| {
                let partition = TopicPartition::new(topic.name.clone(), row.index.0);
                let size = |id: NodeId| self.sizes.get(&(id, partition.clone())).copied();
                let leader = row.leader.map_or("nobody leads".to_owned(), |id| format!("{id} leads"));
                let missing = row.replicas.iter().filter(|id| !row.isr.contains(id)).map(|id| {
                    match (row.leader.and_then(size), size(*id)) {
                        (Some(whole), Some(part)) => {
                            format!("{id} is {} bytes behind", (whole - part).max(0))
                        }
                        _ => format!("{id} is away"),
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
    use client::admin::QuorumReplica;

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
        let topic = TopicDescription {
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
        let mut facts = Facts {
            problems: BTreeSet::new(),
            notices: Vec::new(),
            nodes: vec![node(1, "77"), node(2, "-")],
            alive: Some([NodeId(1)].into()),
            quorum: Some(quorum),
            topics: vec![topic],
            sizes: [size(1, 1, 500), size(2, 1, 200)].into(),
        };
        let expect = "\
NOT healthy: 1 partitions have no leader; 2 partitions lack replicas; broker 2 is away; controller 2 does not follow

node  address               process      leads   follows
1     127.0.0.1:9092        77               2         1
2     127.0.0.1:9093        -                0         3

  t-1: 1 leads, 2 is 300 bytes behind
  t-2: nobody leads, 1 is away
";
        assert_eq!(facts.draw(), expect);

        facts.topics[0].partitions.truncate(1);
        facts.alive = Some([NodeId(1), NodeId(2)].into());
        facts.quorum.as_mut().unwrap().voters[1].last_fetch_ms = Some(8999);
        facts.nodes.iter_mut().for_each(|node| node.process = None);
        let expect = "\
healthy: 1 partitions with all replicas in sync; controller 1 leads

node  address                  leads   follows
1     127.0.0.1:9092               1         0
2     127.0.0.1:9093               0         1
";
        assert_eq!(facts.draw(), expect);
        facts.alive = None;
        assert!(facts.draw().starts_with("NOT healthy: the cluster does not answer\n"));
    }
}
