//! StreamsGroupHeartbeat: a member joins, stays or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, StreamsGroupHeartbeatResponse, TaskIds, TopicPartition,
};

use super::assign::{Candidate, assign};
use super::configured_topology::{ConfiguredTopology, required_topics, sources};
use super::group::{self, Member, MemberState, StreamsGroup, Task, Tasks, Topology, by_subtopology};
use super::{Settings, StreamsReply, StreamsTimer, request};
use crate::MemberId;
use crate::consumer::TransientState;
use crate::coordinator::Timer;
use crate::share_streams_common::{GroupDraft, check_epoch, may_assign, require};
use crate::topic_hash::metadata_hash;

/// Status codes of a heartbeat response.
const STALE_TOPOLOGY: i8 = 0;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// Kafka's defaults for how often a member reports its task offsets, and the lag at which it does so early.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

fn status(status_code: i8, detail: impl Into<String>) -> Status {
    Status { status_code, status_detail: detail.into() }
}

/// Returns the status for a member that runs an older topology than the group's.
fn stale_topology_status(member: &Member, topology: &Topology) -> Option<Status> {
    let topology_epoch = member.metadata.topology_epoch;
    if topology_epoch >= topology.epoch {
        return None;
    }
    let detail = format!(
        "The member's topology epoch {topology_epoch} is behind the group's topology epoch {}.",
        topology.epoch
    );
    Some(status(STALE_TOPOLOGY, detail))
}

/// Returns the status for a member that lacks client tags which the group requires. A request of version 0 gets none.
fn missing_tags_status(member: &Member, required_tags: Vec<String>, api_version: i16) -> Option<Status> {
    let mut missing = required_tags;
    missing.retain(|tag| member.metadata.client_tags.iter().all(|own| own.key != *tag));
    if missing.is_empty() || api_version < 1 {
        return None;
    }
    let tags = missing.join(", ");
    Some(status(
        MISSING_CLIENT_TAGS,
        format!("Missing required client tags: [{tags}]. Set client.tag.<key>."),
    ))
}

/// Converts tasks to their form in a response.
fn task_ids(tasks: &BTreeSet<Task>) -> Vec<TaskIds> {
    by_subtopology(tasks).map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions }).collect()
}

impl GroupDraft<'_, StreamsGroup> {
    pub(super) fn leave(
        &mut self,
        transient_state: &mut TransientState,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsReply, Refusal> {
        let id = MemberId::from(request.member_id.as_str());
        self.group.membership.existing_member(&self.id, &id)?;
        if request.shutdown_application {
            transient_state.streams.entry(self.id.clone()).or_default().shutdown_by.get_or_insert(id.clone());
        }
        self.remove_member(transient_state, &id);

        let response = StreamsGroupHeartbeatResponse {
            member_id: id.to_string(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        Ok(StreamsReply { response, missing_topics: Vec::new() })
    }

    /// Handles a joining or regular heartbeat. Updates the member's metadata, the group epoch and the target
    /// assignment, in that order, and then reconciles the member one step.
    pub(super) fn heartbeat(
        &mut self,
        transient_state: &mut TransientState,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsReply, Refusal> {
        let id = MemberId::from(request.member_id.as_str());
        let owned = request::owned(request);
        let coordinator_context = self.context.coordinator;
        let settings = Settings::of(self.context, &self.id);
        self.check_member(&id, request.member_epoch, owned.as_ref())?;

        let before = self.group.membership.member(&id);
        let was_empty = self.group.membership.members.is_empty();
        let metadata = request::metadata(&before.metadata, request, self.context.client);
        let is_changed = metadata != before.metadata;
        if is_changed {
            self.write(group::member_record(&self.id, &id, Some(metadata)));
        }

        let topology = self.accept_topology(request)?;
        let configured = ConfiguredTopology::new(&topology, &coordinator_context.image)?;

        // The member's tasks are checked against the topology only if the topics are ready, because the task counts
        // may be unknown before. Tasks that the member was assigned or is revoking always pass, because the topics may
        // have shrunk since.
        check_tasks(
            &configured,
            owned.as_ref().filter(|_| configured.problem.is_none()),
            &before.assigned,
            &before.revoking,
        )?;
        self.update_epoch(transient_state, &topology, &configured, &settings, is_changed);

        // The first member of an empty group starts the initial rebalance delay, during which nothing is assigned.
        let transient = transient_state.streams.entry(self.id.clone()).or_default();
        if was_empty && settings.initial_delay_ms > 0 && !transient.is_delayed {
            transient.is_delayed = true;
            self.arm(Timer::Streams(self.id.clone(), StreamsTimer::InitialDelay), settings.initial_delay_ms);
        }

        let mut statuses = Vec::new();
        statuses.extend(stale_topology_status(&self.group.membership.member(&id), &topology));
        statuses.extend(self.assign_unless_delayed(&topology, &configured, &settings, transient.is_delayed));
        self.reconcile_member(&id, owned.as_ref());
        self.arm(
            Timer::Streams(self.id.clone(), StreamsTimer::Session(id.clone())),
            settings.session_timeout_ms,
        );

        let member = self.group.membership.member(&id);
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: id.to_string(),
            member_epoch: member.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
            acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
            ..Default::default()
        };

        // The tasks are sent on a join (epoch 0), when they have changed, and when the member may have missed a
        // response: its tasks have differed from the assignment for a heartbeat interval, or it names an old epoch.
        let is_reassigned = request.member_epoch == 0 || member.assigned != before.assigned;
        let is_overdue = transient.is_assignment_overdue(
            &id,
            owned.map(|owned| owned == member.assigned),
            self.context,
            settings.heartbeat_interval_ms,
        );
        // Warm-up tasks can only be left from an Apache Kafka coordinator.
        let has_warmups = request.warmup_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty());
        if is_reassigned || is_overdue || has_warmups || request.member_epoch != before.epoch {
            response.active_tasks = Some(task_ids(&member.assigned.active));
            response.standby_tasks = Some(task_ids(&member.assigned.standby));
            response.warmup_tasks = Some(Vec::new());
        }

        // The endpoint epoch rises when the partitions of a user endpoint change. A member that names another epoch
        // gets the partitions of all endpoints.
        if is_reassigned && member.metadata.user_endpoint.is_some() {
            transient.endpoint_epoch = transient.endpoint_epoch.wrapping_add(1);
        }
        if transient.endpoint_epoch != request.endpoint_information_epoch {
            response.partitions_by_user_endpoint = Some(self.endpoints(&topology, &configured));
        }
        response.endpoint_information_epoch = transient.endpoint_epoch;

        statuses.extend(configured.problem);
        statuses.extend(missing_tags_status(
            &member,
            settings.required_tags,
            self.context.client.api_version,
        ));

        if request.shutdown_application {
            transient.shutdown_by.get_or_insert(id);
        }
        statuses.extend(transient.shutdown_by.iter().map(|by| {
            status(SHUTDOWN_APPLICATION, format!("Streams group member {by} encountered a fatal error and requested a shutdown for the entire application."))
        }));
        response.status = Some(statuses);
        Ok(StreamsReply { response, missing_topics: configured.missing_topics })
    }

    /// Computes the target assignment if the group needs one. If the initial rebalance delay or the assignment
    /// interval holds it back, returns the status that tells the member so.
    fn assign_unless_delayed(
        &mut self,
        topology: &Topology,
        configured: &ConfiguredTopology<'_>,
        settings: &Settings,
        is_in_initial_delay: bool,
    ) -> Option<Status> {
        if is_in_initial_delay {
            return Some(status(
                ASSIGNMENT_DELAYED,
                "Assignment delayed due to the configured initial rebalance delay.",
            ));
        }
        if !self.group.membership.needs_assignment() {
            return None;
        }
        if !may_assign(
            self.context,
            self.group.membership.assignment_time_ms,
            settings.assignment_interval_ms,
        ) {
            return Some(status(
                ASSIGNMENT_DELAYED,
                "Assignment delayed due to the configured assignment interval.",
            ));
        }

        self.assign(topology, configured);
        None
    }

    pub(super) fn remove_member(&mut self, transient_state: &mut TransientState, id: &MemberId) {
        let had_endpoint = self.group.membership.member(id).metadata.user_endpoint.is_some();
        self.write(group::current_record(&self.id, id, None));
        self.write(group::target_record(&self.id, id, None));
        self.write(group::member_record(&self.id, id, None));

        let group = &self.group;
        self.write(group::epoch_record(
            &self.id,
            group.membership.epoch + 1,
            group.membership.metadata_hash,
            group.validated_topology_epoch,
            group.standby_replicas,
        ));

        for timer in [StreamsTimer::Session, StreamsTimer::Rebalance] {
            self.cancel(Timer::Streams(self.id.clone(), timer(id.clone())));
        }
        if self.group.membership.members.is_empty() {
            transient_state.streams.remove(&self.id);
            transient_state.request_refresh(&self.id);
        } else if let Some(transient) = transient_state.streams.get_mut(&self.id) {
            transient.resend_at.remove(id);
            transient.endpoint_epoch = transient.endpoint_epoch.wrapping_add(had_endpoint.into());
        }
    }

    pub(super) fn end_initial_delay(&mut self, transient_state: &mut TransientState) {
        if let Some(transient) = transient_state.streams.get_mut(&self.id) {
            transient.is_delayed = false;
        }

        let Some(topology) = self.group.topology.clone() else { return };
        // If the topics changed, the next heartbeat raises the epoch and assigns.
        let image = &self.context.coordinator.image;
        if let Ok(configured) = ConfiguredTopology::new(&topology, image)
            && !self.group.membership.members.is_empty()
            && self.group.membership.needs_assignment()
            && metadata_hash(required_topics(&topology), image) == self.group.membership.metadata_hash
        {
            self.assign(&topology, &configured);
        }
    }

    /// Checks that a joining member fits into the group, or that an existing member sent a valid epoch.
    fn check_member(&self, id: &str, epoch: i32, owned: Option<&Tasks>) -> Result<(), Refusal> {
        if epoch == 0 {
            return self.group.membership.check_size(
                "streams",
                id,
                self.context.coordinator.config.group_streams_max_size,
            );
        }
        let member = self.group.membership.existing_member(&self.id, id)?;
        let is_previous =
            epoch == member.previous_epoch && owned.is_some_and(|owned| owned.is_subset(&member.assigned));
        check_epoch("streams", epoch, member.epoch, is_previous)
    }

    /// Returns the group's topology, which the first member defines.
    fn accept_topology(&mut self, request: &StreamsGroupHeartbeatRequest) -> Result<Arc<Topology>, Refusal> {
        match (&self.group.topology, request.topology.as_ref().map(request::topology)) {
            (Some(known), Some(given)) => require(
                given.epoch < known.epoch || given == **known,
                "Topology updates are not supported yet.",
            )?,
            (None, given @ Some(_)) => self.write(group::topology_record(&self.id, given)),
            (_, None) => {}
        }
        self.group.topology.clone().ok_or_else(|| {
            Refusal::new(ErrorCode::FENCED_MEMBER_EPOCH, "The group has no topology. The member must rejoin.")
        })
    }

    /// Bumps the group epoch if the member's metadata (`is_changed`), the topics or the standby replica count changed.
    fn update_epoch(
        &mut self,
        transient_state: &mut TransientState,
        topology: &Topology,
        configured: &ConfiguredTopology<'_>,
        settings: &Settings,
        is_changed: bool,
    ) {
        let group = &self.group;
        let hash = if is_changed || transient_state.needs_refresh(&self.id, group.membership.epoch) {
            metadata_hash(required_topics(topology), &self.context.coordinator.image)
        } else {
            group.membership.metadata_hash
        };

        // -1 means that the topology's topics are not ready.
        let validated_topology_epoch = if configured.problem.is_none() { topology.epoch } else { -1 };
        let standby_replicas = Some(settings.standby_replicas);

        if is_changed
            || hash != group.membership.metadata_hash
            || validated_topology_epoch != group.validated_topology_epoch
            || standby_replicas != group.standby_replicas
        {
            let epoch = group.membership.epoch + 1;
            self.write(group::epoch_record(
                &self.id,
                epoch,
                hash,
                validated_topology_epoch,
                standby_replicas,
            ));
        }
        transient_state.mark_refreshed(&self.id, self.group.membership.epoch);
    }

    /// Computes the target assignment, which is empty while the topics do not fit the topology.
    fn assign(&mut self, topology: &Topology, configured: &ConfiguredTopology<'_>) {
        let subtopologies = topology.subtopologies.iter().filter(|_| configured.problem.is_none());
        let tasks = subtopologies.flat_map(|subtopology| {
            let id = Arc::<str>::from(subtopology.subtopology_id.as_str());
            let is_stateful = !subtopology.state_changelog_topics.is_empty();
            (0..configured.tasks[&*id]).map(move |partition| ((id.clone(), partition), is_stateful))
        });

        let membership = self.group.membership.clone();
        let candidates: Vec<_> = membership
            .members
            .iter()
            .map(|(id, member)| Candidate {
                process: &member.metadata.process_id,
                previous: membership.target(id),
            })
            .collect();

        let standby_replicas = usize::try_from(self.group.standby_replicas.unwrap_or(0)).unwrap_or(0);
        for (id, target) in
            membership.members.keys().zip(assign(&tasks.collect(), &candidates, standby_replicas))
        {
            if membership.targets.get(id).is_none_or(|before| **before != target) {
                self.write(group::target_record(&self.id, id, Some(&target)));
            }
        }
        self.write(group::assignment_record(&self.id, Some((membership.epoch, self.context.now.wall.0))));
    }

    fn reconcile_member(&mut self, id: &MemberId, owned: Option<&Tasks>) {
        let Some(next) = self.group.reconcile(
            id,
            &self.group.membership.member(id),
            &self.group.membership.target(id),
            owned,
        ) else {
            return;
        };
        self.write(group::current_record(&self.id, id, Some(&next)));
        let timer = Timer::Streams(self.id.clone(), StreamsTimer::Rebalance(id.clone()));
        match next.state {
            MemberState::Unrevoked => self.arm(timer, next.metadata.rebalance_timeout_ms),
            _ => self.cancel(timer),
        }
    }

    /// The partitions behind each user endpoint, for interactive queries.
    fn endpoints(
        &self,
        topology: &Topology,
        configured: &ConfiguredTopology<'_>,
    ) -> Vec<EndpointToPartitions> {
        let partitions = |tasks: &BTreeSet<Task>| {
            let mut topics = Vec::new();
            for (id, partitions) in by_subtopology(tasks) {
                for topic in topology
                    .subtopologies
                    .iter()
                    .filter(|subtopology| subtopology.subtopology_id == id)
                    .flat_map(sources)
                {
                    // A subtopology has as many tasks as its largest source topic has partitions, so a smaller topic
                    // lacks some.
                    let count = configured.partitions.get(topic).copied().unwrap_or(0);
                    topics.push(TopicPartition {
                        topic: topic.to_owned(),
                        partitions: partitions.iter().copied().filter(|index| *index < count).collect(),
                    });
                }
            }
            topics
        };

        let members = self.group.membership.members.values();
        let endpoints = members.filter_map(|member| {
            let endpoint = member.metadata.user_endpoint.as_ref()?;
            Some(EndpointToPartitions {
                user_endpoint: Endpoint { host: endpoint.host.clone(), port: endpoint.port },
                active_partitions: partitions(&member.assigned.active),
                standby_partitions: partitions(&member.assigned.standby),
            })
        });
        endpoints.collect()
    }
}

/// Checks that a member owns only tasks of the topology, or tasks that it was assigned before the topics shrank.
fn check_tasks(
    configured: &ConfiguredTopology<'_>,
    owned: Option<&Tasks>,
    assigned: &Tasks,
    revoking: &Tasks,
) -> Result<(), Refusal> {
    let was_assigned = |task: &Task| {
        [assigned, revoking].iter().any(|tasks| tasks.active.contains(task) || tasks.standby.contains(task))
    };
    for (id, partition) in owned
        .iter()
        .flat_map(|owned| owned.active.iter().chain(&owned.standby))
        .filter(|task| !was_assigned(task))
    {
        let count = configured.tasks.get(&**id).ok_or_else(|| {
            Refusal::invalid_request(format!("Subtopology {id} does not exist in the topology."))
        })?;
        if !(0..*count).contains(partition) {
            return Err(Refusal::invalid_request(format!(
                "Task {partition} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}"
            )));
        }
    }
    Ok(())
}
