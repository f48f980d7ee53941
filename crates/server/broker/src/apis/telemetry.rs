//! GetTelemetrySubscriptions and PushTelemetry (KIP-714).

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use net::session::Close;
use protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
use protocol::messages::push_telemetry_request::PushTelemetryRequest;
use protocol::messages::push_telemetry_response::PushTelemetryResponse;

use crate::handler_context::Call;
use crate::telemetry::Client;

pub(crate) fn subscriptions(mut call: Call<'_>) -> Result<(), Close> {
    let request: GetTelemetrySubscriptionsRequest = call.decode()?;
    let instance = if request.client_instance_id == Uuid::ZERO {
        call.broker.fresh_id()
    } else {
        request.client_instance_id
    };
    let effective = call.broker.telemetry().effective_subscription(&client(&call, instance));
    call.send_response(&GetTelemetrySubscriptionsResponse {
        client_instance_id: instance,
        subscription_id: effective.id,
        push_interval_ms: effective.interval_ms,
        telemetry_max_bytes: call.broker.config().telemetry_max_bytes,
        requested_metrics: effective.prefixes,
        ..Default::default()
    })
}

pub(crate) fn push(mut call: Call<'_>) -> Result<(), Close> {
    let request: PushTelemetryRequest = call.decode()?;
    let result = if request.client_instance_id == Uuid::ZERO {
        Err(ErrorCode::INVALID_REQUEST)
    } else if request.compression_type != 0 {
        Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)
    } else if request.metrics.len() > call.broker.config().telemetry_max_bytes as usize {
        Err(ErrorCode::TELEMETRY_TOO_LARGE)
    } else {
        let client = client(&call, request.client_instance_id);
        call.broker.telemetry().push(
            &client,
            request.subscription_id,
            request.terminating,
            &request.metrics,
            call.now.mono,
        )
    };
    call.send_response(&PushTelemetryResponse {
        error_code: result.err().unwrap_or(ErrorCode::NONE),
        ..Default::default()
    })
}

fn client<'a>(call: &'a Call<'_>, instance: Uuid) -> Client<'a> {
    let subject = &call.caller().subject;
    Client {
        instance,
        id: call.context.header.client_id.as_deref().unwrap_or_default(),
        principal: &subject.principal,
        software: call
            .connection_state
            .software
            .as_ref()
            .map_or(("unknown", "unknown"), |software| (&software.0, &software.1)),
        address: &subject.host,
    }
}
