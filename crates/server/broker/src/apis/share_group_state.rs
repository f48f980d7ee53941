//! The five APIs by which brokers initialize, read, write, delete and summarize the state of share
//! partitions.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use net::session::Close;

use crate::gather::gather;
use crate::handler_context::{Call, reply_any};
use crate::share::{Shares, state_rpc};

pub(crate) fn handle(call: Call<'_>) -> Result<(), Close> {
    let api = call.context.header.api_key;
    let mut operations = state_rpc::decode_request(&call.decode_any()?).unwrap_or_default();
    operations.retain(|(key, _)| !key.group.is_empty());

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let unavailable = operations
        .iter()
        .map(|(key, _)| (key.topic_partition(), Err(Refusal::of(ErrorCode::COORDINATOR_NOT_AVAILABLE))));
    let parts = gather(unavailable.collect(), move |outcomes| {
        replies.fulfil_and_wake(
            ticket,
            reply_any(&context, &state_rpc::encode_response(api, outcomes.into_iter())),
        );
    });

    let (Some(shares), image) = (call.broker.shares(), call.broker.image()) else { return Ok(()) };
    for ((key, operation), part) in operations.into_iter().zip(parts) {
        let partition = key.topic_partition();
        shares.run_locally(
            Shares::state_partition(&image, &key),
            key,
            operation,
            Box::new(move |outcome| part.complete((partition, outcome))),
        );
    }
    Ok(())
}
