//! BrokerHeartbeat: renews a broker's session, and requests fencing or a controlled shutdown (KIP-631).
//! Forwarded to the controller (`metadata::controller::broker_lifecycle`).

use base::ids::{BrokerEpoch, NodeId};
use net::session::Close;
use protocol::request::Request;

use super::forward;
use crate::handler_context::Call;

pub(crate) fn handle(call: Call<'_>) -> Result<(), Close> {
    let request = call.decode_any()?;
    if let Request::BrokerHeartbeat(heartbeat) = &request {
        // The controller is notified when this connection closes, which may mean that the broker has died.
        call.connection_state.heartbeat_sender =
            Some((NodeId(heartbeat.broker_id), BrokerEpoch(heartbeat.broker_epoch)));
    }
    forward::submit(&call, request, |code| code)
}
