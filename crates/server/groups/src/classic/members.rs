//! The members of a classic group, in the order in which they came.
//!
//! Invariants: all members have a protocol in common; what is counted here is what there is, so that no request has to look
//! at every member.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use machine::Ticket;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::records::group_metadata_value::MemberMetadata;

use crate::request::Client;
use crate::{MemberId, java_hash};

/// One member.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    /// `group.instance.id`: it stays a member while its process is started anew (KIP-345).
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    /// What the leader gave it.
    pub(crate) assignment: Bytes,
    /// Whether it was never told a generation. It cannot send heartbeats then.
    pub(super) is_new: bool,
    protocols: Vec<JoinGroupRequestProtocol>,
    waiting: Option<Waiting>,
    superseded: Vec<Waiting>,
}

/// A request that is answered later.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Waiting {
    /// A JoinGroup, until all have joined.
    Join { ticket: Ticket, api_version: i16 },
    /// A SyncGroup, until the leader has assigned.
    Sync { ticket: Ticket },
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Members {
    in_order: BTreeMap<u64, Member>,
    places: BTreeMap<MemberId, u64>,
    instances: BTreeMap<Arc<str>, u64>,
    /// How many members have each protocol.
    protocols: BTreeMap<String, usize>,
    /// How many joins wait.
    joining: usize,
}

impl Member {
    /// A member that joins with this request and has no assignment yet.
    pub(crate) fn new(id: MemberId, client: &Client, request: &JoinGroupRequest) -> Self {
        Self {
            id,
            instance_id: request.group_instance_id.as_deref().map(Arc::from),
            client_id: client.id.clone(),
            client_host: client.host.to_string(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignment: Bytes::new(),
            is_new: true,
            protocols: owned(&request.protocols),
            waiting: None,
            superseded: Vec::new(),
        }
    }

    /// A member as its group's record has it. Of its protocols only the one that was taken is known.
    pub(super) fn recorded(member: &MemberMetadata, protocol: &str) -> Self {
        let subscription = member.subscription.clone();
        let session_timeout_ms = member.session_timeout;
        Self {
            id: member.member_id.as_str().into(),
            instance_id: member.group_instance_id.as_deref().map(Arc::from),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms,
            // Very old records say nothing of it.
            rebalance_timeout_ms: match member.rebalance_timeout {
                -1 => session_timeout_ms,
                ms => ms,
            },
            assignment: member.assignment.clone(),
            is_new: false,
            protocols: vec![JoinGroupRequestProtocol { name: protocol.to_owned(), metadata: subscription }],
            waiting: None,
            superseded: Vec::new(),
        }
    }

    /// What it can do, the best first.
    pub(crate) fn protocols(&self) -> &[JoinGroupRequestProtocol] {
        &self.protocols
    }

    /// What it says under a protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|known| known.name == protocol);
        found.map(|found| found.metadata.clone()).unwrap_or_default()
    }

    /// Whether its join waits for the others.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.waiting, Some(Waiting::Join { .. }))
    }

    /// Whether it is known to live without a heartbeat.
    pub(super) fn needs_no_heartbeat(&self) -> bool {
        !self.is_new && self.waiting.is_some()
    }

    /// Ends its wait. Gives every request of it that has no answer.
    pub(super) fn take_requests(&mut self) -> impl Iterator<Item = Waiting> + use<> {
        std::mem::take(&mut self.superseded).into_iter().chain(self.waiting.take())
    }
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.in_order.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// How many joins wait.
    pub(super) fn joining(&self) -> usize {
        self.joining
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Member> {
        self.in_order.get(self.places.get(id)?)
    }

    /// The static member with this name.
    pub(crate) fn by_instance(&self, instance_id: &str) -> Option<&Member> {
        self.in_order.get(self.instances.get(instance_id)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.in_order.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.in_order.values_mut()
    }

    /// Adds a member behind all others.
    pub(super) fn insert(&mut self, member: Member) {
        let place = self.in_order.last_key_value().map_or(0, |(last, _)| last + 1);
        self.insert_at(place, member);
    }

    fn insert_at(&mut self, place: u64, member: Member) {
        self.places.insert(member.id.clone(), place);
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), place);
        }
        self.count_protocols(&member.protocols, 1);
        self.joining += usize::from(member.is_joining());
        self.in_order.insert(place, member);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        let place = self.places.remove(id)?;
        let member = self.in_order.remove(&place).expect("whoever has a place is there");
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        self.count_protocols(&member.protocols, -1);
        self.joining -= usize::from(member.is_joining());
        Some(member)
    }

    /// Puts a member in the place of another, which it gives back. It inherits the assignment, and is remembered as the
    /// client that the other was.
    pub(super) fn replace(&mut self, id: &str, mut new: Member) -> Option<Member> {
        let place = *self.places.get(id)?;
        let old = self.remove(id)?;
        new.client_id.clone_from(&old.client_id);
        new.client_host.clone_from(&old.client_host);
        new.assignment = old.assignment.clone();
        self.insert_at(place, new);
        Some(old)
    }

    /// A member says anew what it can do and how long it may take.
    pub(super) fn update(&mut self, id: &str, request: &JoinGroupRequest) {
        let Some(member) = self.places.get(id).and_then(|place| self.in_order.get_mut(place)) else { return };
        member.session_timeout_ms = request.session_timeout_ms;
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        let old = std::mem::replace(&mut member.protocols, owned(&request.protocols));
        let new = member.protocols.clone();
        self.count_protocols(&old, -1);
        self.count_protocols(&new, 1);
    }

    /// Lets a member wait. An older request of the same kind is never answered as long as it is a member, as in Apache Kafka:
    /// its sender has asked again, on another connection.
    pub(super) fn wait(&mut self, id: &str, request: Waiting) {
        let Some(member) = self.places.get(id).and_then(|place| self.in_order.get_mut(place)) else { return };
        self.joining -= usize::from(member.is_joining());
        member.superseded.extend(member.waiting.replace(request));
        self.joining += usize::from(member.is_joining());
    }

    /// All have joined: gives every member with its join, if it has one.
    pub(super) fn take_joins(&mut self) -> impl Iterator<Item = (&mut Member, Option<Waiting>)> {
        self.joining = 0;
        self.in_order.values_mut().map(|member| {
            let join = member.waiting.take_if(|waiting| matches!(waiting, Waiting::Join { .. }));
            (member, join)
        })
    }

    /// Gives those that wait for their assignment.
    pub(super) fn take_syncs(&mut self) -> impl Iterator<Item = (&mut Member, Waiting)> {
        self.in_order.values_mut().filter_map(|member| {
            let sync = member.waiting.take_if(|waiting| matches!(waiting, Waiting::Sync { .. }))?;
            Some((member, sync))
        })
    }

    /// Ends every wait. Gives all requests that have no answer, each with its member.
    pub(super) fn take_requests(&mut self) -> Vec<(MemberId, Waiting)> {
        self.joining = 0;
        let members = self.in_order.values_mut();
        let requests = members.flat_map(|member| {
            let id = member.id.clone();
            member.take_requests().map(move |request| (id.clone(), request))
        });
        requests.collect()
    }

    /// The longest time that a member may take to join again.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.iter().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }

    /// Whether all members have the protocol.
    pub(super) fn have_all(&self, protocol: &str) -> bool {
        self.protocols.get(protocol).copied().unwrap_or(0) == self.len()
    }

    /// The protocol that most members like best among those that all of them have; none when there is no member.
    pub(crate) fn vote(&self) -> Option<&str> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.iter() {
            if let Some(best) = member.protocols.iter().find(|protocol| self.have_all(&protocol.name)) {
                *votes.entry(&best.name).or_default() += 1;
            }
        }
        let most = votes.iter().min_by_key(|(name, count)| (Reverse(**count), bucket(name)));
        most.map(|(name, _)| *name)
    }

    fn count_protocols(&mut self, protocols: &[JoinGroupRequestProtocol], by: isize) {
        for protocol in protocols {
            match self.protocols.get_mut(&protocol.name) {
                Some(count) => {
                    *count = count.saturating_add_signed(by);
                    if *count == 0 {
                        self.protocols.remove(&protocol.name);
                    }
                }
                None => {
                    self.protocols.insert(protocol.name.clone(), 1);
                }
            }
        }
    }
}

/// Protocols in memory of their own, because those of a request share the buffer that it was read into. What is named twice
/// counts once.
fn owned(protocols: &[JoinGroupRequestProtocol]) -> Vec<JoinGroupRequestProtocol> {
    let is_first = |place: usize, name: &str| protocols[..place].iter().all(|before| before.name != name);
    let all = protocols.iter().enumerate().filter(|(place, protocol)| is_first(*place, &protocol.name));
    all.map(|(_, protocol)| JoinGroupRequestProtocol {
        name: protocol.name.clone(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    })
    .collect()
}

/// Among protocols with as many votes Apache Kafka takes the first in a Java hash table of 16 buckets.
fn bucket(name: &str) -> i32 {
    let hash = java_hash(name);
    (hash ^ (hash as u32 >> 16) as i32) & 15
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, protocols: &str) -> Member {
        let protocols = protocols
            .split(' ')
            .map(|name| JoinGroupRequestProtocol { name: name.to_owned(), metadata: Bytes::new() });
        let request = JoinGroupRequest { protocols: protocols.collect(), ..JoinGroupRequest::default() };
        Member::new(id.into(), &Client::default(), &request)
    }

    fn vote(all: &[&str]) -> String {
        let mut members = Members::default();
        for (place, protocols) in all.iter().enumerate() {
            members.insert(member(&place.to_string(), protocols));
        }
        members.vote().unwrap_or_default().to_owned()
    }

    #[test]
    fn the_protocol_with_most_votes_among_those_of_all_members_wins() {
        assert_eq!(vote(&[]), "");
        assert_eq!(vote(&["range roundrobin"]), "range");
        assert_eq!(vote(&["sticky range", "range roundrobin"]), "range");
        assert_eq!(vote(&["range roundrobin", "roundrobin range", "roundrobin range"]), "roundrobin");
    }

    #[test]
    fn a_tie_ends_as_in_apache_kafka() {
        // Its answers to two members that like two protocols in opposite orders.
        let check = |wins: &str, loses: &str| {
            assert_eq!(vote(&[&format!("{wins} {loses}"), &format!("{loses} {wins}")]), wins);
            assert_eq!(vote(&[&format!("{loses} {wins}"), &format!("{wins} {loses}")]), wins);
        };
        check("range", "roundrobin");
        check("range", "cooperative-sticky");
        check("sticky", "cooperative-sticky");
        check("sticky", "roundrobin");
        check("compatible", "sessioned");
        check("b", "c");
    }

    #[test]
    fn what_is_counted_follows_every_change() {
        let mut members = Members::default();
        members.insert(member("a", "x y"));
        members.insert(member("b", "x x"));
        assert!(members.have_all("x") && !members.have_all("y"));
        members.wait("a", Waiting::Join { ticket: 1, api_version: 9 });
        members.wait("a", Waiting::Join { ticket: 2, api_version: 9 });
        assert_eq!(members.joining(), 1);
        members.replace("a", member("c", "y"));
        assert_eq!(members.joining(), 0);
        assert!(!members.have_all("x"));
        assert_eq!(members.iter().map(|member| &*member.id).collect::<Vec<_>>(), ["c", "b"]);
        members.remove("b");
        assert!(members.have_all("y") && members.get("b").is_none());
    }
}
