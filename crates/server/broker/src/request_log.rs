//! `kafka.request.logger`: a line for each completed request, at the level DEBUG.
//!
//! Invariant: of a request's body, a line has only the names of topics, groups and transactional ids. So it has neither
//! records nor secrets (`the_request_log_names_clients_and_hides_contents` in `ottla`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::json::bytes_to_json;
use protocol::request::{Request, RequestHeader};
use protocol::schema::{MessageKind, Schema};
use serde_json::Value;
use wire::output::Output;

use crate::handler_context::Call;

/// The logger, which is also the target of its events.
pub(crate) const REQUEST_LOGGER: &str = "kafka.request.logger";
/// A request above this size is not decoded for its names, unless it is a Produce.
const DECODED_BYTES_MAX: usize = 1 << 20;
const NAMES_MAX: usize = 20;
const NAME_BYTES_MAX: usize = 256;

/// How long the phases of a request took, in nanoseconds.
pub(crate) struct PhaseTimes {
    pub(crate) request_queue: u64,
    pub(crate) local: u64,
    pub(crate) remote: u64,
    pub(crate) throttle: u64,
}

/// A request in flight whose line is still to be written.
pub(crate) struct LoggedRequest {
    header: RequestHeader,
    principal: String,
    address: IpAddr,
    listener: String,
    library: String,
    names: BTreeSet<String>,
    request_bytes: usize,
    response_bytes: usize,
    error: ErrorCode,
}

impl LoggedRequest {
    /// Starts the log line of a request. Returns `None` while the logger is off.
    #[inline]
    pub(crate) fn of(call: &Call<'_>, request_bytes: usize) -> Option<Box<Self>> {
        tracing::enabled!(target: REQUEST_LOGGER, tracing::Level::DEBUG)
            .then(|| Self::new(call, request_bytes))
    }

    #[cold]
    fn new(call: &Call<'_>, request_bytes: usize) -> Box<Self> {
        let software = call.connection_state.software.as_deref();
        Box::new(Self {
            header: call.context.header.clone(),
            principal: call.caller().principal.to_string(),
            address: call.caller().address.to_canonical(),
            listener: call.context.connection.listener.name.clone(),
            library: software.map(|(name, version)| format!("{name} {version}")).unwrap_or_default(),
            names: if call.connection_state.is_logged_in() { names_in(call) } else { BTreeSet::new() },
            request_bytes,
            response_bytes: 0,
            error: ErrorCode::NONE,
        })
    }

    pub(crate) fn on_response(&mut self, response: &Output) {
        self.response_bytes = response.len();
        self.error = ErrorCode(response.first_error());
    }

    #[cold]
    pub(crate) fn write(&self, times: &PhaseTimes) {
        let ms = |nanoseconds: u64| (nanoseconds / 1000) as f64 / 1000.0;
        let names =
            self.names.iter().take(NAMES_MAX).map(|name| &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        tracing::debug!(
            target: REQUEST_LOGGER,
            api = self.header.api_key.name(),
            version = self.header.api_version,
            correlation_id = self.header.correlation_id,
            client_id = self.header.client_id,
            principal = self.principal,
            address = %self.address,
            listener = self.listener,
            library = self.library,
            names = Vec::from_iter(names).join(","),
            error = self.error.name(),
            request_bytes = self.request_bytes,
            response_bytes = self.response_bytes,
            total_ms = ms(times.request_queue + times.local + times.remote),
            request_queue_ms = ms(times.request_queue),
            local_ms = ms(times.local),
            remote_ms = ms(times.remote),
            throttle_ms = ms(times.throttle),
            "Completed request"
        );
    }
}

/// Returns the topics, groups and transactional ids of a request.
fn names_in(call: &Call<'_>) -> BTreeSet<String> {
    let header = &call.context.header;
    let image = call.broker.image();
    let name_of = |id: TopicId| image.topic_by_id(id).map(|topic| topic.name.to_string());

    let mut names = BTreeSet::new();
    if header.api_key == protocol::api::ApiKey::PRODUCE {
        if let Ok(Request::Produce(request)) = call.decode_any() {
            names.extend(request.transactional_id);
            names.extend(
                request
                    .topic_data
                    .into_iter()
                    .map(|topic| name_of(TopicId(topic.topic_id)).unwrap_or(topic.name)),
            );
        }
    } else if call.body.remaining() <= DECODED_BYTES_MAX
        && let Some(schema) = Schema::of_api(header.api_key, MessageKind::Request)
        && let Ok(body) = bytes_to_json(schema, header.api_version, &mut call.body.clone())
    {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        names.extend(["groupId", "transactionalId"].iter().filter_map(|field| text(&body[field])));
        for topic in body["topics"].as_array().into_iter().flatten() {
            let by_id = || name_of(TopicId(topic["topicId"].as_str()?.parse().ok()?));
            names.extend(text(&topic["name"]).or_else(|| text(&topic["topic"])).or_else(by_id));
        }
    }
    names
}
