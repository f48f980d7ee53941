//! The KRaft APIs on a controller listener: Fetch and FetchSnapshot replicate the metadata log (KIP-595,
//! KIP-630); Vote, BeginQuorumEpoch and EndQuorumEpoch elect its leader.
//!
//! A Fetch completes when there is new data or its `max_wait_ms` has passed.

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::Message;
use protocol::messages::begin_quorum_epoch_request::BeginQuorumEpochRequest;
use protocol::messages::begin_quorum_epoch_response::BeginQuorumEpochResponse;
use protocol::messages::end_quorum_epoch_request::EndQuorumEpochRequest;
use protocol::messages::end_quorum_epoch_response::EndQuorumEpochResponse;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::fetch_snapshot_request::FetchSnapshotRequest;
use protocol::messages::fetch_snapshot_response::FetchSnapshotResponse;
use protocol::messages::vote_request::VoteRequest;
use protocol::messages::vote_response::VoteResponse;
use quorum::{Answer, Asked};

use crate::call::{self, Call};
use crate::controller::Submission;

pub(crate) fn fetch(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchRequest = call.decode()?;
    let image = call.broker.image();
    match Asked::from_fetch(&request, image.cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_fetch),
        Err(error_code) => return call.answer(&FetchResponse { error_code, ..Default::default() }),
    }
    Ok(())
}

pub(crate) fn fetch_snapshot(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchSnapshotRequest = call.decode()?;
    let image = call.broker.image();
    match Asked::from_snapshot(&request, image.cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_snapshot),
        Err(ErrorCode::INCONSISTENT_CLUSTER_ID) => {
            let error_code = ErrorCode::INCONSISTENT_CLUSTER_ID;
            return call.answer(&FetchSnapshotResponse { error_code, ..Default::default() });
        }
        Err(code) => return call.answer(&Answer::refusal(code).to_snapshot()),
    }
    Ok(())
}

pub(crate) fn vote(mut call: Call<'_>) -> Result<(), Close> {
    let request: VoteRequest = call.decode()?;
    match Asked::from_vote(&request, call.broker.image().cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_vote),
        Err(error_code) => return call.answer(&VoteResponse { error_code, ..Default::default() }),
    }
    Ok(())
}

pub(crate) fn begin_epoch(mut call: Call<'_>) -> Result<(), Close> {
    let request: BeginQuorumEpochRequest = call.decode()?;
    match Asked::from_begin(&request, call.broker.image().cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_begin),
        Err(error_code) => {
            return call.answer(&BeginQuorumEpochResponse { error_code, ..Default::default() });
        }
    }
    Ok(())
}

pub(crate) fn end_epoch(mut call: Call<'_>) -> Result<(), Close> {
    let request: EndQuorumEpochRequest = call.decode()?;
    match Asked::from_end(&request, call.broker.image().cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_end),
        Err(error_code) => return call.answer(&EndQuorumEpochResponse { error_code, ..Default::default() }),
    }
    Ok(())
}

fn ask<M: Message + 'static>(call: &Call<'_>, asked: Asked, respond: fn(Answer) -> M) {
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let on_answer = Box::new(move |answer| replies.answer(ticket, call::reply(&context, &respond(answer))));
    call.broker.controller().push(Submission::Replica(asked, on_answer));
}
