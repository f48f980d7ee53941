//! Responses that report one error for a whole request, for the APIs that need a permission on the cluster or
//! on tokens.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::controller::{elect_leaders, reassignments};
use net::session::Close;
use protocol::request::{Request, Response};

use crate::handler_context::{Call, reply_any};
use crate::share::state_rpc;

/// Responds to the call with `code`.
pub(crate) fn send(call: &Call<'_>, code: ErrorCode) -> Result<(), Close> {
    call.replies.fulfil_and_wake(call.ticket, reply_any(&call.context, &to(call.decode_any()?, code)?));
    Ok(())
}

/// Returns the response to `request` that reports `error_code`, per item if the API has no top-level error code. The
/// connection is closed for an API that has no such response here.
pub(crate) fn to(request: Request, error_code: ErrorCode) -> Result<Response, Close> {
    let refusal = Refusal::of(error_code);
    Ok(match request {
        Request::ElectLeaders(request) => Response::ElectLeaders(elect_leaders::refusal(&request, &refusal)),
        Request::AlterPartitionReassignments(request) => {
            Response::AlterPartitionReassignments(reassignments::refusal(&request, &refusal))
        }
        Request::AlterReplicaLogDirs(request) => {
            Response::AlterReplicaLogDirs(super::alter_replica_log_dirs::error_response(&request, error_code))
        }
        Request::WriteTxnMarkers(request) => Response::WriteTxnMarkers(super::write_txn_markers::respond(
            &request.markers,
            std::iter::repeat(error_code),
        )),
        Request::CreateAcls(request) => {
            Response::CreateAcls(super::create_acls::error_response(request, error_code))
        }
        Request::DeleteAcls(request) => {
            Response::DeleteAcls(super::delete_acls::error_response(request, error_code))
        }
        Request::AlterClientQuotas(request) => {
            Response::AlterClientQuotas(super::alter_client_quotas::error_response(request, error_code))
        }
        Request::AlterUserScramCredentials(request) => Response::AlterUserScramCredentials(
            super::alter_user_scram_credentials::error_response(request, error_code),
        ),

        // The five APIs of the share coordinator report the error for each partition.
        other if let Some(operations) = state_rpc::decode_request(&other) => state_rpc::encode_response(
            other.api_key(),
            operations.iter().map(|(key, _)| (key.topic_partition(), Err(refusal.clone()))),
        ),
        other => {
            return with_top_level_error(&other, error_code)
                .ok_or_else(|| Close(format!("{} failed: {error_code}", other.api_key())));
        }
    })
}

/// Returns an empty response with this top-level error code, or `None` if the API is not in the list below.
fn with_top_level_error(request: &Request, error_code: ErrorCode) -> Option<Response> {
    macro_rules! respond {
        ($($api:ident)*) => {{
            let mut response = match request {
                $(Request::$api(_) => Response::$api(Default::default()),)*
                _ => return None,
            };
            match &mut response {
                $(Response::$api(body) => body.error_code = error_code,)*
                _ => {}
            }
            Some(response)
        }};
    }
    respond! {
        AddRaftVoter AllocateProducerIds AlterPartition AssignReplicasToDirs BeginQuorumEpoch BrokerHeartbeat
        BrokerRegistration ControllerRegistration CreateDelegationToken DescribeAcls DescribeClientQuotas
        DescribeCluster DescribeLogDirs DescribeQuorum DescribeUserScramCredentials EndQuorumEpoch Envelope
        ExpireDelegationToken Fetch FetchSnapshot ListConfigResources ListPartitionReassignments RemoveRaftVoter
        RenewDelegationToken UnregisterBroker UnregisterController UpdateFeatures UpdateRaftVoter Vote
    }
}
