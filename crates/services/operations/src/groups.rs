//! Groups of every type: members, lag and offset resets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use client::admin::{GroupState, GroupType, MemberDescription};
use client::{Admin, Offset, TopicPartition};
use serde::Serialize;

use crate::offset_snapshot::{self, Backlog, Group, Topics};
use crate::offset_targets::{self, OffsetTarget, Targets};
use crate::{Error, ErrorKind, Position, Result, Session, position, records, time};

/// A group as a whole. The figures are `None` if the group reads no topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The group id.
    pub name: String,
    /// The group type, such as `classic` or `share`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol: String,
    /// The group's state, such as `Stable`.
    pub state: String,
    /// The number of members, if they can be described.
    pub members: Option<usize>,
    /// The topics that the group reads.
    pub topics: Vec<String>,
    /// The number of offsets after the group's commits.
    pub lag: Option<i64>,
    /// The upper bound of the lag, if that is known.
    pub lag_at_most: Option<i64>,
    /// The number of offsets after the group's commits that were deleted before it read them.
    pub deleted_unread: Option<i64>,
    /// Why `lag` may be incomplete or misleading.
    pub warnings: Vec<String>,
    /// Whether one of the services uses the group for its own work.
    pub is_internal: bool,
}

/// The result of [`describe`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Description {
    /// The group.
    #[serde(flatten)]
    pub summary: Summary,
    /// The highest `lag_ms` of the group's partitions.
    pub lag_ms: Option<i64>,
    /// The partitions in which the group has an offset or a member.
    pub offsets: Vec<OffsetRow>,
    /// The group's members.
    pub member_details: Vec<Member>,
}

/// A group's position in a partition.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct OffsetRow {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset.
    pub offset: Option<i64>,
    /// The log start offset.
    pub start: Option<i64>,
    /// The high watermark.
    pub end: Option<i64>,
    /// The offsets after the commit.
    pub lag: Option<i64>,
    /// The age of the first record after the commit.
    pub lag_ms: Option<i64>,
    /// The client to which the partition is assigned.
    pub client_id: Option<String>,
}

/// A member of a group.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Member {
    /// The member id.
    pub id: String,
    /// The member's `group.instance.id`.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The address from which the member connects.
    pub host: String,
    /// The assigned partitions, as `TOPIC-INDEX`.
    pub assignment: Vec<String>,
}

/// The planned change of one committed offset.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct OffsetReset {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset.
    pub offset: Option<i64>,
    /// The offset to commit.
    pub new_offset: i64,
    /// The lag afterwards.
    pub new_lag: i64,
}

/// A committed offset.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct CommittedOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The next offset to read.
    pub offset: i64,
}

/// Lists the groups.
///
/// # Errors
/// An unreachable cluster.
pub async fn list(session: &Session) -> Result<Vec<Summary>> {
    let admin = session.admin().await?;
    let mut groups = offset_snapshot::groups(admin, None).await?;
    let members = add_members(admin, &mut groups).await;
    let topics = topics_of(
        admin,
        groups.iter().flat_map(|group| group.offsets.keys().chain(&group.assigned)).collect(),
    )
    .await?;
    Ok(groups.iter().map(|group| summary(group, members.get(&group.listing.group_id), &topics)).collect())
}

/// Returns all groups with the partitions of their members.
pub(crate) async fn with_assignments(admin: &Admin) -> Result<Vec<Group>> {
    let mut groups = offset_snapshot::groups(admin, None).await?;
    add_members(admin, &mut groups).await;
    Ok(groups)
}

/// Sets each group's assigned partitions. Returns the members by group id, for the groups that could be described.
async fn add_members(admin: &Admin, groups: &mut [Group]) -> HashMap<String, Vec<MemberDescription>> {
    let mut all = members(admin, groups).await;
    for group in groups {
        if is_empty(group) {
            all.insert(group.listing.group_id.clone(), Vec::new());
        }
        let own = all.get(&group.listing.group_id).into_iter().flatten();
        group.assigned = own.flat_map(|member| member.assignment.iter().cloned()).collect();
    }
    all
}

/// Whether the group belongs to SQL's queries and views, to Connect's workers or to the schema registry.
pub(crate) fn is_internal(group: &Group) -> bool {
    group.listing.group_id.starts_with("_confluent-ksql-")
        || ["connect", "sr"].contains(&&*group.listing.protocol_type)
}

pub(crate) fn is_empty(group: &Group) -> bool {
    group.listing.state == Some(GroupState::Empty)
}

fn summary(group: &Group, members: Option<&Vec<MemberDescription>>, topics: &Topics) -> Summary {
    let (listing, lags) = (&group.listing, group.backlogs(topics));
    let total = (!lags.is_empty()).then(|| lags.values().copied().sum::<Backlog>());
    Summary {
        name: listing.group_id.clone(),
        kind: listing.group_type.unwrap_or(GroupType::Classic).to_string().to_lowercase(),
        protocol: listing.protocol_type.clone(),
        state: listing.state.unwrap_or(GroupState::Unknown).to_string(),
        members: members.map(Vec::len),
        topics: lags.keys().map(ToString::to_string).collect(),
        lag: total.map(|total| total.lag),
        lag_at_most: total.and_then(|total| total.at_most()),
        deleted_unread: total.map(|total| total.deleted),
        warnings: total.unwrap_or_default().warnings(),
        is_internal: is_internal(group),
    }
}

async fn members(admin: &Admin, groups: &[Group]) -> HashMap<String, Vec<MemberDescription>> {
    let ids = |test: fn(Option<GroupType>) -> bool| {
        let chosen = groups.iter().filter(|group| test(group.listing.group_type) && !is_empty(group));
        chosen.map(|group| group.listing.group_id.as_str()).collect::<Vec<_>>()
    };
    let consumers = admin
        .describe_consumer_groups(&ids(|kind| !matches!(kind, Some(GroupType::Share | GroupType::Streams))))
        .await;
    let share = admin.list_share_group_members(&ids(|kind| kind == Some(GroupType::Share))).await;
    let streams = admin.list_streams_group_members(&ids(|kind| kind == Some(GroupType::Streams))).await;
    let consumers = consumers.into_iter().map(|(id, group)| (id, group.map(|group| group.members)));
    consumers.chain(share).chain(streams).filter_map(|(id, members)| Some((id, members.ok()?))).collect()
}

/// Returns the topics of these partitions, with the offsets of both ends.
pub(crate) async fn topics_of(admin: &Admin, partitions: Vec<&TopicPartition>) -> Result<Topics> {
    let names: BTreeSet<Arc<str>> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    let mut topics = offset_snapshot::layout(admin, Some(&Vec::from_iter(names))).await?;
    offset_snapshot::add_starts(admin, &mut topics).await?;
    offset_snapshot::add_ends(admin, &mut topics).await?;
    Ok(topics)
}

/// Describes a group. `lag_ms` is the age of the oldest record that it has not committed; it needs permission to read the topic.
///
/// # Errors
/// The group does not exist, or the principal may not describe it.
pub async fn describe(session: &Session, name: &str) -> Result<Description> {
    let admin = session.admin().await?;
    let mut groups = offset_snapshot::groups(admin, Some(name)).await?;
    let members = add_members(admin, &mut groups).await.remove(name);
    let group = groups.first().ok_or_else(|| not_found(name))?;

    let owners: BTreeMap<_, _> = members
        .iter()
        .flatten()
        .flat_map(|member| member.assignment.iter().map(move |partition| (partition, member)))
        .collect();
    let partitions: BTreeSet<&TopicPartition> = group.offsets.keys().chain(owners.keys().copied()).collect();
    let topics = topics_of(admin, partitions.iter().copied().collect()).await?;

    // The first unread record gives the lag in time. A partition without one has only markers or gaps in its lag.
    let lagging = group.offsets.iter().filter(|(partition, _)| group.lag(&topics, partition) > Some(0));
    let unread = records::first_records(
        session,
        lagging.map(|(partition, offset)| (partition.clone(), *offset)).collect(),
    )
    .await
    .unwrap_or_default();

    // `Some(None)` means that only markers follow. A partition that was not read has a known lag in time only if it
    // has no lag.
    let lag_ms = |partition: &TopicPartition| match unread.get(partition) {
        Some(Some(next)) => (next.timestamp >= 0).then(|| (time::now_ms() - next.timestamp).max(0)),
        Some(None) => Some(0),
        None => group.lag(&topics, partition).filter(|lag| *lag == 0),
    };

    let mut summary = summary(group, members.as_ref(), &topics);
    let caught_up = unread.iter().filter(|(_, next)| next.is_none());
    let markers: i64 = caught_up.filter_map(|(partition, _)| group.lag(&topics, partition)).sum();
    if markers > 0 {
        summary
            .warnings
            .push(format!("Offsets in the lag that hold no record, such as transaction markers: {markers}."));
    }

    let offsets = partitions.iter().map(|partition| OffsetRow {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        offset: group.offsets.get(partition).copied(),
        start: offset_snapshot::find(&topics, partition).and_then(|found| found.start),
        end: offset_snapshot::find(&topics, partition).and_then(|found| found.end),
        lag: group.lag(&topics, partition),
        lag_ms: lag_ms(partition),
        client_id: owners.get(partition).map(|member| member.client_id.clone()),
    });
    let details = members.iter().flatten().map(|member| {
        let assignment: Vec<_> = member.assignment.iter().map(ToString::to_string).collect();
        Member {
            id: member.member_id.clone(),
            instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assignment,
        }
    });

    Ok(Description {
        summary,
        lag_ms: partitions.iter().filter_map(|partition| lag_ms(partition)).max(),
        offsets: offsets.collect(),
        member_details: details.collect(),
    })
}

/// Deletes a group that has no members, with its offsets.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn delete(session: &Session, name: &str) -> Result<()> {
    Ok(session
        .admin()
        .await?
        .delete_consumer_groups(&[name])
        .await
        .into_values()
        .collect::<Result<(), _>>()?)
}

fn not_found(name: &str) -> Error {
    Error::new(ErrorKind::NotFound, format!("Group '{name}' does not exist, or you may not describe it."))
}

async fn find(session: &Session, name: &str) -> Result<Group> {
    offset_snapshot::groups(session.admin().await?, Some(name)).await?.pop().ok_or_else(|| not_found(name))
}

fn is_share(group: &Group) -> bool {
    group.listing.group_type == Some(GroupType::Share)
}

fn committed_offset((partition, offset): (&TopicPartition, &i64)) -> CommittedOffset {
    CommittedOffset { topic: partition.topic.to_string(), partition: partition.partition.0, offset: *offset }
}

/// Parses `TOPIC` or `TOPIC:PARTITION,…`.
fn parse_scope(entry: &str) -> Result<(&str, Vec<i32>)> {
    let (topic, indexes) = entry.split_once(':').unwrap_or((entry, ""));
    Ok((topic, records::parse_partitions(indexes)?))
}

fn offsets_to_delete(group: &Group, scope: &[String]) -> Result<Vec<CommittedOffset>> {
    if scope.is_empty() {
        return Err(Error::invalid("Name a topic."));
    }
    let mut chosen = BTreeMap::new();
    for entry in scope {
        let (topic, indexes) = parse_scope(entry)?;
        if is_share(group) && !indexes.is_empty() {
            return Err(Error::invalid(
                "The offsets of a share group can only be deleted for a whole topic.",
            ));
        }
        let is_named = |partition: &TopicPartition| {
            *partition.topic == *topic && (indexes.is_empty() || indexes.contains(&partition.partition.0))
        };
        if !group.offsets.keys().any(is_named) {
            let name = &group.listing.group_id;
            return Err(Error::new(
                ErrorKind::NotFound,
                format!("Group '{name}' has no offsets in {entry}."),
            ));
        }
        chosen.extend(group.offsets.iter().filter(|(partition, _)| is_named(partition)));
    }
    Ok(chosen.into_iter().map(committed_offset).collect())
}

/// Returns the offsets that [`delete_offsets`] would delete.
///
/// # Errors
/// The group does not exist, or has no offset for an entry of `scope`.
pub async fn plan_offset_deletion(
    session: &Session,
    name: &str,
    scope: &[String],
) -> Result<Vec<CommittedOffset>> {
    offsets_to_delete(&find(session, name).await?, scope)
}

/// Deletes some of a group's offsets, and returns them. `scope` has entries `TOPIC` or `TOPIC:PARTITION,…`.
///
/// # Errors
/// Those of [`plan_offset_deletion`], or a member of the group subscribes to the topic.
pub async fn delete_offsets(session: &Session, name: &str, scope: &[String]) -> Result<Vec<CommittedOffset>> {
    let admin = session.admin().await?;
    let group = find(session, name).await?;
    let offsets = offsets_to_delete(&group, scope)?;

    if is_share(&group) {
        let mut topics: Vec<&str> = offsets.iter().map(|row| row.topic.as_str()).collect();
        topics.dedup();
        for (topic, result) in admin.delete_share_group_offsets(name, &topics).await? {
            result.map_err(|error| Error::from(error).at(topic))?;
        }
    } else {
        let partitions: Vec<_> =
            offsets.iter().map(|row| TopicPartition::new(&*row.topic, row.partition)).collect();
        for (partition, result) in admin.delete_consumer_group_offsets(name, &partitions).await? {
            result.map_err(|error| Error::from(error).at(partition))?;
        }
    }
    Ok(offsets)
}

/// Creates the consumer group `target` with the offsets of `source`, and returns them.
///
/// # Errors
/// The source has no offsets or is a share group, or the target has offsets.
pub async fn copy(session: &Session, source: &str, target: &str) -> Result<Vec<CommittedOffset>> {
    let group = find(session, source).await?;
    if group.offsets.is_empty() || is_share(&group) {
        return Err(Error::invalid(format!("'{source}' is not a consumer group with committed offsets.")));
    }
    let existing = offset_snapshot::groups(session.admin().await?, Some(target)).await?;
    if existing.iter().any(|group| !group.offsets.is_empty()) {
        return Err(Error::new(ErrorKind::Conflict, format!("Group '{target}' already has offsets.")));
    }
    let offsets =
        group.offsets.iter().map(|(partition, offset)| (partition.clone(), Offset(*offset))).collect();
    reset(session, target, &offsets).await?;
    Ok(group.offsets.iter().map(committed_offset).collect())
}

/// Computes the new offsets of a group without changing them. `scope` has entries `TOPIC` or `TOPIC:PARTITION,…`; if it is empty, it is all
/// partitions for which the group has offsets.
///
/// # Errors
/// A group that has members, an unknown topic or partition, or a partition without a leader.
pub async fn plan_reset(
    session: &Session,
    name: &str,
    scope: &[String],
    to: Position,
) -> Result<Vec<OffsetReset>> {
    let admin = session.admin().await?;

    // A group that does not exist yet can be reset too, and has no current offsets.
    let group = offset_snapshot::groups(admin, Some(name)).await?.pop();
    let state = group.as_ref().and_then(|group| group.listing.state);
    if let Some(state) = state
        && !matches!(state, GroupState::Empty | GroupState::Dead)
    {
        return Err(Error::new(
            ErrorKind::Conflict,
            format!("Group '{name}' has members (it is {state}). Stop them first."),
        ));
    }

    let current = group.map(|group| group.offsets).unwrap_or_default();
    let mut partitions: BTreeSet<TopicPartition> = BTreeSet::new();
    if scope.is_empty() {
        partitions.extend(current.keys().cloned());
    }
    for entry in scope {
        let (topic, indexes) = parse_scope(entry)?;
        let indexes =
            records::choose_partitions(topic, &offset_snapshot::layout_of(admin, topic).await?, &indexes)?;
        partitions.extend(indexes.into_iter().map(|index| TopicPartition::new(topic, index)));
    }
    if partitions.is_empty() {
        return Err(Error::invalid(format!("Group '{name}' has no offsets. Name a topic.")));
    }

    let topics = topics_of(admin, partitions.iter().collect()).await?;
    let logs = position::logs(&topics, partitions)?;

    // In a reset, `-10` and `+10` count from the committed offset, and not from an end of the log.
    let shift = match to {
        Position::Back(count) => Some(-count),
        Position::Forward(count) => Some(count),
        _ => None,
    };

    // `check_reached` refuses an offset that is beyond the log end of every partition.
    if shift.is_none() {
        to.check_reached(logs.values().map(|log| log.end))?;
    }

    let mut targets = Targets::new();
    for (partition, log) in &logs {
        let target = match (shift, current.get(partition)) {
            (None, _) => to.target(log),
            (Some(count), Some(offset)) => OffsetTarget::shifted(*offset, count),
            (Some(_), None) => {
                return Err(Error::invalid(format!("The group has no offset in {partition} to shift.")));
            }
        };
        targets.insert(partition.clone(), target);
    }

    let resolved = offset_targets::resolve_in_logs(admin, &targets, &logs).await?;
    let plan = resolved.iter().map(|(partition, resolved)| OffsetReset {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        offset: current.get(partition).copied(),
        new_offset: resolved.offset.0,
        new_lag: logs[partition].end - resolved.offset.0,
    });
    Ok(plan.collect())
}

/// Commits exactly these offsets, which [`plan_reset`] has computed.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn reset(session: &Session, name: &str, offsets: &BTreeMap<TopicPartition, Offset>) -> Result<()> {
    let admin = session.admin().await?;
    let results = match offset_snapshot::groups(admin, Some(name))
        .await?
        .pop()
        .and_then(|group| group.listing.group_type)
    {
        Some(GroupType::Share) => admin.alter_share_group_offsets(name, offsets).await?,
        _ => admin.alter_consumer_group_offsets(name, offsets).await?,
    };
    results
        .into_iter()
        .try_for_each(|(partition, result)| result.map_err(|error| Error::from(error).at(partition)))
}
