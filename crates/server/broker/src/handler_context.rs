//! The context in which a handler processes one request, and the ways to respond: immediately, or later with
//! the result from the controller or a coordinator.
//!
//! A handler must complete its ticket or return [`Close`]. Only the first reply to a ticket counts; see
//! [`crate::response_queue`].

use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use groups::{GroupRequest, Reply as GroupReply};
use metadata::controller::{Client, ControllerReply, ControllerRequest, ControllerRequestBody};
use net::memory_permits::Permit;
use net::session::Close;
use protocol::api::ApiKey;
use protocol::downgrade::downgrade;
use protocol::request::{Request, RequestHeader, Response, encode_response_header};
use protocol::{DecodeError, EncodeError, Message};
use security::sasl::Login;
use wire::output::Output;
use wire::reader::Reader;

use crate::access::sasl_login::LoginState;
use crate::access::{Caller, ControllerAccess, Rights};
use crate::activity::ConnectionActivity;
use crate::broker::Broker;
use crate::controller_channel::{ControllerResponse, Submission};
use crate::fetch::{Fetch, FetchTable};
use crate::held_produce::HeldProduce;
use crate::quotas::Throttle;
use crate::request_context::{ConnectionContext, RequestContext};
use crate::response_queue::{Replies, Reply, Ticket, Tickets};
use crate::shard::{Op, ShardOps, ShardQueue};

/// A log line has at most this many bytes of a client id.
const CLIENT_ID_BYTES_MAX: usize = 128;

/// One request, with everything that its handler needs.
pub struct Call<'a> {
    /// The broker.
    pub broker: &'a Arc<Broker>,
    /// The request's header and connection.
    pub context: RequestContext,
    /// The undecoded request body.
    pub body: Reader,
    /// The reservation for the memory of the request's frame.
    pub permit: Option<Permit>,
    /// The request's position in the connection's response order.
    pub ticket: Ticket,
    /// The connection's outstanding tickets and their timeouts.
    pub tickets: &'a mut Tickets,
    /// The connection's response queue.
    pub replies: &'a Arc<Replies>,
    /// The connection's state: buffered shard operations, caller and parked fetch.
    pub connection_state: &'a mut ConnectionState,
    /// When processing started.
    pub now: Now,
}

/// The per-connection state that handlers use, including the shard operations that are buffered until all
/// available input is read.
pub struct ConnectionState {
    pub(crate) ops: ShardOps,
    pub(crate) caller: Arc<Caller>,
    pub(crate) activity: ConnectionActivity,
    /// The SASL state, on a SASL listener.
    pub(crate) login: Option<Box<LoginState>>,
    /// The connection's quota meters, while the cluster has client quotas.
    pub(crate) throttle: Option<Box<Throttle>>,
    /// The name and version of the client library, from ApiVersions.
    pub(crate) software: Option<Box<(String, String)>>,
    /// Identifies the connection to the share worker, once it has sent a share request.
    pub(crate) share_connection: Option<u64>,
    /// The broker that sends heartbeats over this connection, with its broker epoch.
    pub heartbeat_sender: Option<(NodeId, BrokerEpoch)>,
    /// The fetch that waits for data or its deadline.
    pub(crate) parked: Option<Fetch>,
    /// The partitions of the connection's last fetch, if that fetch had no session.
    pub(crate) fetch_table: Option<Box<FetchTable>>,
    /// The batches that wait for the schema registry.
    pub(crate) held: Option<Box<HeldProduce>>,
    /// Whether the connection has written to a partition that replicates through the object store.
    pub(crate) has_relayed_produces: bool,
    /// When the connection last committed offsets without being a member of their group.
    pub(crate) committed_from_outside_at: Option<MonoTime>,
    /// Wakes the connection.
    pub waker: Waker,
}

impl ConnectionState {
    /// Buffers an operation for a shard.
    pub fn push(&mut self, shard: &Arc<ShardQueue>, op: Op) {
        self.ops.push(shard, op);
    }

    pub(crate) fn log_in(
        &mut self,
        broker: &Broker,
        connection: &ConnectionContext,
        login: &Login,
        mechanism: &str,
    ) {
        self.caller = broker.access().caller(
            login.principal.clone(),
            connection.peer,
            &connection.listener.name,
            !login.by_delegation_token,
        );
        self.activity.invalidate();
        broker.access().audit_login(&self.caller, mechanism, Ok(()));
    }

    /// Exempts the current request from quotas, because it comes from another node.
    pub(crate) fn exempt_from_quotas(&mut self) {
        self.activity.exclude();
        if let Some(throttle) = &mut self.throttle {
            throttle.exempt();
        }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.login.as_ref().is_none_or(|login| login.is_established())
    }
}

impl Call<'_> {
    pub(crate) fn caller(&self) -> &Arc<Caller> {
        &self.connection_state.caller
    }

    /// Describes the sender of the request for a log line: its principal, address and client id.
    pub(crate) fn sender(&self) -> String {
        let client_id = self.context.header.client_id.as_deref().unwrap_or_default();
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        format!("{} at {} with the client id '{client_id}'", self.caller().principal, self.caller().address)
    }

    /// Returns the caller's rights for this request.
    #[inline]
    pub fn rights(&self) -> Rights {
        Rights::new(self.broker, self.caller(), || self.context.header.api_key.name().unwrap_or_default())
    }

    /// Decodes a copy of the body as a [`Request`] of any API.
    pub(crate) fn decode_any(&self) -> Result<Request, Close> {
        let RequestHeader { api_key, api_version, .. } = self.context.header;
        Request::decode(api_key, api_version, &mut self.body.clone())
            .map_err(|error| unreadable(api_key, &error))
    }

    /// Decodes the body.
    ///
    /// # Errors
    /// The request is malformed. The connection closes, as in Kafka.
    pub fn decode<M: Message>(&mut self) -> Result<M, Close> {
        let header = &self.context.header;
        M::decode(&mut self.body, header.api_version).map_err(|error| unreadable(header.api_key, &error))
    }

    /// Sends the response.
    ///
    /// # Errors
    /// The response cannot be encoded in the request's version.
    pub fn send_response<M: Message>(&self, response: &M) -> Result<(), Close> {
        let output = frame(&self.context, response)?;
        self.replies.fulfil_and_wake(self.ticket, Reply::Send(output));
        Ok(())
    }

    /// Submits a request to the controller. `respond` converts the result to the response. If `respond` returns `Err`,
    /// the controller's reply was for another API, and the connection closes.
    pub fn forward_to_controller<M: Message>(
        &self,
        body: ControllerRequestBody,
        respond: impl FnOnce(ControllerResponse) -> Result<M, ControllerReply> + Send + 'static,
    ) {
        self.submit_to_controller(body, |context, result| match respond(result) {
            Ok(response) => reply(context, &response),
            Err(other) => {
                Reply::Close(format!("{} got the unexpected reply {other:?}", context.header.api_key))
            }
        });
    }

    /// Submits a request to the controller. `respond` converts the result to a [`Reply`].
    pub fn submit_to_controller(
        &self,
        body: ControllerRequestBody,
        respond: impl FnOnce(&RequestContext, ControllerResponse) -> Reply + Send + 'static,
    ) {
        self.submit_to_controller_as(self.caller(), &self.context.header, body, respond);
    }

    /// Like [`Call::submit_to_controller`], with the caller and header of a request inside an Envelope.
    pub(crate) fn submit_to_controller_as(
        &self,
        caller: &Arc<Caller>,
        header: &RequestHeader,
        body: ControllerRequestBody,
        respond: impl FnOnce(&RequestContext, ControllerResponse) -> Reply + Send + 'static,
    ) {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        let connection = &self.context.connection;
        let request = controller_request(self.broker, caller, header, body, self.now.mono);
        let on_reply = Box::new(move |result| replies.fulfil_and_wake(ticket, respond(&context, result)));

        // A request on a controller listener is for that controller and is not forwarded.
        let submission = match connection.listener.is_controller {
            true => Submission::Local(request, on_reply),
            false => Submission::Active(request, on_reply),
        };
        self.broker.controller().push(submission);
    }

    /// Submits a request to a group's coordinator. `respond` converts the result to the response. If `respond` returns
    /// `None`, the coordinator's reply was for another API, and the connection closes.
    pub fn coordinate<M: Message>(
        &self,
        group: &str,
        body: GroupRequest,
        respond: impl FnOnce(Result<GroupReply, ErrorCode>) -> Option<M> + Send + 'static,
    ) {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        let on_reply = Box::new(move |result| {
            let response = match respond(result) {
                Some(response) => reply(&context, &response),
                None => Reply::Close(format!("{} got the reply to another API", context.header.api_key)),
            };
            replies.fulfil_and_wake(ticket, response);
        });

        let client = self.client(&body);
        self.broker.groups().submit(&self.broker.coordinator_context(), group, client, body, on_reply);
    }

    /// Returns a function that downgrades error codes to those that the request's version knows.
    pub fn error_downgrader(&self) -> impl Fn(ErrorCode) -> ErrorCode + Copy + Send + use<> {
        let (api, version) = (self.context.header.api_key, self.context.header.api_version);
        move |code| downgrade(api, version, code)
    }

    /// Returns a callback that responds to this request. `respond` converts its argument to the response.
    pub fn respond_later<T: 'static, M: Message>(
        &self,
        respond: impl FnOnce(T) -> M + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        Box::new(move |result| replies.fulfil_and_wake(ticket, reply(&context, &respond(result))))
    }

    /// Returns the client's details for a group coordinator, with a new member id if `body` needs one.
    pub fn client(&self, body: &GroupRequest) -> groups::Client {
        let fresh_id = if body.wants_fresh_id() { self.broker.fresh_id() } else { Uuid::ZERO };
        groups::Client { fresh_id, ..self.group_client() }
    }

    /// Returns the client's details, for a request that has its own member id.
    pub(crate) fn group_client(&self) -> groups::Client {
        groups::Client {
            id: self.context.header.client_id.clone().unwrap_or_default(),
            host: self.context.connection.host.clone(),
            api_version: self.context.header.api_version,
            fresh_id: Uuid::ZERO,
        }
    }
}

/// Builds a controller request on behalf of a client.
pub(crate) fn controller_request(
    broker: &Arc<Broker>,
    caller: &Arc<Caller>,
    header: &RequestHeader,
    body: ControllerRequestBody,
    now: MonoTime,
) -> ControllerRequest {
    let client =
        Client { principal: caller.principal.clone(), id: header.client_id.clone(), address: caller.address };
    let access = Arc::new(ControllerAccess::new(broker, caller, header, &body, now));
    ControllerRequest { api_version: header.api_version, body, access, client: Some(client) }
}

/// Returns the reason for closing a connection that sent a malformed request.
pub(crate) fn unreadable(key: ApiKey, error: &DecodeError) -> Close {
    Close(format!("unreadable {key} request: {error}"))
}

/// Encodes a response as a frame, with size prefix and header.
///
/// # Errors
/// The response cannot be encoded in the request's version.
pub fn frame<M: Message>(context: &RequestContext, response: &M) -> Result<Output, Close> {
    frame_as(context, context.header.api_version, response)
}

/// Like [`frame`], but in `version` instead of the request's version.
///
/// # Errors
/// The response cannot be encoded in that version.
pub fn frame_as<M: Message>(context: &RequestContext, version: i16, response: &M) -> Result<Output, Close> {
    frame_of(context, version, |output| response.encode(version, output))
}

/// Builds a response frame whose body `write` encodes.
///
/// # Errors
/// `write` failed, or the frame exceeds 2 GiB.
pub fn frame_of(
    context: &RequestContext,
    version: i16,
    write: impl FnOnce(&mut Output) -> Result<(), EncodeError>,
) -> Result<Output, Close> {
    let header = &context.header;

    // The size prefix is filled in once the body has been encoded.
    let mut output = Output::with_capacity(512);
    output.put_i32(0);
    encode_response_header(header.api_key, version, header.correlation_id, &mut output);
    write(&mut output)
        .map_err(|error| Close(format!("cannot encode the {} response: {error}", header.api_key)))?;

    let size = output.len() - 4;
    output.patch_i32(
        0,
        i32::try_from(size).map_err(|_| Close(format!("the response is too large: {size} bytes")))?,
    );
    Ok(output)
}

/// Like [`reply`], for the response of any API.
pub(crate) fn reply_any(context: &RequestContext, response: &Response) -> Reply {
    let version = context.header.api_version;
    frame_of(context, version, |output| response.encode(version, output))
        .map_or_else(|Close(reason)| Reply::Close(reason), Reply::Send)
}

/// Encodes a response as a [`Reply`], for use after the handler has returned. An encoding error closes the
/// connection.
pub fn reply<M: Message>(context: &RequestContext, response: &M) -> Reply {
    match frame(context, response) {
        Ok(output) => Reply::Send(output),
        Err(Close(reason)) => Reply::Close(reason),
    }
}
