//! A script runner for the member state machines of both protocols. Each line has the form:
//!
//! ```text
//! event => the member's next action | the pending rebalance event
//! ```
//! A topic is one letter, and `x0` is partition 0 of `x`. `-` means that a request is still in flight.

use std::collections::BTreeSet;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::uuid::Uuid;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use protocol::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use protocol::messages::sync_group_response::SyncGroupResponse;
use tokio::time::Instant;

use super::assignor::MemberSubscription;
use super::member::{Action, ActionResult};
use super::*;
use crate::error::Error;
use crate::record::TopicPartition;

struct Script {
    member: Member,
    assignor: Assignor,
    now: Instant,
    /// Whether the last action was a request that has no response yet.
    in_flight: bool,
}

fn partition(text: &str) -> TopicPartition {
    TopicPartition::new(&text[..1], text[1..].parse().unwrap())
}

fn partitions<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<TopicPartition> {
    words.into_iter().map(partition).collect()
}

fn list<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    partitions.into_iter().map(|partition| format!(" {}{}", partition.topic, partition.partition)).collect()
}

fn id(topic: &str) -> TopicId {
    TopicId(Uuid::from_u128(1000 + u128::from(topic.as_bytes()[0])))
}

fn name(id: Uuid) -> String {
    char::from((id.as_u128() - 1000) as u8).to_string()
}

/// Returns the error code with this name, or NONE.
fn code(word: &str) -> ErrorCode {
    ErrorCode::by_name(word).unwrap_or(ErrorCode::NONE)
}

impl Script {
    fn apply(&mut self, event: &str) -> bool {
        let mut words = event.split_whitespace();
        let what = words.next().unwrap();
        let rest: Vec<&str> = words.collect();
        let first = rest.first().copied().unwrap_or_default();
        let result = match what {
            "poll" => return self.drive(|member, _| member.application().enter_poll()),
            "work" => return self.drive(|member, now| member.application().leave_poll(now)),
            "wait" => {
                self.now += Duration::from_secs(first.parse().unwrap());
                return false;
            }
            "done" => {
                return self.drive(|member, _| {
                    let (number, _) = member.application().next().unwrap();
                    member.application().complete_event(number);
                });
            }
            "subscribe" => {
                let topics = rest.iter().map(|topic| (*topic).into()).collect();
                return self.drive(|member, _| member.subscribe(Subscription::Topics(topics)).unwrap());
            }
            "pattern" => {
                let pattern = Subscription::Pattern(first.to_owned());
                return self.drive(|member, _| member.subscribe(pattern).unwrap());
            }
            "leave" => {
                self.member.leave(Membership::Default);
                if !self.in_flight {
                    return false;
                }
                // The driver abandons the request.
                ActionResult::Done
            }
            "grown" => return self.drive(|member, _| member.on_partition_counts(|_| Some(9))),
            "refused" => {
                let again = self.member.on_commit_error(code(first), rest[1].parse().unwrap());
                assert_eq!(again, rest.get(2) == Some(&"again"), "{event}");
                return false;
            }
            "joined" => self.joined(&rest),
            "join" => ActionResult::Join(JoinGroupResponse {
                error_code: code(first),
                member_id: "m".to_owned(),
                ..Default::default()
            }),
            "sizes" => {
                let partition_counts =
                    partitions(rest).into_iter().map(|count| (count.topic, count.partition.0));
                ActionResult::PartitionCounts(partition_counts.collect())
            }
            "topics" => ActionResult::Topics(rest.iter().map(|topic| (*topic).into()).collect()),
            "names" => ActionResult::Names(rest.iter().map(|topic| (id(topic), (*topic).into())).collect()),
            "sync" => ActionResult::Sync(SyncGroupResponse { error_code: code(first), ..Default::default() }),
            "synced" => ActionResult::Sync(SyncGroupResponse {
                assignment: embedded_protocol::assignment(&partitions(rest)).unwrap(),
                ..Default::default()
            }),
            "heartbeat" => ActionResult::Heartbeat(code(first)),
            "beat" => ActionResult::ConsumerHeartbeat(self.beat(first, &rest)),
            "left" => ActionResult::Left,
            "broken" => ActionResult::Failed(Error::Unavailable("gone".to_owned())),
            _ => panic!("{event}"),
        };
        self.member.on_result(self.now, result);
        true
    }

    fn drive(&mut self, what: impl FnOnce(&mut Member, Instant)) -> bool {
        what(&mut self.member, self.now);
        false
    }

    /// Parses `joined GENERATION LEADER`, followed by each member's ID and topics, such as `m:xy`.
    fn joined(&self, words: &[&str]) -> ActionResult {
        let row = |text: &&str| {
            let (id, topics) = text.split_once(':').unwrap();
            let topics = topics.split("").filter(|topic| !topic.is_empty()).map(Into::into).collect();
            let subscription =
                MemberSubscription { id: id.to_owned(), topics, generation: -1, ..Default::default() };
            let metadata = embedded_protocol::subscription(self.assignor, &subscription, None, "").unwrap();
            JoinGroupResponseMember { member_id: id.to_owned(), group_instance_id: None, metadata }
        };
        ActionResult::Join(JoinGroupResponse {
            generation_id: words[0].parse().unwrap(),
            protocol_name: Some(self.assignor.name().to_owned()),
            leader: words[1].to_owned(),
            member_id: "m".to_owned(),
            members: words[2..].iter().map(row).collect(),
            ..Default::default()
        })
    }

    /// Parses `beat EPOCH`, optionally followed by a target assignment: `none` or partitions.
    fn beat(&self, first: &str, words: &[&str]) -> ConsumerGroupHeartbeatResponse {
        let row = |partition: TopicPartition| TopicPartitions {
            topic_id: id(&partition.topic).0,
            partitions: vec![partition.partition.0],
        };
        let target = words.get(1).map(|_| words[1..].iter().filter(|word| **word != "none").copied());
        ConsumerGroupHeartbeatResponse {
            error_code: code(first),
            member_id: Some("m".to_owned()),
            member_epoch: first.parse().unwrap_or(0),
            heartbeat_interval_ms: 5000,
            assignment: target.map(|words| {
                let mut rows: Vec<TopicPartitions> = Vec::new();
                for new_row in partitions(words).into_iter().map(row) {
                    match rows.iter_mut().find(|other| other.topic_id == new_row.topic_id) {
                        Some(other) => other.partitions.extend(new_row.partitions),
                        None => rows.push(new_row),
                    }
                }
                Assignment { topic_partitions: rows }
            }),
            ..Default::default()
        }
    }

    fn next(&mut self) -> String {
        let action = self.member.next(self.now);
        self.in_flight = !matches!(action, Action::Wait(_) | Action::Backoff);
        let words = |topics: &BTreeSet<_>| topics.iter().map(|topic| format!(" {topic}")).collect::<String>();
        match action {
            Action::Join(request) => {
                let metadata = request.protocols[0].metadata.clone();
                let me =
                    embedded_protocol::candidate(Assignor::Range, String::new(), None, metadata).unwrap();
                format!("join {}{}", request.member_id, list(&me.owned)).trim_end().to_owned()
            }
            Action::Sync(request) => {
                let share = |row: &protocol::messages::sync_group_request::SyncGroupRequestAssignment| {
                    format!(
                        " {}:{}",
                        row.member_id,
                        list(&embedded_protocol::assigned(row.assignment.clone()).unwrap())
                    )
                };
                format!("sync{}", request.assignments.iter().map(share).collect::<String>())
            }
            Action::Heartbeat(request) => format!("heartbeat {}", request.generation_id),
            Action::Leave(identity) => format!("leave {}", identity.member_id),
            Action::ConsumerHeartbeat(request) => beat_text(&request),
            Action::ListTopics => "list topics".to_owned(),
            Action::Describe(topics) => format!("describe{}", words(&topics)),
            Action::Name(ids) => {
                format!("name{}", ids.iter().map(|id| format!(" {}", name(id.0))).collect::<String>())
            }
            Action::Backoff => "pause".to_owned(),
            Action::Wait(_) => match self.member.failure() {
                Some(error) => format!("failed {}", error.code().and_then(ErrorCode::name).unwrap()),
                None => "wait".to_owned(),
            },
        }
    }
}

/// Formats a heartbeat's epoch and the optional fields that it includes.
fn beat_text(request: &ConsumerGroupHeartbeatRequest) -> String {
    let mut text = format!("beat {}", request.member_epoch);
    if let Some(topics) = &request.subscribed_topic_names {
        text += &format!(" topics {}", topics.join(" "));
    }
    if let Some(regex) = &request.subscribed_topic_regex {
        text += &format!(" regex {regex}.");
    }
    if let Some(owned) = &request.topic_partitions {
        let describe = |row: &protocol::messages::consumer_group_heartbeat_request::TopicPartitions| {
            let topic = name(row.topic_id);
            row.partitions.iter().map(|index| format!(" {topic}{index}")).collect::<String>()
        };
        text += &format!(" owns{}", owned.iter().map(describe).collect::<String>());
    }
    text.trim_end().to_owned()
}

fn check(settings: &[(&str, &str)], lines: &str) {
    let mut options = GroupOptions { group_id: Some("g".to_owned()), ..Default::default() };
    settings.iter().for_each(|(name, value)| assert!(options.set(name, value).unwrap()));
    let assignor = options.assignors()[0];
    let member = match options.protocol {
        GroupProtocol::Consumer => Member::consumer(ConsumerMember::new(options, "", "m".to_owned())),
        _ => Member::classic(ClassicMember::new(options, "", Duration::from_secs(300))),
    };
    let mut script = Script { member, assignor, now: Instant::now(), in_flight: false };
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (event, expect) = line.split_once("=>").unwrap();
        script.in_flight &= !script.apply(event.trim());
        let mut got = if script.in_flight { "-".to_owned() } else { script.next() };
        if let Some((_, event)) = script.member.application().next() {
            got += &match event {
                RebalanceEvent::Revoke(partitions) => format!(" | revoke{}", list(&partitions)),
                RebalanceEvent::Lose(partitions) => format!(" | lose{}", list(&partitions)),
                RebalanceEvent::Assign(partitions) => format!(" | assign{}", list(&partitions)),
            };
        }
        assert_eq!(got, expect.trim(), "{line}\nof{lines}");
    }
}

/// Returns a member that has left while a heartbeat lacks its result.
fn leaving_during_a_request() -> Member {
    let options = GroupOptions { group_id: Some("g".to_owned()), ..Default::default() };
    let mut member = Member::consumer(ConsumerMember::new(options, "", "m".to_owned()));
    member.subscribe(Subscription::Topics(["t".into()].into())).unwrap();
    member.application().enter_poll();
    assert!(matches!(member.next(Instant::now()), Action::ConsumerHeartbeat(_)));
    member.leave(Membership::Default);
    member
}

#[test]
#[should_panic(expected = "an action gets its result before the next one begins")]
fn a_driver_cannot_begin_a_second_action() {
    leaving_during_a_request().next(Instant::now());
}

#[test]
fn a_dropped_consumer_leaves_during_a_request() {
    let request = leaving_during_a_request().last_request(Instant::now());
    assert!(matches!(&request, Action::ConsumerHeartbeat(beat) if beat.member_epoch < 0), "{request:?}");
}

mod classic_protocol;
mod consumer_protocol;
