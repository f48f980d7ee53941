//! One request on its way through a handler, and the ways in which it is answered: at once, by a controller, by a coordinator.
//!
//! Invariant: a call's ticket is answered once, or its connection closes.

use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use groups::{Reply as GroupReply, Verb};
use metadata::controller::{Client, ControllerReply, ControllerRequest, ControllerVerb};
use net::permits::Permit;
use net::session::Close;
use protocol::api::ApiKey;
use protocol::downgrade::downgrade;
use protocol::request::{Request, RequestHeader, Response, encode_response_header};
use protocol::{DecodeError, EncodeError, Message};
use security::sasl::Login;
use wire::output::Output;
use wire::reader::Reader;

use crate::access::login::LoginState;
use crate::access::{Caller, ControllerAccess, Rights};
use crate::apis::fetch::ParkedFetch;
use crate::broker::Broker;
use crate::context::{ConnectionContext, RequestContext};
use crate::controller::{Answer, Submission};
use crate::quotas::Throttle;
use crate::replies::{Replies, Reply, Ticket, Tickets};
use crate::shard::{Op, ShardOps, ShardQueue};

/// One request on its way through a handler.
pub struct Call<'a> {
    /// The broker.
    pub broker: &'a Arc<Broker>,
    /// Where it came from.
    pub context: RequestContext,
    /// Its body, not read yet.
    pub body: Reader,
    /// The memory that its frame holds.
    pub permit: Option<Permit>,
    /// Its place among the connection's replies.
    pub ticket: Ticket,
    /// The places of all of the connection's requests.
    pub tickets: &'a mut Tickets,
    /// The connection's replies.
    pub replies: &'a Arc<Replies>,
    /// What the connection gathers for shards, and its parked fetch.
    pub gathered: &'a mut Gathered,
    /// When it was taken up.
    pub now: Now,
}

/// The state of a connection that handlers use: its caller, and what it passes on when it has read all its input.
pub struct Gathered {
    pub(crate) ops: ShardOps,
    pub(crate) caller: Arc<Caller>,
    /// Present on a SASL listener.
    pub(crate) login: Option<Box<LoginState>>,
    /// Present while the cluster has client quotas.
    pub(crate) throttle: Option<Box<Throttle>>,
    /// The name and version of the client library, from ApiVersions.
    pub(crate) software: Option<Box<(String, String)>>,
    /// Identifies the connection to the share worker, once it has sent a share request.
    pub(crate) share_connection: Option<u64>,
    /// The broker that beats by this connection.
    pub heard: Option<(NodeId, BrokerEpoch)>,
    /// The fetch that waits for bytes or its time.
    pub parked: Option<ParkedFetch>,
    /// Wakes the connection.
    pub waker: Waker,
}

impl Gathered {
    /// Adds an op for a shard.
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
        broker.access().audit_login(&self.caller, mechanism, Ok(()));
    }

    /// Exempts the current request from quotas, because it comes from another node.
    pub(crate) fn exempt_from_quotas(&mut self) {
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
        &self.gathered.caller
    }

    /// What the caller may do.
    #[inline]
    pub fn rights(&self) -> Rights {
        Rights::new(self.broker, self.caller(), || self.context.header.api_key.name().unwrap_or_default())
    }

    /// Reads a copy of the body as the request of any API.
    pub(crate) fn decode_any(&self) -> Result<Request, Close> {
        let RequestHeader { api_key, api_version, .. } = self.context.header;
        Request::decode(api_key, api_version, &mut self.body.clone())
            .map_err(|error| unreadable(api_key, &error))
    }
    /// Reads the body.
    ///
    /// # Errors
    /// The bytes are no such request: the connection closes, as Kafka's does.
    pub fn decode<M: Message>(&mut self) -> Result<M, Close> {
        let header = &self.context.header;
        M::decode(&mut self.body, header.api_version).map_err(|error| unreadable(header.api_key, &error))
    }

    /// Answers at once.
    ///
    /// # Errors
    /// The response cannot be said in the request's version.
    pub fn answer<M: Message>(&self, response: &M) -> Result<(), Close> {
        let output = frame(&self.context, response)?;
        self.replies.answer(self.ticket, Reply::Send(output));
        Ok(())
    }

    /// Has the controller decide. `respond` makes a response of its answer, or gives back a reply that is to another verb:
    /// then the connection closes.
    pub fn decide<M: Message>(
        &self,
        verb: ControllerVerb,
        respond: impl FnOnce(Answer) -> Result<M, ControllerReply> + Send + 'static,
    ) {
        self.ask_controller(verb, |context, answer| match respond(answer) {
            Ok(response) => reply(context, &response),
            Err(other) => Reply::Close(format!("{} was answered with {other:?}", context.header.api_key)),
        });
    }

    /// Has the controller decide; `respond` makes a reply of its answer.
    pub fn ask_controller(
        &self,
        verb: ControllerVerb,
        respond: impl FnOnce(&RequestContext, Answer) -> Reply + Send + 'static,
    ) {
        self.ask_controller_as(self.caller(), &self.context.header, verb, respond);
    }

    /// Like [`Call::ask_controller`], with the caller and header of a request inside an Envelope.
    pub(crate) fn ask_controller_as(
        &self,
        caller: &Arc<Caller>,
        header: &RequestHeader,
        verb: ControllerVerb,
        respond: impl FnOnce(&RequestContext, Answer) -> Reply + Send + 'static,
    ) {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        let connection = &self.context.connection;
        let request = controller_request(self.broker, caller, header, verb, self.now.mono);
        let on_reply = Box::new(move |answer| replies.answer(ticket, respond(&context, answer)));
        // Who asks a controller means that one.
        let submission = match connection.listener.is_controller {
            true => Submission::Here(request, on_reply),
            false => Submission::Active(request, on_reply),
        };
        self.broker.controller().push(submission);
    }

    /// Has the coordinator of a group decide. `respond` makes a response of its answer, or nothing of a reply that is to
    /// another verb: then the connection closes.
    pub fn coordinate<M: Message>(
        &self,
        group: &str,
        verb: Verb,
        respond: impl FnOnce(Result<GroupReply, ErrorCode>) -> Option<M> + Send + 'static,
    ) {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        let on_reply = Box::new(move |answer| {
            let response = match respond(answer) {
                Some(response) => reply(&context, &response),
                None => Reply::Close(format!("{} got the answer to another api", context.header.api_key)),
            };
            replies.answer(ticket, response);
        });
        let client = self.client(&verb);
        self.broker.groups().decide(&self.broker.surroundings(), group, client, verb, on_reply);
    }

    /// How this client knows an error: old versions have other names for some.
    pub fn told(&self) -> impl Fn(ErrorCode) -> ErrorCode + Copy + Send + use<> {
        let (api, version) = (self.context.header.api_key, self.context.header.api_version);
        move |code| downgrade(api, version, code)
    }

    /// Answers when something elsewhere is done: `respond` makes the response of that.
    pub fn answer_later<T: 'static, M: Message>(
        &self,
        respond: impl FnOnce(T) -> M + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let (context, ticket, replies) = (self.context.clone(), self.ticket, self.replies.clone());
        Box::new(move |result| replies.answer(ticket, reply(&context, &respond(result))))
    }

    /// Who asks, as coordinators of groups want to know it.
    pub fn client(&self, verb: &Verb) -> groups::Client {
        let fresh_id = if verb.wants_fresh_id() { self.broker.fresh_id() } else { Uuid::ZERO };
        groups::Client { fresh_id, ..self.group_client() }
    }

    /// The sender, for a request that brings its own member id.
    pub(crate) fn group_client(&self) -> groups::Client {
        groups::Client {
            id: self.context.header.client_id.clone().unwrap_or_default(),
            host: self.context.connection.host.clone(),
            api_version: self.context.header.api_version,
            fresh_id: Uuid::ZERO,
        }
    }
}

/// A request to the controller on behalf of a client.
pub(crate) fn controller_request(
    broker: &Arc<Broker>,
    caller: &Arc<Caller>,
    header: &RequestHeader,
    verb: ControllerVerb,
    now: MonoTime,
) -> ControllerRequest {
    let client =
        Client { principal: caller.principal.clone(), id: header.client_id.clone(), address: caller.address };
    let access = Arc::new(ControllerAccess::new(broker, caller, header, &verb, now));
    ControllerRequest { api_version: header.api_version, verb, access, client: Some(client) }
}

/// The bytes are no such request.
pub(crate) fn unreadable(key: ApiKey, error: &DecodeError) -> Close {
    Close(format!("unreadable {key} request: {error}"))
}

/// A response as a frame, size included.
///
/// # Errors
/// The response cannot be said in the request's version.
pub fn frame<M: Message>(context: &RequestContext, response: &M) -> Result<Output, Close> {
    frame_as(context, context.header.api_version, response)
}

/// A response as a frame in another version than the request's.
///
/// # Errors
/// The response cannot be said in that version.
pub fn frame_as<M: Message>(context: &RequestContext, version: i16, response: &M) -> Result<Output, Close> {
    frame_of(context, version, |output| response.encode(version, output))
}

/// A response that `write` writes, as a frame.
///
/// # Errors
/// Those of `write`.
pub fn frame_of(
    context: &RequestContext,
    version: i16,
    write: impl FnOnce(&mut Output) -> Result<(), EncodeError>,
) -> Result<Output, Close> {
    let header = &context.header;
    let mut output = Output::with_capacity(128);
    output.put_i32(0);
    encode_response_header(header.api_key, version, header.correlation_id, &mut output);
    write(&mut output).map_err(|error| Close(format!("unsayable {} response: {error}", header.api_key)))?;
    let size = output.len() - 4;
    output.patch_i32(0, i32::try_from(size).map_err(|_| Close(format!("a response of {size} bytes")))?);
    Ok(output)
}

/// Like [`reply`], for the response of any API.
pub(crate) fn reply_any(context: &RequestContext, response: &Response) -> Reply {
    let version = context.header.api_version;
    frame_of(context, version, |output| response.encode(version, output))
        .map_or_else(|Close(reason)| Reply::Close(reason), Reply::Send)
}

/// The reply of a response that is ready outside of a handler.
pub fn reply<M: Message>(context: &RequestContext, response: &M) -> Reply {
    match frame(context, response) {
        Ok(output) => Reply::Send(output),
        Err(Close(reason)) => Reply::Close(reason),
    }
}
