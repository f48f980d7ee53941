//! Plays one scenario and renders the outcome of each step.
//!
//! ```text
//! step ─► request ─► the broker runs ─► responses, in request order ─► the records that it appended
//! ```
//! Invariant: the same broker behavior gives the same outcome lines, on any machine and at any time.

use std::collections::BTreeMap;

use protocol::Message;
use protocol::api::ApiKey;
use protocol::coordinator_record::CoordinatorLog;
use protocol::json::{bytes_to_json, json_to_bytes};
use protocol::request::{RequestHeader, decode_response_header};
use serde_json::{Map, Value};
use wire::output::Output;
use wire::reader::Reader;

use crate::message::{Definition, Form, fill, show};
use crate::names::{Names, Own};
use crate::notation;
use crate::records::{self, Offsets, show_all};
use crate::script::{Action, Item, Request, Step, Word};
use crate::site::{ConnectionId, Site, Until};
use crate::topics;

/// Requests whose response may wait for other clients.
const MAY_WAIT: [ApiKey; 2] = [ApiKey::JOIN_GROUP, ApiKey::SYNC_GROUP];

/// The time allowed for resolving regular expressions, which the coordinator does asynchronously.
const RESOLVING_MS: u64 = 300;

/// Requests that change metadata, which reaches the coordinators after a short delay.
const SPREADS: [ApiKey; 3] =
    [ApiKey::DELETE_TOPICS, ApiKey::CREATE_PARTITIONS, ApiKey::INCREMENTAL_ALTER_CONFIGS];

/// Transactional requests. A transaction's Complete record follows only after all its markers are written.
const TRANSACTIONAL: [ApiKey; 8] = [
    ApiKey::INIT_PRODUCER_ID,
    ApiKey::ADD_PARTITIONS_TO_TXN,
    ApiKey::ADD_OFFSETS_TO_TXN,
    ApiKey::END_TXN,
    ApiKey::TXN_OFFSET_COMMIT,
    ApiKey::WRITE_TXN_MARKERS,
    ApiKey::DESCRIBE_TRANSACTIONS,
    ApiKey::LIST_TRANSACTIONS,
];
const ENDING_MS: u64 = 300;

/// The state of a running scenario.
pub struct Player<'a, S> {
    site: &'a mut S,
    group: String,
    names: Names,
    /// The request templates, each resolved to its API.
    words: BTreeMap<String, Request>,
    clients: BTreeMap<String, Client>,
    /// The requests in flight, in send order.
    open: Vec<Open>,
    /// The watched logs: the group coordinator's, and the transaction coordinator's after the first
    /// transactional request.
    logs: Vec<Offsets>,
    own: ConnectionId,
    /// Whether a member has subscribed with a regular expression.
    resolves: bool,
}

struct Client {
    connection: ConnectionId,
    own: Own,
}

struct Open {
    client: String,
    definition: Definition,
    version: i16,
}

impl<'a, S: Site> Player<'a, S> {
    /// Starts a scenario with the unique group id `group`.
    ///
    /// # Errors
    /// The broker has no group coordinator.
    pub fn new(site: &'a mut S, group: &str) -> Result<Self, String> {
        let mut names = Names::default();
        names.bind("group", group);
        let (host, port) = site.address();
        names.bind("port", &port.to_string());
        names.bind("host", &host);
        let own = site.connect()?;
        let (words, clients, open, logs) = Default::default();
        let group = group.to_owned();
        let mut player = Self { site, group, names, words, clients, open, logs, own, resolves: false };
        player.watch(CoordinatorLog::Group)?;
        Ok(player)
    }

    /// Includes a log's new records in the outcome of each later step.
    fn watch(&mut self, log: CoordinatorLog) -> Result<(), String> {
        let (written, topic_id) = Offsets::open(self.site, self.own, log, &self.group)?;
        self.names.bind_topic(records::topic(log), topic_id);
        self.logs.push(written);
        Ok(())
    }

    /// Plays one item. Returns a step's outcome lines.
    ///
    /// # Errors
    /// The item is invalid, or the broker fails.
    pub fn play(&mut self, item: &Item) -> Result<Vec<String>, String> {
        match item {
            Item::Comment(_) => Ok(Vec::new()),
            Item::Let(word) => {
                self.define(word);
                Ok(Vec::new())
            }
            Item::Step(step) => self.step(step),
        }
    }

    fn step(&mut self, step: &Step) -> Result<Vec<String>, String> {
        let mut outcome = Vec::new();
        let mut asking = None;
        match &step.action {
            Action::Topic { name, partitions } => {
                let name = self.names.expand(name, &Own::nobody())?;
                let id = topics::make(self.site, self.own, &name, *partitions)?;
                self.names.bind_topic(&name, id);
            }
            Action::Wait { ms } => self.site.pass(*ms)?,
            Action::Ask { client, request } => {
                self.ask(client, request)?;
                asking = Some(client.as_str());
            }
        }
        // Records may be appended shortly after the response.
        let open: Vec<_> = self.open.iter().map(|open| self.clients[&open.client].connection).collect();
        self.site.work(Until::Quiet { group: &self.group, open: &open })?;
        self.collect(asking, &mut outcome)?;
        for log in &mut self.logs {
            let written = log.read(self.site, self.own)?;
            outcome.extend(show_all(&written, &mut self.names).into_iter().map(|line| format!("+ {line}")));
        }
        Ok(outcome)
    }

    fn ask(&mut self, client: &str, request: &Request) -> Result<(), String> {
        if self.open.iter().any(|open| open.client == client) {
            return Err(format!("{client} still waits for a response"));
        }
        if !self.clients.contains_key(client) {
            let own = Own { client: client.to_owned(), ..Own::nobody() };
            self.clients.insert(client.to_owned(), Client { connection: self.site.connect()?, own });
        }
        let (definition, version, whole) = self.whole(request, &self.clients[client].own)?;
        let is_transactional = TRANSACTIONAL.contains(&definition.api.key);
        if is_transactional && self.logs.len() == 1 {
            self.watch(CoordinatorLog::Transaction)?;
        }
        let Client { connection, .. } = &self.clients[client];
        let frame = frame(client, definition, version, &whole)?;
        self.site.send(*connection, frame)?;
        if !MAY_WAIT.contains(&definition.api.key) {
            self.site.work(Until::Answered(*connection))?;
        }
        let key = definition.api.key;
        self.resolves |=
            whole["subscribedTopicRegex"].as_str().is_some_and(|expression| !expression.is_empty());
        if SPREADS.contains(&key) {
            self.site.pass(topics::SPREADING_MS)?;
        } else if is_transactional {
            self.site.pass(ENDING_MS)?;
        } else if self.resolves && key == ApiKey::CONSUMER_GROUP_HEARTBEAT {
            self.site.pass(RESOLVING_MS)?;
        }
        self.open.push(Open { client: client.to_owned(), definition, version });
        Ok(())
    }

    /// Expands a request with its template's fields and the defaults.
    fn whole(&self, request: &Request, own: &Own) -> Result<(Definition, i16, Value), String> {
        let Request { what, version, fields: usual } = self.resolved(request.what.as_str());
        let definition = Definition::find(&what).ok_or_else(|| format!("unknown API {what}"))?;
        let version = request.version.or(version).unwrap_or(definition.api.max);
        let whole = fill(definition.request, version, &request.fields, &usual, (&self.names, own))?;
        Ok((definition, version, whole))
    }

    /// Returns the template with this name. Any other name is an API, with no preset fields.
    fn resolved(&self, what: &str) -> Request {
        let plain = || Request { what: what.to_owned(), version: None, fields: Map::new() };
        self.words.get(what).cloned().unwrap_or_else(plain)
    }

    /// Defines a template. It may extend an earlier one, also one with the same name.
    fn define(&mut self, Word { name, request, .. }: &Word) {
        let mut known = self.resolved(&request.what);
        known.version = request.version.or(known.version);
        known.fields.extend(request.fields.clone());
        self.words.insert(name.clone(), known);
    }

    /// Collects the responses that have arrived.
    fn collect(&mut self, asking: Option<&str>, outcome: &mut Vec<String>) -> Result<(), String> {
        let mut waiting = Vec::new();
        for open in std::mem::take(&mut self.open) {
            let client = self.clients.get_mut(&open.client).expect("the client sent a request");
            let is_own = asking == Some(&open.client);
            let who = if is_own { String::new() } else { format!("{} ", open.client) };
            match self.site.receive(client.connection) {
                Some(answer) => {
                    let Open { definition, version, .. } = open;
                    let whole = read_answer(definition, version, Reader::new(answer))?;
                    client.own.learn(&whole);
                    self.names.asking.clone_from(&open.client);
                    let form = show(definition.response, version, &whole, &mut self.names);
                    outcome.push(format!("{who}< {}", self.line(form)));
                }
                None => {
                    if is_own {
                        outcome.push("< waits".to_owned());
                    }
                    waiting.push(open);
                }
            }
        }
        self.open = waiting;
        Ok(())
    }

    fn line(&self, Form { error, mut fields }: Form) -> String {
        // Hide the groups and transactions of other scenarios.
        for of_all in ["groups", "transactionStates"] {
            if let Some(Value::Object(groups)) = fields.get_mut(of_all) {
                groups.retain(|name, _| name.starts_with("$group"));
                if groups.is_empty() {
                    fields.shift_remove(of_all);
                }
            }
        }
        let fields = notation::fields(&fields);
        match error {
            None if fields.is_empty() => "ok".to_owned(),
            None => fields,
            Some(error) if fields.is_empty() => error,
            Some(error) => format!("{error}, {fields}"),
        }
    }
}

impl Own {
    /// Returns the state of a client that has had no response yet.
    fn nobody() -> Self {
        let (client, member_id) = Default::default();
        Self { client, member_id, epoch: -1, producer_id: -1, producer_epoch: -1 }
    }

    /// Updates the client's ids and epochs from a response.
    fn learn(&mut self, whole: &Value) {
        if let Some(id) = whole["memberId"].as_str().filter(|id| !id.is_empty()) {
            self.member_id = id.to_owned();
        }
        if whole["errorCode"].as_i64() != Some(0) {
            return;
        }
        if let Some(id) = whole["producerId"].as_i64().filter(|id| *id >= 0) {
            self.producer_id = id;
            self.producer_epoch = whole["producerEpoch"].as_i64().unwrap_or_default() as i16;
        }
        let epoch = whole["generationId"].as_i64().or_else(|| whole["memberEpoch"].as_i64());
        if let Some(epoch) = epoch.and_then(|epoch| i32::try_from(epoch).ok()) {
            self.epoch = epoch;
        }
    }
}

fn frame(client: &str, definition: Definition, version: i16, whole: &Value) -> Result<bytes::Bytes, String> {
    let header = RequestHeader {
        api_key: definition.api.key,
        api_version: version,
        correlation_id: 1,
        client_id: Some(client.to_owned()),
    };
    let mut out = Output::new();
    header.encode(&mut out).map_err(|error| error.to_string())?;
    json_to_bytes(definition.request, version, whole, &mut out).map_err(|error| error.to_string())?;
    out.to_bytes().map_err(|error| error.to_string())
}

fn read_answer(definition: Definition, version: i16, mut input: Reader) -> Result<Value, String> {
    decode_response_header(definition.api.key, version, &mut input).map_err(|error| error.to_string())?;
    let whole = bytes_to_json(definition.response, version, &mut input).map_err(|error| error.to_string())?;
    match input.remaining() {
        0 => Ok(whole),
        rest => Err(format!("{rest} trailing bytes in the response to {}", definition.api.name)),
    }
}

/// Sends one of the player's own requests on an idle connection, and returns the response.
///
/// # Errors
/// No response arrives, or it cannot be decoded.
pub fn call<S: Site, Q: Message, A: Message>(
    site: &mut S,
    connection: ConnectionId,
    (key, version): (ApiKey, i16),
    request: &Q,
) -> Result<A, String> {
    let header = RequestHeader {
        api_key: key,
        api_version: version,
        correlation_id: 1,
        client_id: Some("scenarios".to_owned()),
    };
    let mut out = Output::new();
    header.encode(&mut out).map_err(|error| error.to_string())?;
    request.encode(version, &mut out).map_err(|error| error.to_string())?;
    site.send(connection, out.to_bytes().map_err(|error| error.to_string())?)?;
    site.work(Until::Answered(connection))?;
    let mut input = Reader::new(site.receive(connection).ok_or("no response")?);
    decode_response_header(key, version, &mut input).map_err(|error| error.to_string())?;
    A::decode(&mut input, version).map_err(|error| error.to_string())
}
