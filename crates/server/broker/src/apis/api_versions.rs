//! ApiVersions: the APIs, versions and features that this listener supports.
//!
//! Invariant: an ApiVersions request of an unsupported version gets a version 0 response with
//! UNSUPPORTED_VERSION and the supported range of ApiVersions, so that a newer client can parse it and retry
//! (KIP-511). The connection's SASL state is checked first: during an exchange, for example, any ApiVersions
//! request closes the connection. For any other API, `dispatch::route` closes the connection on an unsupported
//! version. The test `other_keys_and_versions_close_the_connection` checks only that routing.
//!
//! The response header is version 0 for every version of the request.

use base::error_code::ErrorCode;
use net::node_identity::{Identity, NODE_SOFTWARE};
use net::session::Close;
use protocol::api::{Api, ApiKey};
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use crate::broker::Broker;
use crate::dispatch;
use crate::handler_context::{self, Call};
use crate::response_queue::Reply;

/// Checks the connection's SASL state and the request, responds, and remembers the client's library.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    if call.connection_state.login.as_ref().is_some_and(|login| login.exchange().is_some()) {
        let response =
            ApiVersionsResponse { error_code: ErrorCode::ILLEGAL_SASL_STATE, ..Default::default() };
        let output = handler_context::frame(&call.context, &response).ok();
        super::sasl::reject(call, "SASL", "unexpected ApiVersions request during the SASL exchange", output);
        return Ok(());
    }

    let version = call.context.header.api_version;
    let is_supported = ApiKey::API_VERSIONS.api().is_some_and(|api| api.serves(version));
    if !is_supported {
        let response = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            api_keys: ApiKey::API_VERSIONS
                .api()
                .map(|api| api_version(call.broker, api))
                .into_iter()
                .collect(),
            ..ApiVersionsResponse::default()
        };
        let output = handler_context::frame_as(&call.context, 0, &response)?;
        call.replies.fulfil_and_wake(call.ticket, Reply::Send(output));
        return Ok(());
    }

    let request: ApiVersionsRequest = call.decode()?;
    let has_invalid_software = version >= 3
        && !(is_valid(&request.client_software_name) && is_valid(&request.client_software_version));
    let is_controller = call.context.connection.listener.is_controller;
    // KIP-1242: a client says which node it expects, so that it notices a reused address.
    let is_misrouted = |cluster: &String| {
        cluster != call.broker.image().cluster_id() || request.node_id != call.broker.node().0
    };

    // A request names both the cluster and the node that it expects, or neither. A node id of -1 names none.
    let has_partial_identity = request.cluster_id.is_some() != (request.node_id != -1);
    let error = if has_invalid_software || has_partial_identity {
        Some(ErrorCode::INVALID_REQUEST)
    } else if !is_controller && request.cluster_id.as_ref().is_some_and(is_misrouted) {
        Some(ErrorCode::REBOOTSTRAP_REQUIRED)
    } else {
        None
    };
    if let Some(error_code) = error {
        return call.send_response(&ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() });
    }

    let mut response = response(call.broker, is_controller, version);

    // Another node that has logged in is also told which process responds: its cluster id, node id and broker epoch.
    if request.client_software_name == NODE_SOFTWARE && call.connection_state.is_logged_in() {
        let broker = call.broker;
        Identity::new(broker.image().cluster_id(), broker.node(), broker.producer_ids().epoch())
            .write(&mut response);
    }

    // The library's name and version are kept only if they are short. After `invalidate`, the connection's activity
    // statistics pick up the new library with the next request.
    let software = (request.client_software_name, request.client_software_version);
    call.connection_state.software = (software.0.len() + software.1.len() <= 256).then(|| Box::new(software));
    call.connection_state.activity.invalidate();
    call.send_response(&response)
}

/// Returns the successful response of this `version`, for a controller listener or a broker listener.
fn response(broker: &Broker, is_controller: bool, version: i16) -> ApiVersionsResponse {
    let image = broker.image();
    let supported = metadata::features::SUPPORTED.iter();
    // Clients before version 4 fail on a feature range that starts at 0 (KAFKA-17492).
    let supported = supported.filter(|feature| version >= 4 || feature.min > 0);
    let finalized = image.finalized_features();
    // Telemetry APIs are advertised only if a subscription exists; clients would otherwise keep polling.
    let is_offered = |api: &&Api| {
        ![ApiKey::GET_TELEMETRY_SUBSCRIPTIONS, ApiKey::PUSH_TELEMETRY].contains(&api.key)
            || broker.telemetry().is_enabled()
    };

    ApiVersionsResponse {
        api_keys: dispatch::built(is_controller)
            .filter(is_offered)
            .map(|api| api_version(broker, api))
            .collect(),
        supported_features: supported
            .map(|feature| SupportedFeatureKey {
                name: feature.name.to_owned(),
                min_version: feature.min,
                max_version: feature.max,
            })
            .collect(),
        finalized_features_epoch: image.offset().0,
        finalized_features: finalized
            .into_iter()
            .map(|(name, level)| FinalizedFeatureKey {
                name: name.to_string(),
                max_version_level: level,
                min_version_level: level,
            })
            .collect(),
        ..ApiVersionsResponse::default()
    }
}

fn api_version(broker: &Broker, api: &Api) -> ApiVersion {
    ApiVersion {
        api_key: api.key.0,
        min_version: api.advertised_min(),
        max_version: last_version(broker, api),
    }
}

/// Returns the highest supported version. An unstable one counts only with `unstable.api.versions.enable`.
pub(crate) fn last_version(broker: &Broker, api: &Api) -> i16 {
    if api.latest > api.max && broker.config().unstable_api_versions_enable { api.latest } else { api.max }
}

/// Returns whether `text` is a valid software name or version: letters and digits, with `-` and `.` allowed
/// inside (KIP-511).
fn is_valid(text: &str) -> bool {
    let outer = |byte: &u8| byte.is_ascii_alphanumeric();
    let inner = |byte: &u8| outer(byte) || matches!(byte, b'-' | b'.');
    match text.as_bytes() {
        [] => false,
        [only] => outer(only),
        [first, between @ .., last] => outer(first) && between.iter().all(inner) && outer(last),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_software_names() {
        let check = |text: &str, expect: bool| assert_eq!(is_valid(text), expect, "{text:?}");
        check("apache-kafka-java", true);
        check("4.3.0", true);
        check("x", true);
        check("", false);
        check("-x", false);
        check("x.", false);
        check("a b", false);
        check("ä", false);
    }
}
