//! Fetch on a controller listener: replicates the metadata log (KIP-595). It completes when there is new data
//! or its `max_wait_ms` has passed.

use net::session::Close;
use protocol::Message;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::FetchResponse;
use quorum::{InboundRequest, RaftResponse};

use crate::controller_channel::Submission;
use crate::handler_context::{self, Call};

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchRequest = call.decode()?;
    let image = call.broker.image();
    match InboundRequest::from_fetch(&request, image.cluster_id()) {
        Ok(raft_request) => submit_raft_request(&call, raft_request, RaftResponse::to_fetch),
        Err(error_code) => return call.send_response(&FetchResponse { error_code, ..Default::default() }),
    }
    Ok(())
}

/// Submits a KRaft request to this node's replica of the metadata log.
pub(super) fn submit_raft_request<M: Message + 'static>(
    call: &Call<'_>,
    raft_request: InboundRequest,
    respond: fn(RaftResponse) -> M,
) {
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let on_response = Box::new(move |response| {
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &respond(response)))
    });
    call.broker.controller().push(Submission::Replica(raft_request, on_response));
}
