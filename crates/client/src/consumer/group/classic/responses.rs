//! Handles coordinator responses for a classic member. Error codes are treated as in Kafka's Java client.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::sync_group_response::SyncGroupResponse;
use tokio::time::Instant;

use super::{ClassicMember, MemberState, PROTOCOL_TYPE};
use crate::consumer::group::assignor::{Assignor, PartitionCounts};
use crate::consumer::group::embedded_protocol;
use crate::consumer::group::member::ActionResult;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

impl ClassicMember {
    pub(in super::super) fn on_result(&mut self, now: Instant, result: ActionResult) {
        match (result, &self.state) {
            (ActionResult::Join(response), MemberState::Joining) => self.on_join(response),
            (ActionResult::Sync(response), MemberState::Syncing(_)) => self.on_sync(now, response),
            (ActionResult::Heartbeat(code), MemberState::Stable) => self.on_heartbeat(now, code),
            (ActionResult::PartitionCounts(partition_counts), MemberState::Leading { .. }) => {
                self.perform_assignment(partition_counts)
            }
            (ActionResult::Topics(all), _) => {
                if let Some(pattern) = &mut self.pattern {
                    pattern.refresh_at = Some(now + self.metadata_max_age);
                    self.topics = all.into_iter().filter(|topic| pattern.regex.is_match(topic)).collect();
                }
            }
            (ActionResult::Left, MemberState::Leaving(_)) => self.state = MemberState::Unjoined,
            (_, MemberState::Leaving(_)) => {}
            (ActionResult::Failed(error), _) if error.retriable() => self.retry_after_backoff(),
            (ActionResult::Failed(error), _) => self.fail(error),
            // A stale response to a request from an earlier state.
            _ => {}
        }
    }

    /// Retries after a backoff. A failed SyncGroup restarts at JoinGroup, because the coordinator's state is
    /// unknown.
    fn retry_after_backoff(&mut self) {
        self.backoff_pending = true;
        if matches!(self.state, MemberState::Syncing(_)) {
            self.state = MemberState::Joining;
        }
    }

    fn on_join(&mut self, response: JoinGroupResponse) {
        match response.error_code {
            ErrorCode::NONE => {
                if let Err(error) = self.on_joined(response) {
                    self.fail(error);
                }
            }
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id = response.member_id;
                self.reset_generation();
            }
            ErrorCode::UNKNOWN_MEMBER_ID => self.reset_and_rejoin(response.error_code),
            ErrorCode::REBALANCE_IN_PROGRESS => self.retry_after_backoff(),
            code if code.retriable() => self.retry_after_backoff(),
            code => self.fail(Error::refused(code, None)),
        }
    }

    /// Adopts the generation and the assignor of a successful JoinGroup response.
    fn on_joined(&mut self, response: JoinGroupResponse) -> Result<()> {
        let name = response.protocol_name.unwrap_or_default();
        let chosen = self.options.assignors().iter().find(|assignor| assignor.name() == name);
        let is_consumer_group = response.protocol_type.is_none_or(|name| name == PROTOCOL_TYPE);
        let assignor = match chosen {
            Some(assignor) if is_consumer_group => *assignor,
            _ => return Err(Error::refused(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, None)),
        };

        self.assignor = assignor;
        self.generation = response.generation_id;
        self.member_id = response.member_id;

        // The snapshot has the partition counts on which this member, as leader, based the previous assignment. A new
        // generation makes it obsolete.
        self.leader_snapshot = None;
        tracing::info!(
            group = self.group_id,
            member = self.member_id,
            generation = self.generation,
            "joined"
        );

        // The leader computes the assignment first. A follower sends an empty SyncGroup request and waits for it.
        self.state = if response.leader == self.member_id {
            let members = response.members.into_iter();
            let members = members.map(|row| {
                embedded_protocol::candidate(assignor, row.member_id, row.group_instance_id, row.metadata)
            });
            MemberState::Leading { members: members.collect::<Result<_>>()?, skip: response.skip_assignment }
        } else {
            MemberState::Syncing(Vec::new())
        };
        Ok(())
    }

    /// Computes the group's assignment as its leader.
    fn perform_assignment(&mut self, partition_counts: PartitionCounts) {
        let MemberState::Leading { members, skip } = &self.state else { return };
        let topics = members.iter().flat_map(|member| member.topics.iter().cloned()).collect();
        let assignments =
            if *skip { Ok(Vec::new()) } else { assignments(self.assignor, &partition_counts, members) };
        self.leader_snapshot = Some((topics, partition_counts));
        match assignments {
            Ok(assignments) => self.state = MemberState::Syncing(assignments),
            Err(error) => self.fail(error),
        }
    }

    fn on_sync(&mut self, now: Instant, response: SyncGroupResponse) {
        match response.error_code {
            ErrorCode::NONE if response.protocol_name.is_some_and(|name| name != self.assignor.name()) => {
                self.fail(Error::refused(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, None));
            }
            ErrorCode::NONE => match embedded_protocol::assigned(response.assignment) {
                Ok(partitions) => self.on_assigned(now, partitions),
                Err(error) => self.fail(error),
            },
            ErrorCode::REBALANCE_IN_PROGRESS => self.state = MemberState::Joining,
            code @ (ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => {
                self.reset_and_rejoin(code)
            }
            code if code.retriable() => self.retry_after_backoff(),
            code => self.fail(Error::refused(code, None)),
        }
    }

    /// Queues the rebalance events that take the application from its partitions to those of a SyncGroup response.
    fn on_assigned(&mut self, now: Instant, partitions: Vec<TopicPartition>) {
        self.state = MemberState::Stable;
        self.rejoin = None;
        self.heartbeat_at = Some(now + self.options.heartbeat_interval());

        let is_subscribed = |partition: &TopicPartition| match &self.pattern {
            Some(pattern) => pattern.regex.is_match(&partition.topic),
            None => self.topics.contains(&partition.topic),
        };
        if !partitions.iter().all(is_subscribed) {
            self.rejoin("the assignment does not match the subscription any more");
            return;
        }

        let assigned: BTreeSet<_> = partitions.iter().cloned().collect();
        let owned = self.application.partitions();
        let revoked: BTreeSet<_> = owned.difference(&assigned).cloned().collect();
        let added: BTreeSet<_> = assigned.difference(owned).cloned().collect();
        if !revoked.is_empty() {
            // Revoked partitions are reassigned in a second rebalance.
            self.rejoin("partitions were given up");
        }

        self.application.revoke(revoked);
        self.application.assign(added);
        self.last = Some((partitions, self.generation));
    }

    fn on_heartbeat(&mut self, now: Instant, code: ErrorCode) {
        self.heartbeat_at = Some(now + self.options.heartbeat_interval());
        match code {
            ErrorCode::NONE => {}
            ErrorCode::REBALANCE_IN_PROGRESS => {
                self.refresh_pattern();
                self.rejoin("the group is rebalancing");
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => self.reset_and_rejoin(code),
            code if code.retriable() => {
                self.heartbeat_at = None;
                self.backoff_pending = true;
            }
            code => self.fail(Error::refused(code, None)),
        }
    }
}

/// Runs the assignor and encodes each member's share for the leader's SyncGroup request.
fn assignments(
    assignor: Assignor,
    partition_counts: &PartitionCounts,
    members: &[crate::consumer::group::assignor::MemberSubscription],
) -> Result<Vec<SyncGroupRequestAssignment>> {
    let assignments = assignor.assign(partition_counts, members).into_iter();
    let row = |(member_id, partitions): (String, Vec<TopicPartition>)| {
        Ok(SyncGroupRequestAssignment { member_id, assignment: embedded_protocol::assignment(&partitions)? })
    };
    assignments.map(row).collect()
}
