//! Handles coordinator responses for a classic member. Error codes are treated as in Kafka's Java client.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use protocol::messages::sync_group_response::SyncGroupResponse;
use tokio::time::Instant;

use super::{ClassicMember, PROTOCOL_TYPE, Stage};
use crate::consumer::group::assignor::{Assignor, Sizes};
use crate::consumer::group::embedded;
use crate::consumer::group::member::Answer;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

impl ClassicMember {
    pub(in super::super) fn answered(&mut self, now: Instant, answer: Answer) {
        match (answer, &self.stage) {
            (Answer::Join(answer), Stage::Joining) => self.on_join(answer),
            (Answer::Sync(answer), Stage::Syncing(_)) => self.on_sync(now, answer),
            (Answer::Heartbeat(code), Stage::Stable) => self.on_heartbeat(now, code),
            (Answer::Sizes(sizes), Stage::Leading { .. }) => self.on_led(sizes),
            (Answer::Topics(all), _) => {
                if let Some(pattern) = &mut self.pattern {
                    pattern.look_at = Some(now + self.metadata_max_age);
                    self.topics = all.into_iter().filter(|topic| pattern.regex.is_match(topic)).collect();
                }
            }
            (Answer::Left, Stage::Leaving(_)) => self.stage = Stage::Outside,
            (_, Stage::Leaving(_)) => {}
            (Answer::Failed(error), _) if error.retriable() => self.try_again(),
            (Answer::Failed(error), _) => self.fail(error),
            // A stale response to a request from an earlier state.
            _ => {}
        }
    }

    /// Retries after a backoff. A failed SyncGroup restarts at JoinGroup, because the coordinator's state is
    /// unknown.
    fn try_again(&mut self) {
        self.pause = true;
        if matches!(self.stage, Stage::Syncing(_)) {
            self.stage = Stage::Joining;
        }
    }

    fn on_join(&mut self, answer: JoinGroupResponse) {
        match answer.error_code {
            ErrorCode::NONE => {
                if let Err(error) = self.on_joined(answer) {
                    self.fail(error);
                }
            }
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id = answer.member_id;
                self.forget_generation();
            }
            ErrorCode::UNKNOWN_MEMBER_ID => self.fall_out(answer.error_code),
            ErrorCode::REBALANCE_IN_PROGRESS => self.try_again(),
            code if code.retriable() => self.try_again(),
            code => self.fail(Error::refused(code, None)),
        }
    }

    fn on_joined(&mut self, answer: JoinGroupResponse) -> Result<()> {
        let name = answer.protocol_name.unwrap_or_default();
        let chosen = self.options.assignors().iter().find(|assignor| assignor.name() == name);
        let typed = answer.protocol_type.is_none_or(|name| name == PROTOCOL_TYPE);
        let Some(assignor) = chosen.copied().filter(|_| typed) else {
            return Err(Error::refused(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, None));
        };
        self.assignor = assignor;
        self.generation = answer.generation_id;
        self.member_id = answer.member_id;
        self.led = None;
        tracing::info!(
            group = self.group_id,
            member = self.member_id,
            generation = self.generation,
            "joined"
        );
        self.stage = if answer.leader == self.member_id {
            let members = answer.members.into_iter();
            let members = members
                .map(|row| embedded::candidate(assignor, row.member_id, row.group_instance_id, row.metadata));
            Stage::Leading { members: members.collect::<Result<_>>()?, skip: answer.skip_assignment }
        } else {
            Stage::Syncing(Vec::new())
        };
        Ok(())
    }

    /// Computes the group's assignment as its leader.
    fn on_led(&mut self, sizes: Sizes) {
        let Stage::Leading { members, skip } = &self.stage else { return };
        let topics = members.iter().flat_map(|member| member.topics.iter().cloned()).collect();
        let shares = if *skip { Ok(Vec::new()) } else { shares(self.assignor, &sizes, members) };
        self.led = Some((topics, sizes));
        match shares {
            Ok(shares) => self.stage = Stage::Syncing(shares),
            Err(error) => self.fail(error),
        }
    }

    fn on_sync(&mut self, now: Instant, answer: SyncGroupResponse) {
        match answer.error_code {
            ErrorCode::NONE if answer.protocol_name.is_some_and(|name| name != self.assignor.name()) => {
                self.fail(Error::refused(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, None));
            }
            ErrorCode::NONE => match embedded::assigned(answer.assignment) {
                Ok(partitions) => self.on_assigned(now, partitions),
                Err(error) => self.fail(error),
            },
            ErrorCode::REBALANCE_IN_PROGRESS => self.stage = Stage::Joining,
            code @ (ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => self.fall_out(code),
            code if code.retriable() => self.try_again(),
            code => self.fail(Error::refused(code, None)),
        }
    }

    fn on_assigned(&mut self, now: Instant, partitions: Vec<TopicPartition>) {
        self.stage = Stage::Stable;
        self.rejoin = None;
        self.heartbeat_at = Some(now + self.options.heartbeat_interval());
        let wanted = |partition: &TopicPartition| match &self.pattern {
            Some(pattern) => pattern.regex.is_match(&partition.topic),
            None => self.topics.contains(&partition.topic),
        };
        if !partitions.iter().all(wanted) {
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
                self.look_again();
                self.rejoin("the group is rebalancing");
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => self.fall_out(code),
            code if code.retriable() => {
                self.heartbeat_at = None;
                self.pause = true;
            }
            code => self.fail(Error::refused(code, None)),
        }
    }
}

fn shares(
    assignor: Assignor,
    sizes: &Sizes,
    members: &[crate::consumer::group::assignor::Candidate],
) -> Result<Vec<SyncGroupRequestAssignment>> {
    let shares = assignor.assign(sizes, members).into_iter();
    let row = |(member_id, partitions): (String, Vec<TopicPartition>)| {
        Ok(SyncGroupRequestAssignment { member_id, assignment: embedded::assignment(&partitions)? })
    };
    shares.map(row).collect()
}
