//! `--describe`: prints a table for each group, of its partitions, its members or its state.

use std::collections::{BTreeMap, HashSet};

use base::ids::{LeaderEpoch, Offset};
use client::admin::{CommittedOffset, ConsumerGroupDescription, GroupState, MemberDescription};
use client::{Admin, OffsetSpec, TopicPartition};

use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::Arguments;
use crate::tools::exceptions::java_exception;
use crate::tools::group_admin::{by_topic, execution_exception, or_missing, print_paragraph as print};
use crate::tools::hash_order::names_in_hash_order;
use crate::tools::table::{Width, table};

/// Describes the groups, and prints the table that the flags choose for each. An error for any group fails the
/// command.
pub(super) async fn run(
    admin: &Admin,
    groups: &[String],
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    // The groups are checked in the order of a Java `HashMap`, which decides whose error is reported. They are printed
    // by name.
    let names = names_in_hash_order(groups.iter().map(String::as_str));
    let mut described = admin.describe_consumer_groups(&names).await;
    let mut groups = BTreeMap::new();
    for name in names {
        let group = described.remove(name).expect("each group has a result");
        groups.insert(name, group.map_err(|error| Failure::Error(java_exception(&error)))?);
    }

    let verbose = arguments.has("verbose");
    if arguments.has("members") {
        for group in groups.values() {
            print_state(group, console)?;
            print(&members(group, verbose), console);
        }
    } else if arguments.has("state") {
        for group in groups.values() {
            if print_state(group, console)? {
                print(&state(group, verbose), console);
            }
        }
    } else {
        // Complete all requests before printing anything.
        let mut tables = Vec::new();
        for group in groups.values() {
            tables.push((group, rows(admin, group).await?));
        }
        for (group, rows) in tables {
            if print_state(group, console)? && !rows.is_empty() {
                print(&offsets(&group.group_id, &rows, verbose), console);
            }
        }
    }
    Ok(())
}

/// Prints a notice about the group's state. Returns false if no table should follow.
fn print_state(group: &ConsumerGroupDescription, console: &mut Console) -> Result<bool> {
    let name = &group.group_id;
    match group.state {
        GroupState::Dead => {
            console.line(format_args!("\nError: Consumer group '{name}' does not exist."));
            return Ok(false);
        }
        GroupState::Empty => {
            console.error(format_args!("\nConsumer group '{name}' has no active members."));
        }
        GroupState::PreparingRebalance
        | GroupState::CompletingRebalance
        | GroupState::Assigning
        | GroupState::Reconciling => {
            console.error(format_args!("\nWarning: Consumer group '{name}' is rebalancing."));
        }
        GroupState::Stable => {}
        other => return failed(format!("Expected a valid consumer group state, but found '{other}'.")),
    }
    Ok(true)
}

/// A partition that a group has read or is reading.
struct Row<'a> {
    partition: TopicPartition,
    committed: Option<CommittedOffset>,
    end: Option<Offset>,
    /// The member to which the partition is assigned.
    member: Option<&'a MemberDescription>,
}

/// Returns the rows by member, the largest assignment first, followed by the unassigned partitions.
async fn rows<'a>(admin: &Admin, group: &'a ConsumerGroupDescription) -> Result<Vec<Row<'a>>> {
    let mut committed = admin.list_consumer_group_offsets(&[&group.group_id]).await;
    let committed = committed.remove(&group.group_id).expect("each group has a result");
    let committed: BTreeMap<_, _> =
        committed.map_err(|error| execution_exception(&error))?.into_iter().collect();

    let mut readers: Vec<_> = group.members.iter().filter(|member| !member.assignment.is_empty()).collect();
    readers.sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));
    let mut read = HashSet::new();
    let mut rows = Vec::new();
    for member in readers {
        read.extend(&member.assignment);
        let mut partitions = member.assignment.clone();
        partitions.sort();
        rows.extend(partitions.into_iter().map(|partition| (partition, Some(member))));
    }
    rows.extend(
        committed
            .keys()
            .filter(|partition| !read.contains(partition))
            .map(|partition| (partition.clone(), None)),
    );

    let ends = ends(admin, rows.iter().map(|(partition, _)| partition)).await?;
    let row = |(partition, member)| {
        let (committed, end) = (committed.get(&partition).cloned(), ends.get(&partition).copied());
        Row { partition, committed, end, member }
    };
    Ok(rows.into_iter().map(row).collect())
}

/// Returns the end offsets of the partitions that have a leader.
async fn ends(
    admin: &Admin,
    partitions: impl Iterator<Item = &TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Offset>> {
    let partitions: HashSet<_> = partitions.collect();
    let mut topics: Vec<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    topics.sort_unstable();
    topics.dedup();

    let mut asked = Vec::new();
    for topic in admin.describe_topics(&topics).await.map_err(|error| execution_exception(&error))? {
        let topic = topic.map_err(|error| execution_exception(&error))?;
        for row in topic.partitions.iter().filter(|row| row.leader.is_some()) {
            let partition = TopicPartition { topic: topic.name.clone(), partition: row.index };
            if partitions.contains(&partition) {
                asked.push((partition, OffsetSpec::Latest));
            }
        }
    }

    let listed = admin.list_offsets(&asked).await.map_err(|error| execution_exception(&error))?;
    let end = |(partition, result): (_, client::error::Result<client::admin::ListedOffset>)| match result {
        Ok(result) => Ok((partition, result.offset)),
        Err(error) => Err(execution_exception(&error)),
    };
    listed.into_iter().map(end).collect()
}

/// Returns the lines of the table of a group's offsets. `verbose` adds the leader epochs.
fn offsets(group: &str, rows: &[Row<'_>], verbose: bool) -> Vec<String> {
    let mut columns = vec![
        ("GROUP", Width::Least(15)),
        ("TOPIC", Width::Least(15)),
        ("PARTITION", Width::Fixed(10)),
        ("CURRENT-OFFSET", Width::Fixed(15)),
        ("LOG-END-OFFSET", Width::Fixed(15)),
        ("LAG", Width::Fixed(15)),
        ("CONSUMER-ID", Width::Least(15)),
        ("HOST", Width::Least(15)),
        ("CLIENT-ID", Width::Fixed(0)),
    ];
    let mut cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            let committed = row.committed.as_ref().map(|committed| committed.offset);
            vec![
                group.to_owned(),
                row.partition.topic.to_string(),
                row.partition.partition.to_string(),
                or_missing(committed),
                or_missing(row.end),
                or_missing(committed.zip(row.end).map(|(committed, end)| end.0 - committed.0)),
                or_missing(row.member.map(|member| &member.member_id)),
                or_missing(row.member.map(|member| &member.host)),
                or_missing(row.member.map(|member| &member.client_id)),
            ]
        })
        .collect();

    if verbose {
        columns.insert(3, ("LEADER-EPOCH", Width::Fixed(15)));
        for (cells, row) in cells.iter_mut().zip(rows) {
            let epoch = row.committed.as_ref().map(|committed| committed.leader_epoch);
            cells.insert(3, or_missing(epoch.filter(|epoch| *epoch != LeaderEpoch::NONE)));
        }
    }
    table(&columns, &cells)
}

/// Returns the lines of the table of a group's members. `verbose` adds their epochs and assignments.
fn members(group: &ConsumerGroupDescription, verbose: bool) -> Vec<String> {
    let has_static_members = group.members.iter().any(|member| member.group_instance_id.is_some());

    // A member is upgraded if it uses the consumer protocol of KIP-848, and not the classic one.
    let has_member = |upgraded| group.members.iter().any(|member| member.upgraded == Some(upgraded));
    let has_both_protocols = has_member(true) && has_member(false);

    let mut columns = vec![("GROUP", Width::Least(15)), ("CONSUMER-ID", Width::Least(15))];
    columns.extend(has_static_members.then_some(("GROUP-INSTANCE-ID", Width::Least(17))));
    columns.extend([
        ("HOST", Width::Least(15)),
        ("CLIENT-ID", Width::Least(15)),
        ("#PARTITIONS", Width::Fixed(15)),
    ]);
    if verbose {
        columns.extend([
            ("CURRENT-EPOCH", Width::Fixed(15)),
            ("CURRENT-ASSIGNMENT", Width::Least(20)),
            ("TARGET-EPOCH", Width::Fixed(15)),
            ("TARGET-ASSIGNMENT", Width::Least(20)),
        ]);
        columns.extend(has_both_protocols.then_some(("UPGRADED", Width::Fixed(0))));
    } else {
        // Kafka's lines end with a blank here.
        columns.push(("", Width::Fixed(0)));
    }

    let row = |member: &MemberDescription| {
        let mut cells = vec![group.group_id.clone(), member.member_id.clone()];
        cells.extend(has_static_members.then(|| member.group_instance_id.clone().unwrap_or_default()));
        cells.extend([member.host.clone(), member.client_id.clone(), member.assignment.len().to_string()]);
        if verbose {
            cells.extend([
                or_missing(member.member_epoch),
                or_missing(by_topic(&member.assignment)),
                or_missing(group.target_assignment_epoch),
                or_missing(by_topic(member.target_assignment.as_deref().unwrap_or_default())),
            ]);
            cells.extend(has_both_protocols.then(|| or_missing(member.upgraded)));
        } else {
            cells.push(String::new());
        }
        cells
    };
    let rows: Vec<_> = group.members.iter().map(row).collect();
    table(&columns, &rows)
}

fn state(group: &ConsumerGroupDescription, verbose: bool) -> Vec<String> {
    let coordinator = &group.coordinator;
    let mut columns = vec![
        ("GROUP", Width::Least(15)),
        ("COORDINATOR (ID)", Width::Least(25)),
        ("ASSIGNMENT-STRATEGY", Width::Fixed(20)),
        ("STATE", Width::Fixed(20)),
    ];
    let mut row = vec![
        group.group_id.clone(),
        format!("{}:{}  ({})", coordinator.host, coordinator.port, coordinator.id),
        or_missing((!group.assignor.is_empty()).then_some(&group.assignor)),
        group.state.to_string(),
    ];

    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(15)), ("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25))]);
        row.extend([or_missing(group.group_epoch), or_missing(group.target_assignment_epoch)]);
    }
    columns.push(("#MEMBERS", Width::Fixed(0)));
    row.push(group.members.len().to_string());
    table(&columns, &[row])
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::NodeId;
    use client::admin::GroupType;
    use client::cluster::Broker;

    fn partitions(topic: &str, partitions: &[i32]) -> Vec<TopicPartition> {
        partitions.iter().map(|index| TopicPartition::new(topic, *index)).collect()
    }

    /// Returns a group in which one member uses the consumer protocol (KIP-848).
    fn mixed() -> ConsumerGroupDescription {
        let member = |id: &str, client: &str, assignment: &[i32], target: &[i32]| MemberDescription {
            member_id: id.to_owned(),
            group_instance_id: None,
            rack_id: None,
            client_id: client.to_owned(),
            host: "/127.0.0.1".to_owned(),
            assignment: partitions("orders", assignment),
            target_assignment: Some(partitions("orders", target)),
            member_epoch: Some(2),
            upgraded: Some(client == "mx2"),
        };
        ConsumerGroupDescription {
            group_id: "mixed".to_owned(),
            group_type: GroupType::Consumer,
            state: GroupState::Reconciling,
            assignor: "uniform".to_owned(),
            coordinator: Broker { id: NodeId(1), host: "127.0.0.1".to_owned(), port: 23000, rack: None },
            group_epoch: Some(3),
            target_assignment_epoch: Some(2),
            members: vec![
                member("8VGKc8bdTA-3lDfoPYgNOg", "mx2", &[], &[2]),
                member("mx1-484c05e2-c5fd-4c4b-a1a5-bfe2994ca8dd", "mx1", &[1, 0], &[0, 1]),
            ],
        }
    }

    /// Lines that Apache Kafka's tool printed for the same groups.
    #[test]
    fn tables_look_like_kafkas() {
        let check = |lines: Vec<String>, expect: &str| assert_eq!(lines.join("\n"), expect);
        let mut group = mixed();
        check(
            members(&group, true),
            concat!(
                "GROUP           CONSUMER-ID                              HOST            CLIENT-ID       #PARTITIONS     \
             CURRENT-EPOCH   CURRENT-ASSIGNMENT   TARGET-EPOCH    TARGET-ASSIGNMENT    UPGRADED\n",
                "mixed           8VGKc8bdTA-3lDfoPYgNOg                   /127.0.0.1      mx2             0               \
             2               -                    2               orders:2             true\n",
                "mixed           mx1-484c05e2-c5fd-4c4b-a1a5-bfe2994ca8dd /127.0.0.1      mx1             2               \
             2               orders:0,1           2               orders:0,1           false"
            ),
        );
        check(
            state(&group, true),
            concat!(
                "GROUP           COORDINATOR (ID)          ASSIGNMENT-STRATEGY  STATE                GROUP-EPOCH     \
             TARGET-ASSIGNMENT-EPOCH   #MEMBERS\n",
                "mixed           127.0.0.1:23000  (1)      uniform              Reconciling          3               \
             2                         2"
            ),
        );
        group.members.remove(1);
        group.members[0].group_instance_id = Some("inst-2".to_owned());
        check(
            members(&group, false),
            concat!(
                "GROUP           CONSUMER-ID            GROUP-INSTANCE-ID HOST            CLIENT-ID       #PARTITIONS     \n",
                "mixed           8VGKc8bdTA-3lDfoPYgNOg inst-2            /127.0.0.1      mx2             0               "
            ),
        );
    }

    #[test]
    fn rows_tell_who_reads_and_how_far() {
        let group = mixed();
        let row = |index: usize, committed: Option<i64>, end: Option<i64>, member| Row {
            partition: partitions("orders", &[0, 1, 2])[index].clone(),
            committed: committed.map(|offset| CommittedOffset {
                offset: Offset(offset),
                leader_epoch: LeaderEpoch(index as i32 - 1),
                metadata: String::new(),
            }),
            end: end.map(Offset),
            member,
        };
        let rows = [
            row(0, Some(100), Some(300), Some(&group.members[0])),
            row(1, Some(7), None, None),
            row(2, None, Some(5), None),
        ];
        let lines = offsets("mixed", &rows, true);
        let cells: Vec<Vec<&str>> = lines.iter().map(|line| line.split_whitespace().collect()).collect();
        let reader = ["8VGKc8bdTA-3lDfoPYgNOg", "/127.0.0.1", "mx2"];
        assert_eq!(cells[1][2..], [&["0", "-", "100", "300", "200"], &reader[..]].concat());
        assert_eq!(cells[2][2..], ["1", "0", "7", "-", "-", "-", "-", "-"]);
        assert_eq!(cells[3][2..], ["2", "-", "-", "5", "-", "-", "-", "-"]);
        assert_eq!(offsets("mixed", &rows, false)[1].split_whitespace().nth(3), Some("100"));
    }
}
