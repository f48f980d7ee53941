//! `--describe`: a table of a streams group's partitions, members or state.

use std::collections::HashMap;

use base::ids::{LeaderEpoch, Offset};
use client::admin::{ConsumerGroupDescription, GroupState, StreamsGroupDescription, StreamsTasks};
use client::{Admin, OffsetSpec, TopicPartition};
use protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;

use crate::console::Console;
use crate::failure::Result;
use crate::flags::Arguments;
use crate::tools::group_admin::{execution_exception, or_missing, print_error, print_lines, result_of};
use crate::tools::hash_order::partitions_in_hash_order;
use crate::tools::table::{Width, table};

/// Prints the view of a group that the flags choose. The default is its offsets.
pub(super) async fn print(
    admin: &Admin,
    description: &StreamsGroupDescription,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let (group, verbose) = (&description.group, arguments.has("verbose"));
    let lines = if arguments.has("topology") {
        topology(admin, group).await?
    } else if arguments.has("state") {
        match group.state {
            GroupState::Dead => {
                print_error(&format!("Streams group '{}' does not exist.", group.group_id), console)
            }
            GroupState::Empty => {
                print_error(&format!("Streams group '{}' has no active members.", group.group_id), console)
            }
            _ => {}
        }
        state(group, verbose)
    } else if group.members.is_empty() {
        // For an empty group, Kafka's tool prints nothing on standard output.
        console.error(format_args!("Streams group '{}' has no active members.", group.group_id));
        Vec::new()
    } else if arguments.has("members") {
        members(description, verbose)
    } else {
        offsets(admin, group, verbose).await?
    };
    print_lines(&lines, console);
    Ok(())
}

/// Asks the coordinator for the group's topology, and returns its description as lines.
async fn topology(admin: &Admin, group: &ConsumerGroupDescription) -> Result<Vec<String>> {
    let id = &group.group_id;
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![id.clone()],
        include_topology_description: true,
        ..Default::default()
    };
    let mut groups = admin.cluster().call(group.coordinator.id, &request).await?.groups;
    let Some(description) = groups.pop().and_then(|row| row.topology_description) else {
        return crate::failure::failed(format!(
            "No topology description is stored for streams group '{id}'."
        ));
    };

    let subtopologies = description
        .subtopologies
        .into_iter()
        .map(|subtopology| (format!("Sub-topology: {}", subtopology.subtopology_id), subtopology.nodes));
    let stores = description
        .global_stores
        .into_iter()
        .map(|store| ("Global store".to_owned(), vec![store.source, store.processor]));

    let mut lines = vec!["Topologies:".to_owned()];
    for (title, nodes) in subtopologies.chain(stores) {
        lines.push(format!("   {title}"));
        for node in nodes {
            // In the protocol, the node type 1 is a source and 3 a sink. Any other is shown as a processor.
            lines.push(match node.node_type {
                1 => format!("    Source: {} (topics: [{}])", node.name, node.source_topics.join(", ")),
                3 => format!("    Sink: {} (topic: {})", node.name, or_missing(node.sink_topic)),
                _ => format!("    Processor: {} (stores: [{}])", node.name, node.stores.join(", ")),
            });
            if !node.successors.is_empty() {
                lines.push(format!("      --> {}", node.successors.join(", ")));
            }
        }
    }
    Ok(lines)
}

fn state(group: &ConsumerGroupDescription, verbose: bool) -> Vec<String> {
    let coordinator = &group.coordinator;
    let mut columns = vec![
        ("GROUP", Width::Least(15)),
        ("COORDINATOR (ID)", Width::Least(25)),
        ("ASSIGNOR", Width::Least(15)),
        ("STATE", Width::Fixed(25)),
    ];
    let address = format!("{}:{} ({})", coordinator.host, coordinator.port, coordinator.id);
    let mut row = vec![group.group_id.clone(), address, group.assignor.clone(), group.state.to_string()];
    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(15)), ("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25))]);
        row.extend([or_missing(group.group_epoch), or_missing(group.target_assignment_epoch)]);
    }
    columns.push(("#MEMBERS", Width::Fixed(0)));
    row.push(group.members.len().to_string());
    table(&columns, &[row])
}

/// Returns the lines of the table of a group's members and their tasks.
fn members(description: &StreamsGroupDescription, verbose: bool) -> Vec<String> {
    let group = &description.group;
    // Each column with whether it is shown without `--verbose`.
    let columns = [
        (("GROUP", Width::Least(15)), true),
        (("TARGET-ASSIGNMENT-EPOCH", Width::Fixed(25)), false),
        (("TOPOLOGY-EPOCH", Width::Fixed(14)), false),
        (("MEMBER", Width::Least(15)), true),
        (("MEMBER-PROTOCOL", Width::Fixed(15)), false),
        (("MEMBER-EPOCH", Width::Fixed(15)), false),
        (("PROCESS", Width::Least(15)), true),
        (("CLIENT-ID", Width::Least(15)), true),
        (("ASSIGNMENTS", Width::Fixed(0)), true),
    ];

    let rows = group.members.iter().zip(&description.members).map(|(member, streams)| {
        let target = if verbose { tasks(&streams.target_tasks, "TARGET-") } else { String::new() };
        let cells = [
            group.group_id.clone(),
            or_missing(group.target_assignment_epoch),
            or_missing(description.topology_epoch),
            member.member_id.clone(),
            if member.upgraded == Some(false) { "classic" } else { "streams" }.to_owned(),
            or_missing(member.member_epoch),
            streams.process_id.clone(),
            member.client_id.clone(),
            tasks(&streams.tasks, "") + &target,
        ];
        cells
            .into_iter()
            .zip(&columns)
            .filter(|(_, (_, always))| *always || verbose)
            .map(|(cell, _)| cell)
            .collect()
    });

    let shown: Vec<_> =
        columns.iter().filter(|(_, always)| *always || verbose).map(|(column, _)| *column).collect();
    table(&shown, &rows.collect::<Vec<_>>())
}

/// Formats tasks as `ACTIVE: 0:[0,1]; 1:[2]; STANDBY: 0:[2]; `.
fn tasks(tasks: &StreamsTasks, prefix: &str) -> String {
    let mut text = String::new();
    for (role, tasks) in [("ACTIVE", &tasks.active), ("STANDBY", &tasks.standby), ("WARMUP", &tasks.warmup)] {
        if !tasks.is_empty() {
            text += &format!("{prefix}{role}: ");
        }
        for (subtopology, partitions) in tasks {
            let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
            text += &format!("{subtopology}:[{}]; ", partitions.join(","));
        }
    }
    text
}

/// Returns the lines of the table of the assigned partitions. Without a committed offset, the lag counts from the
/// start of the log.
async fn offsets(admin: &Admin, group: &ConsumerGroupDescription, verbose: bool) -> Result<Vec<String>> {
    let name = &group.group_id;
    let partitions =
        partitions_in_hash_order(group.members.iter().flat_map(|member| member.assignment.clone()));
    let starts = listed(admin, &partitions, OffsetSpec::Earliest).await?;
    let ends = listed(admin, &partitions, OffsetSpec::Latest).await?;
    let committed = result_of(admin.list_consumer_group_offsets(&[name]).await, name);
    let committed: HashMap<_, _> =
        committed.map_err(|error| execution_exception(&error))?.into_iter().collect();

    let mut columns =
        vec![("GROUP", Width::Least(15)), ("TOPIC", Width::Least(15)), ("PARTITION", Width::Fixed(10))];
    match verbose {
        true => columns.extend(
            ["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET", "OFFSET-LAG"]
                .map(|head| (head, Width::Fixed(15))),
        ),
        false => columns.push(("OFFSET-LAG", Width::Fixed(0))),
    }

    let rows = partitions.iter().map(|partition| {
        let (committed, end) = (committed.get(partition), ends[partition]);
        let offset = committed.map(|committed| committed.offset);
        let epoch =
            committed.map(|committed| committed.leader_epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
        let mut cells = vec![name.clone(), partition.topic.to_string(), partition.partition.to_string()];
        if verbose {
            cells.extend([or_missing(offset), or_missing(epoch), end.to_string()]);
        }
        cells.push((end.0 - offset.unwrap_or(starts[partition]).0).to_string());
        cells
    });
    Ok(table(&columns, &rows.collect::<Vec<_>>()))
}

async fn listed(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<HashMap<TopicPartition, Offset>> {
    let wanted: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let listed = admin.list_offsets(&wanted).await.map_err(|error| execution_exception(&error))?.into_iter();
    listed
        .map(|(partition, result)| {
            Ok((partition, result.map_err(|error| execution_exception(&error))?.offset))
        })
        .collect()
}
