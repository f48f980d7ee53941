//! What can be said of a request by whoever gets it, without knowing the group. Apache Kafka says this before it says who
//! coordinates, so that a client learns what is wrong from the first broker that it asks.

use base::error_code::ErrorCode;
use protocol::messages::offset_delete_response::OffsetDeleteResponse;

use crate::request::{Client, Reply, Surroundings, Verb};
use crate::{classic, consumer};

/// Takes a request for the coordinator of its group, with what old versions say in the form of newer ones.
///
/// # Errors
/// The answer, when the request is refused whatever the group.
pub fn admit(client: &Client, surroundings: &Surroundings, verb: Verb) -> Result<Verb, Box<Reply>> {
    match verb {
        Verb::ConsumerGroupHeartbeat(ref request) | Verb::RestrictedHeartbeat(ref request, _) => {
            match consumer::check(request, client, surroundings) {
                Ok(()) => Ok(verb),
                Err(refusal) => Err(consumer::refused(refusal).into()),
            }
        }
        Verb::OffsetDelete(request) if request.group_id.is_empty() => {
            let error_code = ErrorCode::INVALID_GROUP_ID;
            Err(Reply::OffsetDelete(OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() })
                .into())
        }
        other => classic::check(client, &surroundings.config, other),
    }
}
