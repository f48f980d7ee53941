//! Forwards requests to the active controller on another node, as Kafka's brokers do (KIP-590).
//!
//! ```text
//!  client request    ─► Envelope (request, principal, client address) ─► inner response, or an error code
//!  internal request  ─► sent directly                                 ─► response
//! ```

use std::net::IpAddr;

use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use broker::controller_channel::{ControllerResponse, OnReply};
use bytes::Bytes;
use metadata::controller::{Client, ControllerReply, ControllerRequest};
use net::peer::PeerError;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::default_principal_data::DefaultPrincipalData;
use protocol::messages::envelope_request::EnvelopeRequest;
use protocol::request::{Request, RequestHeader, Response, decode_response_header};
use wire::output::Output;
use wire::reader::Reader;

/// The backoff before retrying a request that did not reach the active controller, in ms.
const RETRY_MS: i64 = 50;

/// A request being forwarded to the active controller.
pub(crate) struct ForwardedRequest {
    request: ControllerRequest,
    on_reply: OnReply,
    /// When the request fails if no active controller has responded.
    pub(crate) deadline: MonoTime,
    /// The earliest time of the next attempt.
    pub(crate) not_before: MonoTime,
}

impl ForwardedRequest {
    /// Returns a request that is ready to send.
    pub(crate) fn new(request: ControllerRequest, on_reply: OnReply, deadline: MonoTime, now: Now) -> Self {
        Self { request, on_reply, deadline, not_before: now.mono }
    }

    /// Returns the request, its reply callback and its deadline.
    pub(crate) fn into_parts(self) -> (ControllerRequest, OnReply, MonoTime) {
        (self.request, self.on_reply, self.deadline)
    }

    /// Returns the message to send: an Envelope for a client's request, otherwise the request itself.
    ///
    /// # Errors
    /// INVALID_REQUEST if the request cannot be encoded in the client's version.
    pub(crate) fn message(&self) -> Result<Request, ErrorCode> {
        let body = Request::from(self.request.body.clone());
        let Some(client) = &self.request.client else { return Ok(body) };
        let envelope = EnvelopeRequest {
            request_data: request_data(&body, self.version(&body), client)?,
            request_principal: Some(principal(client)?),
            client_host_address: match client.address.to_canonical() {
                IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
                IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
            },
        };
        Ok(Request::Envelope(envelope))
    }

    /// Returns the version in which to forward: the client's, but no higher than the latest known version.
    fn version(&self, body: &Request) -> i16 {
        let latest = body.api_key().api().map_or(0, |api| api.max);
        self.request.api_version.min(latest)
    }

    /// Returns the result of an attempt, or `None` to retry: the peer was unreachable or not the active
    /// controller, and the deadline has not passed.
    pub(crate) fn on_response(
        &mut self,
        reply: Result<Response, PeerError>,
        now: Now,
    ) -> Option<ControllerResponse> {
        let reply = match reply {
            Ok(response) => self.read(response),
            Err(error @ PeerError::Unsupported(_)) => {
                tracing::warn!(%error, "cannot forward the request to the active controller");
                Err(ErrorCode::UNSUPPORTED_VERSION)
            }
            Err(error) => {
                tracing::debug!(%error, "no response from the active controller");
                Err(ErrorCode::NOT_CONTROLLER)
            }
        };

        if reply == Err(ErrorCode::NOT_CONTROLLER) && now.mono < self.deadline {
            self.not_before = now.mono.plus_ms(RETRY_MS);
            return None;
        }
        Some(reply)
    }

    /// Fails the request because its deadline passed without reaching an active controller.
    pub(crate) fn fail_on_timeout(self) {
        // A client gets a timeout. Internal callers retry on NOT_CONTROLLER.
        let code = match self.request.client {
            Some(_) => ErrorCode::REQUEST_TIMED_OUT,
            None => ErrorCode::NOT_CONTROLLER,
        };
        self.refuse(code);
    }

    /// Fails the request with `code`.
    pub(crate) fn refuse(self, code: ErrorCode) {
        (self.on_reply)(Err(code));
    }

    /// Extracts the controller's reply from a response, unwrapping it if it came in an Envelope.
    fn read(&self, response: Response) -> ControllerResponse {
        let response = match response {
            Response::Envelope(envelope)
                if envelope.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED =>
            {
                tracing::error!(
                    "the controller does not let this broker forward requests; add the broker to super.users"
                );
                return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
            }
            Response::Envelope(envelope) if envelope.error_code != ErrorCode::NONE => {
                return Err(envelope.error_code);
            }
            Response::Envelope(envelope) => {
                let body = Request::from(self.request.body.clone());
                let (key, version) = (body.api_key(), self.version(&body));
                read_inner(envelope.response_data.unwrap_or_default(), key, version)?
            }
            direct => direct,
        };

        ControllerReply::from_response(response).map_err(|other| {
            tracing::error!(api = %other.api_key(), "the active controller's response is for another API");
            ErrorCode::UNKNOWN_SERVER_ERROR
        })
    }
}

fn read_inner(data: Bytes, key: ApiKey, version: i16) -> Result<Response, ErrorCode> {
    let mut data = Reader::new(data);
    let read = decode_response_header(key, version, &mut data)
        .and_then(|_| Response::decode(key, version, &mut data));
    read.map_err(|error| {
        tracing::error!(%error, api = %key, "unreadable response of the active controller");
        ErrorCode::UNKNOWN_SERVER_ERROR
    })
}

fn request_data(body: &Request, api_version: i16, client: &Client) -> Result<Bytes, ErrorCode> {
    let header = RequestHeader {
        api_key: body.api_key(),
        api_version,
        correlation_id: 0,
        client_id: client.id.clone(),
    };
    let mut output = Output::new();
    let written = header.encode(&mut output).and_then(|()| body.encode(api_version, &mut output));
    finish(written, output)
}

/// Serializes the client's principal: a version number, then `DefaultPrincipalData`.
fn principal(client: &Client) -> Result<Bytes, ErrorCode> {
    let data = DefaultPrincipalData {
        r#type: client.principal.kind.clone(),
        name: client.principal.name.clone(),
        token_authenticated: false,
    };
    let mut output = Output::new();
    output.put_i16(0);
    let written = data.encode(0, &mut output);
    finish(written, output)
}

fn finish(written: Result<(), wire::output::EncodeError>, output: Output) -> Result<Bytes, ErrorCode> {
    let bytes = written.ok().and_then(|()| output.to_bytes().ok());
    bytes.ok_or(ErrorCode::INVALID_REQUEST)
}
