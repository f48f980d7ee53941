//! A script language for tests: each step is followed by the records and responses that it must produce.
//!
//! ```text
//! one joins v3                     one, two … are clients; v3 is the request version (default: the latest)
//!   + generation 0                 an appended record
//!   > one: generation 1 of range, one leads one
//! two syncs gives=one:A,two:B      options override the request's defaults
//! wait 2000                        advances the clock, in milliseconds
//! ```
//! `writes wait` holds the high watermark back until `writes go on` commits the appends or `writes are lost`
//! fails them. `the leader falls` is a coordinator failover, which keeps only committed records.

use std::collections::BTreeMap;

use bytes::Bytes;
use machine::Ticket;
use metadata::image::Image;
use protocol::group_record::GroupRecord;
use protocol::message::Message;
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use protocol::records::group_metadata_value::GroupMetadataValue;
use wire::output::Output;

use crate::describe::describe;
use crate::list::list;
use crate::request::{GroupRequest, Reply};
use crate::testing::Harness;

/// The default configs: short timeouts, and at most four members per group.
const CONFIGS: [(&str, &str); 4] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1000"),
    ("group.max.session.timeout.ms", "60000"),
    ("group.max.size", "4"),
];

/// Runs a script and compares each step's records and responses with the lines below it.
#[track_caller]
pub(super) fn check(script: &str) {
    ScriptRunner::new(&[]).check(script);
}

/// A coordinator under test, and the state of its scripted clients.
pub(super) struct ScriptRunner {
    pub(super) harness: Harness,
    senders: BTreeMap<Ticket, String>,
    /// The member id that the coordinator last generated for each client.
    generated_ids: BTreeMap<String, String>,
    /// The member id that each client last received.
    ids: BTreeMap<String, String>,
    generations: BTreeMap<String, i32>,
    /// The number of log records that have been reported.
    reported: usize,
}

/// The options of a step.
struct StepOptions<'a>(Vec<&'a str>);

impl<'a> StepOptions<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str, default: i32) -> i32 {
        self.get(name).map_or(default, |text| text.parse().expect("a number"))
    }

    fn version(&self, default: i16) -> i16 {
        let version = self.0.iter().find_map(|word| word.strip_prefix('v')?.parse().ok());
        version.unwrap_or(default)
    }

    fn list(&self, name: &str) -> Vec<&'a str> {
        self.get(name).map(|text| text.split(',').collect()).unwrap_or_default()
    }
}

impl ScriptRunner {
    /// Creates an empty coordinator, with these configs overriding the defaults.
    pub(super) fn new(configs: &[(&str, &str)]) -> Self {
        Self {
            harness: Harness::new(Image::empty("cluster"), &[&CONFIGS[..], configs].concat()),
            senders: BTreeMap::new(),
            generated_ids: BTreeMap::new(),
            ids: BTreeMap::new(),
            generations: BTreeMap::new(),
            reported: 0,
        }
    }

    #[track_caller]
    pub(super) fn check(&mut self, script: &str) {
        let lines: Vec<_> = script.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let mut played = Vec::new();
        for step in lines.iter().filter(|line| !line.starts_with(['>', '+'])) {
            played.push((*step).to_owned());
            played.extend(self.step(step));
        }
        assert!(played == lines, "the actual outcome was:\n{}", played.join("\n"));
    }

    /// Runs one step. Returns its records and responses, one per line.
    pub(super) fn step(&mut self, step: &str) -> Vec<String> {
        match step {
            "writes wait" => self.harness.commits = false,
            "writes go on" => {
                self.harness.commits = true;
                self.harness.commit();
            }
            "writes are lost" => {
                self.harness.commits = true;
                self.harness.fail(self.harness.shard.high_watermark());
                self.reported = self.reported.min(self.harness.log.len());
            }
            "the leader falls" => {
                self.harness.fail_over();
                self.reported = self.reported.min(self.harness.log.len());
            }
            _ => {
                let words: Vec<_> = step.split_whitespace().collect();
                match words[..] {
                    ["wait", ms] => self.harness.wait_ms(ms.parse().expect("a number")),
                    ["describe"] => return vec![self.describe()],
                    [client, action, ..] => self.submit(client, action, &StepOptions(words[2..].to_vec())),
                    _ => panic!("no step: {step}"),
                }
            }
        }
        self.harness.wait_ms(0);
        self.outcome()
    }

    /// Changes `group.max.size`.
    pub(super) fn set_max_size(&mut self, max_size: i32) {
        let mut coordinator_context = self.harness.shard.leader_state().coordinator_context().clone();
        let mut config = coordinator_context.config.as_ref().clone();
        config.group_max_size = max_size;
        coordinator_context.config = std::sync::Arc::new(config);
        let deleted_topics = Vec::new();
        let ticket =
            self.harness.submit(0, GroupRequest::UpdateContext { now: coordinator_context, deleted_topics });
        self.harness.take_reply(ticket);
    }

    fn submit(&mut self, client: &str, action: &str, words: &StepOptions<'_>) {
        let group_id = words.get("group").unwrap_or("g").to_owned();
        let own_id = self.ids.get(client).cloned().unwrap_or_default();
        let member_id = words.get("id").map_or(own_id, |id| self.id_of(id));
        let generation_id = words.number("generation", self.generations.get(client).copied().unwrap_or(-1));
        let group_instance_id = words.get("instance").map(str::to_owned);
        let (version, body) = match action {
            "joins" => {
                let request = JoinGroupRequest {
                    group_id,
                    member_id,
                    group_instance_id,
                    session_timeout_ms: words.number("session", 10_000),
                    rebalance_timeout_ms: words.number("rebalance", 10_000),
                    protocol_type: words.get("type").unwrap_or("consumer").to_owned(),
                    protocols: protocols(words.get("protocols").unwrap_or("range:t")),
                    ..JoinGroupRequest::default()
                };
                (words.version(9), GroupRequest::JoinGroup(request))
            }
            "syncs" => {
                let assignments = words.list("gives").into_iter().map(|given| {
                    let (member, assignment) = given.split_once(':').expect("member:assignment");
                    let assignment = Bytes::copy_from_slice(assignment.as_bytes());
                    SyncGroupRequestAssignment { member_id: self.id_of(member), assignment }
                });
                let request = SyncGroupRequest {
                    assignments: assignments.collect(),
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                    protocol_type: Some(words.get("type").unwrap_or("consumer").to_owned()),
                    protocol_name: Some(words.get("protocol").unwrap_or("range").to_owned())
                        .filter(|name| name != "none"),
                };
                (words.version(5), GroupRequest::SyncGroup(request))
            }
            "beats" => {
                let request = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id };
                (words.version(4), GroupRequest::Heartbeat(request))
            }
            "leaves" => {
                let named = words.list("members").into_iter().map(|name| (self.id_of(name), None));
                let by_instance =
                    words.list("instances").into_iter().map(|name| (String::new(), Some(name.to_owned())));
                let mut leaving: Vec<_> = named.chain(by_instance).collect();
                if leaving.is_empty() {
                    leaving.push((member_id.clone(), group_instance_id));
                }
                let members = leaving.into_iter().map(|(member_id, group_instance_id)| MemberIdentity {
                    member_id,
                    group_instance_id,
                    reason: None,
                });
                let request = LeaveGroupRequest { group_id, member_id, members: members.collect() };
                (words.version(5), GroupRequest::LeaveGroup(request))
            }
            "commits" => {
                let partition = OffsetCommitRequestPartition {
                    committed_offset: 5,
                    ..OffsetCommitRequestPartition::default()
                };
                let name = words.get("topic").unwrap_or("t").to_owned();
                let topic = OffsetCommitRequestTopic {
                    name,
                    partitions: vec![partition],
                    ..OffsetCommitRequestTopic::default()
                };
                let request = OffsetCommitRequest {
                    group_id,
                    generation_id_or_member_epoch: generation_id,
                    member_id,
                    group_instance_id,
                    topics: vec![topic],
                    ..OffsetCommitRequest::default()
                };
                (words.version(9), GroupRequest::OffsetCommit(request.into()))
            }
            "forgets" => {
                let topic = OffsetDeleteRequestTopic {
                    name: words.get("topic").unwrap_or("t").to_owned(),
                    partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
                };
                (0, GroupRequest::OffsetDelete(OffsetDeleteRequest { group_id, topics: vec![topic] }))
            }
            "deletes" => (2, GroupRequest::DeleteGroups(vec![group_id])),
            _ => panic!("unknown action {action}"),
        };
        let needs_id = matches!(&body, GroupRequest::JoinGroup(request) if request.member_id.is_empty());
        let ticket = self.harness.submit(version, body);
        self.senders.insert(ticket, client.to_owned());
        if needs_id {
            let prefix = words.get("instance").unwrap_or("client");
            self.generated_ids
                .insert(client.to_owned(), format!("{prefix}-00000000-0000-0000-0000-{ticket:012x}"));
        }
    }

    /// Returns a client's member id, or the name itself if it has none.
    fn id_of(&self, name: &str) -> String {
        self.generated_ids.get(name).map_or(name, String::as_str).to_owned()
    }

    fn name_of(&self, id: &str) -> String {
        let known = self.generated_ids.iter().find(|(_, known)| *known == id);
        known.map_or(id, |(name, _)| name.as_str()).to_owned()
    }

    fn outcome(&mut self) -> Vec<String> {
        let replies = std::mem::take(&mut self.harness.replies);
        // Remember the member id and generation of each JoinGroup response, for the client's next requests.
        for (ticket, reply) in &replies {
            if let Ok(Reply::JoinGroup(response)) = reply {
                let client = self.senders[ticket].clone();
                if !response.member_id.is_empty()
                    && (response.error_code.is_none() || response.error_code.0 == 79)
                {
                    self.ids.insert(client.clone(), response.member_id.clone());
                    self.generations.insert(client, response.generation_id);
                }
            }
        }
        let records =
            self.harness.log[self.reported..].iter().map(|record| format!("+ {}", self.record(record)));
        let mut lines: Vec<_> = records.collect();
        self.reported = self.harness.log.len();
        for (ticket, reply) in replies {
            let reply = reply.map_or_else(|failure| format!("{failure:?}"), |reply| self.reply(reply));
            lines.push(format!("> {}: {reply}", self.senders[&ticket]));
        }
        lines
    }

    fn reply(&self, reply: Reply) -> String {
        let code = |code: base::error_code::ErrorCode| {
            if code.is_none() { "ok".to_owned() } else { code.to_string() }
        };
        match reply {
            Reply::JoinGroup(response) if response.error_code.is_none() => self.joined(&response),
            Reply::JoinGroup(response) => code(response.error_code),
            Reply::SyncGroup(response) if response.error_code.is_none() => {
                format!("has {}", text(&response.assignment))
            }
            Reply::SyncGroup(response) => code(response.error_code),
            Reply::Heartbeat(response) => code(response.error_code),
            Reply::LeaveGroup(response) if response.members.is_empty() => code(response.error_code),
            Reply::LeaveGroup(response) => {
                let members = response.members.iter().map(|member| {
                    let instance = member.group_instance_id.clone().unwrap_or_default();
                    let name =
                        if member.member_id.is_empty() { instance } else { self.name_of(&member.member_id) };
                    format!("{name} {}", code(member.error_code))
                });
                members.collect::<Vec<_>>().join(", ")
            }
            Reply::OffsetCommit(response) => code(response.topics[0].partitions[0].error_code),
            Reply::OffsetDelete(response) if response.error_code.is_none() => {
                code(response.topics[0].partitions[0].error_code)
            }
            Reply::OffsetDelete(response) => code(response.error_code),
            Reply::DeleteGroups(response) => code(response[0].error_code),
            other => panic!("unexpected reply {other:?}"),
        }
    }

    fn joined(&self, response: &JoinGroupResponse) -> String {
        let protocol = response.protocol_name.as_deref().unwrap_or("nothing");
        let members =
            response.members.iter().map(|member| self.name_of(&member.member_id)).collect::<Vec<_>>();
        let leads = if members.is_empty() { String::new() } else { format!(" {}", members.join(" ")) };
        let skips = if response.skip_assignment { " and has assigned" } else { "" };
        format!(
            "generation {} of {protocol}, {} leads{leads}{skips}",
            response.generation_id,
            self.name_of(&response.leader)
        )
    }

    fn record(&self, record: &GroupRecord) -> String {
        match record {
            GroupRecord::GroupMetadata(_, Some(value)) => self.generation(value),
            GroupRecord::GroupMetadata(_, None) => "no group".to_owned(),
            GroupRecord::OffsetCommit(key, Some(value)) => format!("{} {}", key.topic, value.offset),
            GroupRecord::OffsetCommit(key, None) => format!("no {}", key.topic),
            other => panic!("a record of no classic group: {other:?}"),
        }
    }

    fn generation(&self, value: &GroupMetadataValue) -> String {
        let mut line = format!("generation {}", value.generation);
        if let (Some(protocol), Some(leader)) = (&value.protocol, &value.leader) {
            line += &format!(" of {protocol}, {} leads", self.name_of(leader));
        }
        for member in &value.members {
            line += &format!(" {}:{}", self.name_of(&member.member_id), text(&member.assignment));
        }
        line
    }

    /// Returns the groups that pass both filters, with their protocol type, state and group type.
    pub(super) fn list(&self, states: &[&str], types: &[&str]) -> String {
        let filter = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let request = ListGroupsRequest { states_filter: filter(states), types_filter: filter(types) };
        let shard = &self.harness.shard;
        let listed = list(shard.leader_state(), shard.committed(), &request).into_iter();
        let rows = listed.map(|group| {
            format!("{} {:?} {} {}", group.group_id, group.protocol_type, group.group_state, group.group_type)
        });
        rows.collect::<Vec<_>>().join(", ")
    }

    fn describe(&self) -> String {
        let shard = &self.harness.shard;
        let group = describe(shard.leader_state(), shard.committed(), "g", 6);
        let members = group.members.iter().map(|member| {
            format!(" {}:{}", self.name_of(&member.member_id), text(&member.member_assignment))
        });
        format!("> {}{}", group.group_state, members.collect::<String>())
    }
}

/// Parses `range:t+u,roundrobin:t` as protocols, each with its subscribed topics.
fn protocols(text: &str) -> Vec<JoinGroupRequestProtocol> {
    let parse = |text: &str| {
        let (name, topics) = text.split_once(':').expect("protocol:topics");
        let topics = topics.split('+').map(str::to_owned).collect();
        let subscription = ConsumerProtocolSubscription { topics, ..ConsumerProtocolSubscription::default() };
        let mut out = Output::new();
        out.put_i16(0);
        subscription.encode(0, &mut out).expect("version 0 can say it");
        JoinGroupRequestProtocol { name: name.to_owned(), metadata: out.to_bytes().expect("it is in memory") }
    };
    text.split(',').filter(|text| !text.is_empty()).map(parse).collect()
}

fn text(bytes: &[u8]) -> &str {
    if bytes.is_empty() { "nothing" } else { std::str::from_utf8(bytes).expect("assignments are words here") }
}
