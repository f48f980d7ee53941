//! Copies the offsets of groups.
//!
//! Invariants, checked by the simulator's world `mirrors`:
//! - A copied offset lies within the committed part of the copy. With a higher offset, a group would skip the records
//!   that are written after a failover.
//! - Progress that a group has made in this cluster is never undone, except by a truncation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::time::MonoTime;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use reports::mirrors::{CoordinatorReport, PartitionReport, PartitionState, STALE_MS};

use super::group_offsets::{self, CONCURRENCY, Group, Offsets};
use super::own_groups::uncopied_groups;
use super::{Coordinator, is_following, note};
use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::local::PartitionKey;
use crate::mirror::View;

/// The interval between passes of the kind [`Pass::Repair`].
const REPAIR_MS: i64 = 5000;
/// The interval between passes of the kind [`Pass::Renewal`].
const RENEWAL_MS: i64 = 3_600_000;
/// The note for a group whose offsets here are ahead of the source's.
const AHEAD: &str = "is further here than at the source, and is not moved back";
pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub(super) type Reports = BTreeMap<PartitionKey, PartitionReport>;

/// Which offsets a copy commits.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pass {
    /// The offsets that have changed at the source.
    Changes,
    /// Also the offsets that were deleted or moved back in this cluster.
    Repair,
    /// All offsets, so that they do not expire.
    Renewal,
}

/// What the coordinator remembers about the group offsets that it has copied.
#[derive(Default)]
pub(super) struct GroupCopies {
    /// The offsets here that are known to be copies.
    written: RefCell<BTreeMap<String, Offsets>>,
    /// Since when each topic in `written` has been a copy.
    topics: RefCell<BTreeMap<String, i64>>,
    /// The entries of `groups.include` that match no group.
    unmatched: RefCell<Vec<String>>,
    /// For each group that differs from the source's, a note that says how.
    notes: RefCell<BTreeMap<String, &'static str>>,
    /// The idle groups with offsets here that are not copied: see [`uncopied_groups`].
    uncopied: RefCell<BTreeSet<String>>,
    /// When the last successful pass began.
    copied_at: Cell<Option<MonoTime>>,
    pub(super) error: RefCell<Option<Error>>,
}

impl Coordinator {
    /// Copies the group offsets at the configured interval, while any topic follows the source.
    pub(super) async fn keep_groups_copied(&self) {
        let mirror = &self.mirror;
        let mut repaired_at = self.started_at;
        let mut renewed_at = self.started_at;

        loop {
            let view = mirror.view();
            let began = mirror.local.now();
            if view.topics.values().any(|topic| is_following(topic.stored.state)) {
                // A pass commits the offsets that have changed at the source. A repair also restores those that were
                // changed here, and a renewal commits all of them, so that they do not expire.
                let pass = if mirror.local.ms_since(renewed_at) >= RENEWAL_MS {
                    renewed_at = began;
                    Pass::Renewal
                } else if mirror.local.ms_since(repaired_at) >= REPAIR_MS {
                    repaired_at = began;
                    Pass::Repair
                } else {
                    Pass::Changes
                };

                // `false` asks for no stable read: an open transaction at the source is not an error.
                let mut groups = self.source_groups(&view, false).await;
                let mut reports = mirror.local.partition_reports(&mirror.name).await;
                // Only partitions that are mirroring get offsets. In any other state, the source's offsets may refer
                // to other records than the copy has.
                reports.retain(|(topic, _), report| {
                    report.state == PartitionState::Mirroring
                        && view.topics.get(topic).is_some_and(|topic| is_following(topic.stored.state))
                });

                let result = self.copy_groups(&view, &mut groups, &reports, pass).await;
                if result.is_ok() {
                    self.groups.copied_at.set(Some(began));
                }
                self.groups.error.replace(result.err());

                // The groups that only this cluster has are looked for only after a complete read, because a group
                // that could not be read would seem to be missing at the source.
                if pass == Pass::Repair && groups.iter().all(Result::is_ok) {
                    self.note_uncopied_groups(&groups, &reports).await;
                }
            } else {
                self.groups.error.take();
                self.groups.uncopied.take();
            }

            // The pause is at least 50 ms, even after a pass that took longer than the interval.
            let pause_ms = (mirror.settings.groups_interval_ms - mirror.local.ms_since(began)).max(50);
            mirror.local.host.sleep(pause_ms).await;
        }
    }

    /// Finds the groups that only this cluster has, and forgets those that neither has. A group that the source no
    /// longer lists keeps its offsets, because the mirror's login may only have lost a permission.
    async fn note_uncopied_groups(&self, at_source: &[Result<Group>], reports: &Reports) {
        let copied = at_source.iter().flatten().map(|group| group.id.as_str()).collect();
        // An error is ignored, because the next repair pass tries again.
        let Ok(uncopied) = uncopied_groups(&self.mirror, &copied, reports).await else { return };
        self.groups
            .written
            .borrow_mut()
            .retain(|id, _| copied.contains(id.as_str()) || uncopied.contains(id));
        self.groups.notes.borrow_mut().retain(|id, _| copied.contains(id.as_str()));
        self.groups.uncopied.replace(uncopied);
    }

    /// Returns the source's groups with their offsets for the topics of `view`, and an error for each group or broker
    /// that cannot be read. A stable read (`is_stable`) is for a change of a topic's state: offsets in an open
    /// transaction are then an error.
    pub(super) async fn source_groups(&self, view: &View, is_stable: bool) -> Vec<Result<Group>> {
        let (source, filter) = (&self.mirror.source, &self.mirror.settings.groups);
        let topics: Vec<&str> = view.topics.keys().map(String::as_str).chain([OFFSETS_TOPIC]).collect();
        let metadata = match source.metadata(Some(&topics)).await {
            Ok(metadata) => metadata,
            Err(error) => return vec![Err(error)],
        };

        // A group coordinator that has just restarted lists no groups and no error, but it does not lead its
        // partitions of the offsets topic either. So a stable read checks those leaders before and after it lists the
        // groups.
        let indexes = metadata
            .topics
            .get(OFFSETS_TOPIC)
            .filter(|_| is_stable)
            .map_or(0, |topic| topic.partitions.len() as i32);
        let routes: Vec<_> =
            (0..indexes).flat_map(|index| metadata.route(&(OFFSETS_TOPIC.to_owned(), index), None)).collect();
        let leader_error = async || {
            let ends = source.offsets(&routes, crate::source::LATEST).await;
            routes.iter().find_map(|route| ends.of(&route.key).err())
        };
        let earlier_error = leader_error().await;

        let read = |address: &String| {
            group_offsets::read_all(source.connections.to(address), |id| filter.selects(&[id]), is_stable)
        };
        let mut groups: Vec<_> =
            join_all(metadata.brokers.values().map(read)).await.into_iter().flatten().collect();
        let ids = groups.iter().flatten().map(|group| group.id.as_str()).collect();
        self.groups.unmatched.replace(filter.include.unmatched(&ids).into_iter().cloned().collect());

        let is_copied = |name: &str| {
            view.topics.get(name).is_some_and(|topic| metadata.topic(name, topic.source_id()).is_ok())
        };

        // Errors are kept, and so are the groups that still have offsets or members for the copied topics.
        groups.retain_mut(|group| group.as_mut().map_or(true, |group| group.retain_topics(is_copied)));
        groups.extend(earlier_error.or(leader_error().await).map(Err));

        // No broker lists the groups of an offline coordinator.
        let mut coordinators =
            metadata.topics.get(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        if coordinators.any(|partition| !metadata.brokers.contains_key(&partition.leader_id)) {
            groups.push(Err(Error::of(ErrorCode::COORDINATOR_NOT_AVAILABLE)));
        }
        groups
    }

    /// Copies the offsets for the partitions in `reports`. `view` must be older than `groups`. An error of one group
    /// does not hold up the other groups.
    pub(super) async fn copy_groups(
        &self,
        view: &View,
        groups: &mut [Result<Group>],
        reports: &Reports,
        pass: Pass,
    ) -> Result<()> {
        // Deleting a topic here also deleted its offsets, so what was written for an earlier copy of a topic is
        // forgotten.
        let known = self
            .groups
            .topics
            .replace(view.topics.iter().map(|(name, topic)| (name.clone(), topic.stored.since_ms)).collect());
        if known != *self.groups.topics.borrow() {
            let is_same =
                |name: &String| known.get(name) == view.topics.get(name).map(|topic| &topic.stored.since_ms);
            for offsets in self.groups.written.borrow_mut().values_mut() {
                offsets.retain(|(name, _), _| is_same(name));
            }
        }

        let copy = async |group: &mut Result<Group>| {
            let group = group.as_mut().map_err(|error| error.clone())?;
            group.offsets.retain(|key, _| reports.contains_key(key));
            self.copy_group(view, group, reports, pass)
                .await
                .map_err(|error| Error::Group(group.id.clone(), error.into()))
        };
        stream::iter(groups).map(copy).buffered(CONCURRENCY).collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Copies one group's offsets, clamped to the range of offsets that each partition's copy has.
    async fn copy_group(&self, view: &View, group: &Group, reports: &Reports, pass: Pass) -> Result<()> {
        // `written` are the offsets here that are known to be copies. Each offset comes with its metadata string.
        let written = self.groups.written.borrow().get(&group.id).cloned().unwrap_or_default();

        // `wanted` are the offsets that the group should have here. A pass for changes leaves out those that are
        // already written.
        let mut wanted = group.offsets.clone();
        for (key, (offset, _)) in &mut wanted {
            *offset = (*offset).max(reports[key].offsets.start).min(reports[key].offsets.end);
        }
        wanted.retain(|key, value| pass != Pass::Changes || written.get(key) != Some(value));
        if wanted.is_empty() {
            return Ok(());
        }

        let channel = self.group_coordinator(&group.id).await?;
        let current = group_offsets::read(&channel, group).await?;

        // An offset here moves back only if it is an earlier copy, and the source's offset has moved below it.
        let mut note = None;
        wanted.retain(|key, (offset, _)| match current.get(key) {
            Some((own, _)) if own > offset => {
                let is_ahead = *own > group.offsets[key].0;
                let is_copy = written.get(key).is_some_and(|(written, _)| written == own);
                if is_ahead && !is_copy {
                    note = Some(AHEAD);
                }
                is_ahead && is_copy
            }
            _ => true,
        });

        // `changed` are the wanted offsets that need a commit. All of `wanted` count as written afterwards.
        let mut changed = wanted.clone();
        changed.retain(|key, value| {
            let is_stored = current.get(key).is_some_and(|(offset, _)| *offset == value.0);
            let is_due = pass == Pass::Renewal || written.get(key) != Some(value);
            // Setting a share group's offset again would forget its acknowledgements.
            !is_stored || (is_due && !group.is_share)
        });

        // The result is false, and nothing is written, if the group has members in this cluster.
        if self.write_unless_active(&channel, view, group, &changed).await? {
            self.groups.written.borrow_mut().entry(group.id.clone()).or_default().extend(wanted);
            let mut notes = self.groups.notes.borrow_mut();
            notes.remove(&group.id);
            let skips = group.offsets.iter().any(|(key, (offset, _))| *offset < reports[key].stored.begin);
            note = note.or(skips.then_some("is behind the start of the copy, and skips to it"));
            note = note.or(group.is_share.then_some(
                "continues at the source's start offset; it gets acknowledged records above that again",
            ));
            notes.extend(note.map(|note| (group.id.clone(), note)));
        }
        Ok(())
    }

    /// Returns the reasons why a promotion must wait for this cluster's groups: a group with members here is behind
    /// the source's offsets in `theirs`, or an idle group is further. Nothing says whether such an idle group has read
    /// those records here, or was rewound at the source.
    pub(super) async fn compare_own_groups(
        &self,
        theirs: &[Group],
        is_promoted: impl Fn(&str) -> bool + Copy,
        reports: &Reports,
    ) -> Result<Vec<String>> {
        let theirs = BTreeMap::from_iter(theirs.iter().map(|group| (&group.id, &group.offsets)));
        let mut reasons = Vec::new();
        for channel in self.mirror.local.channels() {
            // `false` asks for no stable read: an open transaction is not an error.
            for group in
                group_offsets::read_all(channel, |id| self.mirror.settings.groups.selects(&[id]), false).await
            {
                let group = group?;
                let mut wanted = theirs.get(&group.id).into_iter().flat_map(|offsets| offsets.iter());
                let is_behind = |(key, (source, _)): &(&PartitionKey, &(i64, _))| {
                    group.offsets.get(*key).is_none_or(|(own, _)| own < source)
                };
                if group.is_active
                    && let Some(((topic, index), _)) = wanted.find(is_behind)
                {
                    reasons.push(format!("group {} has members here, so its offset of {topic}-{index} cannot be copied; stop them", group.id));
                }

                let own = group.offsets.iter().filter(|((name, _), _)| !group.is_active && is_promoted(name));
                for (key, (offset, _)) in own {
                    match theirs.get(&group.id).and_then(|offsets| offsets.get(key)).zip(reports.get(key)) {
                        None => {
                            let note = "has offsets here that the source does not have, and keeps them";
                            self.groups.notes.borrow_mut().insert(group.id.clone(), note);
                        }

                        // An offset at the copy's log start proves no progress here, because a copied offset is raised
                        // to that start.
                        Some(((source, _), report)) if *offset > report.offsets.start.max(*source) => {
                            reasons.push(format!(
                                "group {} is at offset {offset} of {}-{} here, and at {source} at the source; \
                                 delete it here to get the source's offsets, or add it to groups.exclude to \
                                 keep these",
                                group.id, key.0, key.1
                            ));
                        }
                        Some(_) => {}
                    }
                }
            }
        }
        Ok(reasons)
    }

    /// Lowers the offsets of this cluster's groups to the ends of truncated partitions.
    pub(super) async fn lower_groups(&self, view: &View, reports: &Reports) -> Result<()> {
        let mut coordinators =
            view.image.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions.values());
        if coordinators.any(|partition| partition.leader == NodeId::NONE) {
            return Err(Error::of(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        }

        self.groups.written.take();
        for channel in self.mirror.local.channels() {
            for group in group_offsets::read_all(channel.clone(), |_| true, true).await {
                let group = group?;
                let lowered = group.offsets.iter().filter_map(|(key, (offset, metadata))| {
                    let end = reports.get(key)?.offsets.end;
                    (*offset > end).then(|| (key.clone(), (end, metadata.clone())))
                });
                if !self.write_unless_active(&channel, view, &group, &lowered.collect()).await? {
                    let message = Some("it has read truncated records; stop its members here".to_owned());
                    return Err(Error::Group(
                        group.id,
                        Error::Response { code: ErrorCode::NON_EMPTY_GROUP, message }.into(),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Commits offsets for a group in this cluster. Returns false, and commits nothing, if the group has members here.
    pub(super) async fn write_unless_active(
        &self,
        channel: &Channel,
        view: &View,
        group: &Group,
        offsets: &Offsets,
    ) -> Result<bool> {
        if offsets.is_empty() {
            return Ok(true);
        }
        match group_offsets::write(channel, view, group, offsets).await {
            Err(error) if error.is(ErrorCode::UNKNOWN_MEMBER_ID) || error.is(ErrorCode::NON_EMPTY_GROUP) => {
                self.groups
                    .notes
                    .borrow_mut()
                    .insert(group.id.clone(), "has members here, so its offsets are not copied");
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    /// Returns the connection to the group's coordinator in this cluster.
    pub(super) async fn group_coordinator(&self, id: &str) -> Result<Channel> {
        let request = FindCoordinatorRequest { coordinator_keys: vec![id.to_owned()], ..Default::default() };
        let found =
            self.mirror.local.own_channel()?.call(request).await?.coordinators.pop().ok_or(Error::MISSING)?;
        Error::check(found.error_code, None)?;
        self.mirror.local.channel(NodeId(found.node_id))
    }

    /// Adds the age of the copied group offsets to `report`, with the notes about groups and any lasting error.
    pub(super) fn report_groups(&self, view: &View, report: &mut CoordinatorReport) {
        let local = &self.mirror.local;
        let copied_at = self.groups.copied_at.get();
        report.groups_age_ms = copied_at.map(|at| local.ms_since(at));
        report.notes.extend(self.groups.notes.borrow().iter().map(|(id, note)| format!("group {id} {note}")));
        report.notes.extend(note(
            "these groups have offsets here that are not updated, because the source lacks the group or a filter excludes it; \
             delete or reset those that are stale",
            self.groups.uncopied.borrow().iter(),
        ));

        report.groups_ahead = self
            .groups
            .notes
            .borrow()
            .iter()
            .filter(|(_, note)| **note == AHEAD)
            .map(|(id, _)| id.clone())
            .collect();
        report.notes.extend(
            self.groups
                .unmatched
                .borrow()
                .iter()
                .map(|entry| format!("groups.include: {entry} matches no group of the source")),
        );

        // An error that may pass is reported only once the offsets are stale.
        let is_stale = local.ms_since(copied_at.unwrap_or(self.started_at))
            > STALE_MS + self.mirror.settings.groups_interval_ms;
        if let Some(error) = &*self.groups.error.borrow()
            && (is_stale || !error.is_transient())
            && view.topics.values().any(|topic| is_following(topic.stored.state))
        {
            report.problems.push(format!("group offsets are not copied: {error}"));
        }
    }
}
