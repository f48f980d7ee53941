//! Routes the requests that Raft handles instead of the controller: DescribeQuorum, voter changes, and the
//! upgrade of `kraft.version`.

use base::error_code::ErrorCode;
use base::refusal::{Refusal, code_and_message};
use base::time::Now;
use protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use protocol::messages::update_features_request::UpdateFeaturesRequest;
use protocol::messages::update_features_response::UpdateFeaturesResponse;
use protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;
use quorum::Change;

use super::{MetadataReplica, NodeEffect};
use crate::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use crate::error::Error;
use crate::image::KRAFT_VERSION;

/// Builds the response to a voter change from its outcome.
pub(super) type ResponseBuilder = fn(Result<(), Refusal>) -> ControllerReply;

fn add_voter_response(outcome: Result<(), Refusal>) -> ControllerReply {
    let (error_code, error_message) = code_and_message(outcome);
    ControllerReply::AddVoter(AddRaftVoterResponse { error_code, error_message, ..Default::default() })
}

fn remove_voter_response(outcome: Result<(), Refusal>) -> ControllerReply {
    let (error_code, error_message) = code_and_message(outcome);
    ControllerReply::RemoveVoter(RemoveRaftVoterResponse { error_code, error_message, ..Default::default() })
}

fn update_voter_response(outcome: Result<(), Refusal>) -> ControllerReply {
    let (error_code, _) = code_and_message(outcome);
    ControllerReply::UpdateVoter(UpdateRaftVoterResponse { error_code, ..Default::default() })
}

fn upgrade_response(outcome: Result<(), Refusal>) -> ControllerReply {
    let (error_code, error_message) = code_and_message(outcome);
    ControllerReply::UpdateFeatures(UpdateFeaturesResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

impl MetadataReplica {
    /// Handles a request that is for Raft. Returns any other request, for the controller.
    pub(super) fn route_to_raft(
        &mut self,
        id: u64,
        request: ControllerRequest,
        now: Now,
    ) -> Result<Option<ControllerRequest>, Error> {
        // On a non-leader, the shard fails every request with NOT_CONTROLLER.
        if !self.quorum.is_leader() {
            self.pending_upgrades.remove(&id);
            return Ok(Some(request));
        }

        let cluster_id = &self.settings.cluster_id;
        let (change, respond): (_, ResponseBuilder) = match &request.body {
            ControllerRequestBody::DescribeQuorum(body) => {
                let described =
                    quorum::describe::in_version(self.quorum.describe(body, now), request.api_version);
                let response = ControllerReply::DescribeQuorum(described);
                self.effects.push(NodeEffect::Reply { id, response: Ok(response) });
                return Ok(None);
            }
            ControllerRequestBody::AddVoter(body) => (Change::from_add(body, cluster_id), add_voter_response),
            ControllerRequestBody::RemoveVoter(body) => {
                (Change::from_remove(body, cluster_id), remove_voter_response)
            }
            ControllerRequestBody::UpdateVoter(body) => {
                (Change::from_update(body, cluster_id), update_voter_response)
            }

            // An upgrade of `kraft.version` passes here twice. The first time it goes to Raft. Once Raft has done its
            // part, the request is submitted again, is found in `pending_upgrades`, and goes to the controller.
            ControllerRequestBody::UpdateFeatures(body)
                if self.pending_upgrades.remove(&id).is_none() && self.is_upgrade(body) =>
            {
                // Either all levels change or none does, so the controller checks the request before the quorum acts
                // on it.
                let (_, checked) = self.shard.leader_state().update_features(
                    self.shard.replicated_state().image(),
                    body,
                    request.api_version,
                );
                if checked.error_code != ErrorCode::NONE {
                    // The controller repeats the check, and replies with the error.
                    return Ok(Some(request));
                }
                self.pending_upgrades.insert(id, request.clone());
                (Ok(Change::Upgrade { only_check: body.validate_only }), upgrade_response)
            }
            _ => return Ok(Some(request)),
        };

        match change {
            Ok(change) => {
                self.pending_voter_changes.insert(id, respond);
                let mut effects = Vec::new();
                self.quorum.change_voters(id, change, now, &mut effects);
                self.apply(effects, now)?;
            }
            Err(refusal) => self.effects.push(NodeEffect::Reply { id, response: Ok(respond(Err(refusal))) }),
        }
        Ok(None)
    }

    /// Returns whether the request upgrades `kraft.version` to 1. Raft stores that feature, not the
    /// controller.
    fn is_upgrade(&self, request: &UpdateFeaturesRequest) -> bool {
        let mut updates = request.feature_updates.iter();
        self.quorum.history().kraft_version() == 0
            && updates.any(|update| update.feature == KRAFT_VERSION && update.max_version_level == 1)
    }

    /// Handles the outcome of a voter change.
    pub(super) fn on_voter_change(&mut self, id: u64, outcome: Result<(), Refusal>) {
        let respond =
            self.pending_voter_changes.remove(&id).expect("each voter change has a pending request");

        // Once Raft has upgraded `kraft.version`, the request goes to the controller for its other features.
        if outcome.is_ok()
            && let Some(request) = self.pending_upgrades.get(&id)
        {
            return self.submitted.push((id, request.clone()));
        }

        self.pending_upgrades.remove(&id);
        let response = match outcome {
            Err(Refusal { code: ErrorCode::NOT_LEADER_OR_FOLLOWER, .. }) => Err(ErrorCode::NOT_CONTROLLER),
            outcome => Ok(respond(outcome)),
        };
        self.effects.push(NodeEffect::Reply { id, response });
    }
}
