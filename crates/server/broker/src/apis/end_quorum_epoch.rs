//! EndQuorumEpoch: a KRaft leader resigns, so that the voters start an election (KIP-595).

use net::session::Close;
use protocol::messages::end_quorum_epoch_request::EndQuorumEpochRequest;
use protocol::messages::end_quorum_epoch_response::EndQuorumEpochResponse;
use quorum::{Answer, Asked};

use super::fetch_metadata_log::ask;
use crate::call::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: EndQuorumEpochRequest = call.decode()?;
    match Asked::from_end(&request, call.broker.image().cluster_id()) {
        Ok(asked) => ask(&call, asked, Answer::to_end),
        Err(error_code) => return call.answer(&EndQuorumEpochResponse { error_code, ..Default::default() }),
    }
    Ok(())
}
