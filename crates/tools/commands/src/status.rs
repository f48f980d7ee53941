//! A one-screen cluster summary: health, running nodes, leader counts and under-replicated partitions.

use std::fmt::Write;
use std::time::Duration;

use base::ids::NodeId;
use client::admin::Health;
use client::{Admin, TopicPartition};
use terminal::bootstrap_check::connect;
use terminal::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};
use terminal::flags::{Arguments, Flags, letter};
use terminal::tool::{Tool, run_tool};
use tokio::time::timeout;

use crate::profile::{PROFILE, SETTING, client_options};

/// `ottla status`. Its exit code is that of the cluster's health.
const TOOL: Tool = Tool {
    name: "status",
    about: "Shows a one-screen cluster summary, health first; exits with 0 if the cluster is healthy.",
    flags: Flags::asking_nothing(&[letter('b', BOOTSTRAP), COMMAND_CONFIG, PROFILE, SETTING]),
    run: show,
};

/// The maximum number of under-replicated partitions that are listed.
const ROWS: usize = 10;
/// After this timeout, the summary shows what has been gathered so far.
const PATIENCE: Duration = Duration::from_secs(2);

/// A node as its line shows it.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// The state of its process; `None` if this command does not manage the nodes.
    pub(crate) process: Option<String>,
}

/// What is shown.
#[derive(Debug)]
struct Facts {
    nodes: Vec<Node>,
    cluster: Health,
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
    let options = client_options(arguments, console)?;
    let facts = block_on(async {
        let admin = connect(options, console).await?;
        let mut health = Health::default();
        admin.gather_health(&mut health).await?;
        Ok(Facts::new(Vec::new(), health))
    })?;
    console.line(format_args!("{}", facts.draw().trim_end()));
    console.flush();
    if crate::HAS_SERVICES {
        console.error(format_args!(
            "Connectors, queries and groups were not checked; see the console's overview."
        ));
    }
    if facts.cluster.troubles().is_empty() { Ok(()) } else { Err(Failure::Said) }
}

/// Queries the cluster and renders the summary for these nodes.
pub(crate) async fn draw(admin: &Admin, nodes: Vec<Node>) -> String {
    let mut health = Health::default();
    // On timeout, the partial result is shown.
    let _ = timeout(PATIENCE, admin.gather_health(&mut health)).await;
    Facts::new(nodes, health).draw()
}

impl Facts {
    fn new(mut nodes: Vec<Node>, cluster: Health) -> Self {
        if nodes.is_empty() {
            nodes.extend(cluster.brokers.iter().map(|one| Node {
                id: one.id,
                address: one.address(),
                process: None,
            }));
        }
        Self { nodes, cluster }
    }

    fn health(&self) -> String {
        let troubles = self.cluster.troubles();
        let leader = self.cluster.quorum.as_ref().map(|quorum| quorum.leader);
        match (troubles.is_empty(), leader) {
            (true, Some(leader)) => {
                let all = self.cluster.partitions().count();
                format!("healthy: {all} partitions with all replicas in sync; controller {leader} leads\n")
            }
            _ => format!("NOT healthy: {}\n", troubles.join("; ")),
        }
    }

    fn draw(&self) -> String {
        let mut text = self.health();
        text.extend(self.cluster.notices.iter().map(|notice| format!("note: {notice}\n")));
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

    /// Returns a line for each under-replicated partition, those of internal topics last.
    fn behind(&self) -> impl Iterator<Item = String> {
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
                        (Some(whole), Some(part)) => {
                            format!("{id} is {} bytes behind", (whole - part).max(0))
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
        let mut health = Health::default();
        (health.alive, health.quorum, health.topics) = (Some([NodeId(1)].into()), Some(quorum), vec![topic]);
        health.sizes = [size(1, 1, 500), size(2, 1, 200)].into();
        let mut facts = Facts::new(vec![node(1, "77"), node(2, "-")], health);
        let expect = "\
NOT healthy: 1 partitions have no leader; 2 partitions lack replicas; broker 2 is away; controller 2 does not follow

node  address               process      leads   follows
1     127.0.0.1:9092        77               2         1
2     127.0.0.1:9093        -                0         3

  t-1: 1 leads, 2 is 300 bytes behind
  t-2: no leader, 1 is out of sync
";
        assert_eq!(facts.draw(), expect);

        facts.cluster.topics[0].partitions.truncate(1);
        facts.cluster.alive = Some([NodeId(1), NodeId(2)].into());
        facts.cluster.quorum.as_mut().unwrap().voters[1].last_fetch_ms = Some(8999);
        facts.nodes.iter_mut().for_each(|node| node.process = None);
        let expect = "\
healthy: 1 partitions with all replicas in sync; controller 1 leads

node  address                  leads   follows
1     127.0.0.1:9092               1         0
2     127.0.0.1:9093               0         1
";
        assert_eq!(facts.draw(), expect);
        facts.cluster.alive = None;
        assert!(facts.draw().starts_with("NOT healthy: the cluster does not answer\n"));
    }
}
