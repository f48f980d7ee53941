//! What the active controller is asked as it stands. Brokers and controllers ask for themselves: they register, beat, fetch
//! producer ids, and tell where their replicas lie and who is in sync. Operators change voters and features, and forget brokers.
//!
//! Invariant: a controller that is not active says so, in the words of the api, and the asker looks for the one that is.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use metadata::controller::ControllerVerb;
use net::session::Close;
use protocol::api::ApiKey;
use protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use protocol::messages::alter_partition_response::AlterPartitionResponse;
use protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use protocol::messages::controller_registration_response::ControllerRegistrationResponse;
use protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use protocol::messages::update_features_response::UpdateFeaturesResponse;
use protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;
use protocol::request::{Request, Response};

use crate::call::{self, Call};
use crate::replies::Reply;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let (key, version) = (call.context.header.api_key, call.context.header.api_version);
    let request = Request::decode(key, version, &mut call.body);
    let request = request.map_err(|error| call::unreadable(key, &error))?;
    if let Request::BrokerHeartbeat(beat) = &request {
        call.gathered.heard = Some((NodeId(beat.broker_id), BrokerEpoch(beat.broker_epoch)));
    }
    let verb = ControllerVerb::from_request(request).map_err(|_| Close(format!("{key} is no verb")))?;
    call.ask_controller(verb, move |context, answer| {
        let response = answer.map_or_else(|code| refusal(key, code), Response::from);
        match call::frame_of(context, version, |output| response.encode(version, output)) {
            Ok(output) => Reply::Send(output),
            Err(Close(reason)) => Reply::Close(reason),
        }
    });
    Ok(())
}

fn refusal(key: ApiKey, error_code: ErrorCode) -> Response {
    match key {
        ApiKey::BROKER_REGISTRATION => {
            Response::BrokerRegistration(BrokerRegistrationResponse { error_code, ..Default::default() })
        }
        ApiKey::BROKER_HEARTBEAT => {
            Response::BrokerHeartbeat(BrokerHeartbeatResponse { error_code, ..Default::default() })
        }
        ApiKey::ALLOCATE_PRODUCER_IDS => {
            Response::AllocateProducerIds(AllocateProducerIdsResponse { error_code, ..Default::default() })
        }
        ApiKey::ALTER_PARTITION => {
            Response::AlterPartition(AlterPartitionResponse { error_code, ..Default::default() })
        }
        ApiKey::CONTROLLER_REGISTRATION => Response::ControllerRegistration(ControllerRegistrationResponse {
            error_code,
            ..Default::default()
        }),
        ApiKey::UPDATE_FEATURES => {
            Response::UpdateFeatures(UpdateFeaturesResponse { error_code, ..Default::default() })
        }
        ApiKey::UNREGISTER_BROKER => {
            Response::UnregisterBroker(UnregisterBrokerResponse { error_code, ..Default::default() })
        }
        ApiKey::ADD_RAFT_VOTER => Response::AddRaftVoter(AddRaftVoterResponse {
            error_code: of_quorum(error_code),
            ..Default::default()
        }),
        ApiKey::REMOVE_RAFT_VOTER => Response::RemoveRaftVoter(RemoveRaftVoterResponse {
            error_code: of_quorum(error_code),
            ..Default::default()
        }),
        ApiKey::UPDATE_RAFT_VOTER => Response::UpdateRaftVoter(UpdateRaftVoterResponse {
            error_code: of_quorum(error_code),
            ..Default::default()
        }),
        _ => {
            Response::AssignReplicasToDirs(AssignReplicasToDirsResponse { error_code, ..Default::default() })
        }
    }
}

/// The quorum has another name for a controller that is not active.
fn of_quorum(error_code: ErrorCode) -> ErrorCode {
    match error_code {
        ErrorCode::NOT_CONTROLLER => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        other => other,
    }
}
