//! The replication throttles of a reassignment: the brokers' rates and the topics' throttled replicas.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ConfigChange, Reassignment, ResourceType};

use super::plan::{Plan, plural};
use crate::console::Console;
use crate::failure::Result;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The source and destination brokers of each partition.
type Moves = BTreeMap<TopicPartition, (BTreeSet<NodeId>, BTreeSet<NodeId>)>;

/// Sets the throttle for the reassignments in progress and the proposed ones.
pub(super) async fn set(
    admin: &Admin,
    plan: &Plan,
    current: &Plan,
    ongoing: &BTreeMap<TopicPartition, Reassignment>,
    rate: i64,
    console: &mut Console,
) -> Result<()> {
    let moves = moves(plan, current, ongoing);
    let topics: BTreeSet<&str> = moves.keys().map(|partition| partition.topic.as_ref()).collect();
    for topic in topics {
        let [leaders, followers] = throttled(&moves, topic);
        let changes = [
            (LEADER_REPLICAS.to_owned(), ConfigChange::Set(leaders)),
            (FOLLOWER_REPLICAS.to_owned(), ConfigChange::Set(followers)),
        ];
        admin.alter_config(ResourceType::Topic, topic, &changes).await?;
    }

    let brokers: BTreeSet<NodeId> =
        moves.values().flat_map(|(from, to)| from.iter().chain(to)).copied().collect();
    let change = |name: &str| (name.to_owned(), ConfigChange::Set(rate.to_string()));
    alter_brokers(admin, &brokers, &[change(LEADER_RATE), change(FOLLOWER_RATE)], console).await?;
    console.line(format_args!("The inter-broker throttle limit was set to {rate} B/s"));
    Ok(())
}

/// Sets the rate at which replicas go from one directory of a broker to another.
pub(super) async fn set_for_log_dirs(
    admin: &Admin,
    plan: &Plan,
    rate: i64,
    console: &mut Console,
) -> Result<()> {
    let brokers: BTreeSet<NodeId> = plan.log_dirs.keys().map(|(broker, _)| *broker).collect();
    alter_brokers(
        admin,
        &brokers,
        &[(LOG_DIRS_RATE.to_owned(), ConfigChange::Set(rate.to_string()))],
        console,
    )
    .await?;
    console.line(format_args!("The replica-alter-dir throttle limit was set to {rate} B/s"));
    Ok(())
}

/// Removes the broker and topic throttles.
pub(super) async fn clear(admin: &Admin, plan: &Plan, console: &mut Console) -> Result<()> {
    let alive = admin.describe_cluster().await?.brokers.into_iter().map(|broker| broker.id);
    let brokers: BTreeSet<NodeId> = alive.chain(plan.partitions.values().flatten().copied()).collect();
    let join = |names: Vec<String>| names.join(",");
    let ids = join(brokers.iter().map(ToString::to_string).collect());
    console.line(format_args!("Clearing broker-level throttles on broker{} {ids}", plural(brokers.len())));
    alter_brokers(admin, &brokers, &delete(&[LEADER_RATE, FOLLOWER_RATE, LOG_DIRS_RATE]), console).await?;
    clear_topics(admin, plan, console).await
}

fn delete(names: &[&str]) -> Vec<(String, ConfigChange)> {
    names.iter().map(|name| ((*name).to_owned(), ConfigChange::Delete)).collect()
}

/// Removes the throttled replicas of the plan's topics. Without them, a broker's rates have no effect.
pub(super) async fn clear_topics(admin: &Admin, plan: &Plan, console: &mut Console) -> Result<()> {
    let topics: BTreeSet<&str> = plan.partitions.keys().map(|partition| partition.topic.as_ref()).collect();
    let names = topics.iter().copied().collect::<Vec<_>>().join(",");
    console.line(format_args!("Clearing topic-level throttles on topic{} {names}", plural(topics.len())));
    for topic in topics {
        let changes = delete(&[LEADER_REPLICAS, FOLLOWER_REPLICAS]);
        admin.alter_config(ResourceType::Topic, topic, &changes).await?;
    }
    Ok(())
}

/// Changes the configs of the brokers that are up, because only a running broker takes changes. A rate that remains on
/// a stopped broker has no effect without the topics' throttles.
async fn alter_brokers(
    admin: &Admin,
    brokers: &BTreeSet<NodeId>,
    changes: &[(String, ConfigChange)],
    console: &mut Console,
) -> Result<()> {
    let alive = admin.describe_cluster().await?.brokers;
    for broker in brokers {
        match alive.iter().any(|alive| alive.id == *broker) {
            true => admin.alter_config(ResourceType::Broker, &broker.to_string(), changes).await?,
            false => {
                console.error(format_args!("Broker {broker} is down: its throttle rates are unchanged."))
            }
        }
    }
    Ok(())
}

fn moves(plan: &Plan, current: &Plan, ongoing: &BTreeMap<TopicPartition, Reassignment>) -> Moves {
    let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
    let mut moves: Moves = ongoing
        .iter()
        .map(|(partition, moved)| {
            let to = set(&moved.adding);
            (partition.clone(), (&set(&moved.replicas) - &to, to))
        })
        .collect();
    for (partition, replicas) in &plan.partitions {
        let before = current.partitions.get(partition).map(|ids| set(ids)).unwrap_or_default();
        let entry = moves.entry(partition.clone()).or_insert_with(|| (before, BTreeSet::new()));
        entry.1 = &set(replicas) - &entry.0;
    }
    moves
}

/// Returns the leader and follower throttled replicas of a topic, as `partition:broker` lists.
fn throttled(moves: &Moves, topic: &str) -> [String; 2] {
    let of_topic = moves.iter().filter(|(partition, _)| *partition.topic == *topic);
    let (mut leaders, mut followers) = (BTreeSet::new(), BTreeSet::new());
    for (partition, (from, to)) in of_topic {
        let name = |id: &NodeId| format!("{}:{id}", partition.partition);
        leaders.extend(from.iter().map(name));
        followers.extend(to.iter().map(name));
    }
    [leaders, followers].map(|names| names.into_iter().collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_have_a_partition_lead_and_those_who_get_it_follow() {
        let plan = |replicas: &str| {
            let row = format!(r#"{{"partitions":[{{"topic":"t","partition":3,"replicas":[{replicas}]}}]}}"#);
            Plan::parse(&row).unwrap()
        };
        let ids = |ids: &[i32]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
        let all = moves(&plan("2,4"), &plan("1,2"), &BTreeMap::new());
        assert_eq!(throttled(&all, "t"), ["3:1,3:2", "3:4"]);
        let ongoing = Reassignment { replicas: ids(&[1, 2, 5]), adding: ids(&[5]), removing: ids(&[1]) };
        let ongoing = BTreeMap::from([(TopicPartition::new("t", 3), ongoing)]);
        let all = moves(&plan("2,4"), &plan("1,2,5"), &ongoing);
        assert_eq!(throttled(&all, "t"), ["3:1,3:2", "3:4"], "5 has nothing yet");
    }
}
