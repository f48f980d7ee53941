//! The members of a classic group, in join order.
//!
//! Invariants:
//! - A group with members has at least one protocol (assignor) that all of them support, so `select_protocol`
//!   finds one. A JoinGroup that would break it gets INCONSISTENT_GROUP_PROTOCOL: `ClassicGroup::supports`
//!   checks that, and `consumer::classic_members` does for the members that a downgrade brings.
//!   `every_state_has_its_responses` tests this for new members only.
//! - The counters `Members::protocols` and `Members::joining` equal a recount of the members. They save a
//!   scan per request. `take_joins` asserts it in debug builds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use machine::Ticket;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::records::group_metadata_value::MemberMetadata;

use crate::request::Client;
use crate::{MemberId, java_hash};

/// A member of a classic group.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    /// The `group.instance.id` of a static member, which keeps its membership across restarts (KIP-345).
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    /// The assignment from the leader's SyncGroup.
    pub(crate) assignment: Bytes,
    /// Whether the member has yet to complete its first join phase. Until then it cannot heartbeat.
    pub(super) is_new: bool,
    protocols: Vec<JoinGroupRequestProtocol>,
    /// The request that waits for its response.
    pending: Option<PendingRequest>,
    /// Earlier requests that a retry replaced. These are answered only when the member or its group is removed.
    superseded: Vec<PendingRequest>,
}

/// A request whose response is deferred.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PendingRequest {
    /// A JoinGroup that waits for the end of the join phase.
    Join { ticket: Ticket, api_version: i16 },
    /// A SyncGroup that waits for the leader's assignment.
    Sync { ticket: Ticket },
}

/// The members of a group, indexed by member id and instance id.
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// The members by their position in the join order. The next two maps lead to those positions.
    in_order: BTreeMap<u64, Member>,
    positions: BTreeMap<MemberId, u64>,
    instances: BTreeMap<Arc<str>, u64>,
    /// The number of members that support each protocol.
    protocols: BTreeMap<String, usize>,
    /// The number of members with a pending JoinGroup.
    joining: usize,
}

impl Member {
    /// Creates a member from its JoinGroup request, without an assignment.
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
            protocols: copy_protocols(&request.protocols),
            pending: None,
            superseded: Vec::new(),
        }
    }

    /// Loads a member from the group's record, which stores only the selected protocol.
    pub(super) fn from_record(member: &MemberMetadata, protocol: &str) -> Self {
        let subscription = member.subscription.clone();
        let session_timeout_ms = member.session_timeout;
        Self {
            id: member.member_id.as_str().into(),
            instance_id: member.group_instance_id.as_deref().map(Arc::from),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms,
            // Version 0 of the record has no rebalance timeout.
            rebalance_timeout_ms: match member.rebalance_timeout {
                -1 => session_timeout_ms,
                ms => ms,
            },
            assignment: member.assignment.clone(),
            is_new: false,
            protocols: vec![JoinGroupRequestProtocol { name: protocol.to_owned(), metadata: subscription }],
            pending: None,
            superseded: Vec::new(),
        }
    }

    /// Returns the supported protocols, in order of preference.
    pub(crate) fn protocols(&self) -> &[JoinGroupRequestProtocol] {
        &self.protocols
    }

    /// Returns the member's metadata for a protocol, or empty bytes if it does not support it.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|candidate| candidate.name == protocol);
        found.map(|found| found.metadata.clone()).unwrap_or_default()
    }

    /// Whether the member has a pending JoinGroup.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.pending, Some(PendingRequest::Join { .. }))
    }

    /// Whether a pending JoinGroup or SyncGroup keeps the session alive. A new member's request does not.
    pub(super) fn is_kept_alive(&self) -> bool {
        !self.is_new && self.pending.is_some()
    }

    /// Removes and returns all of the member's pending requests, superseded ones included.
    pub(super) fn take_requests(&mut self) -> impl Iterator<Item = PendingRequest> + use<> {
        std::mem::take(&mut self.superseded).into_iter().chain(self.pending.take())
    }
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.in_order.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// Returns the number of members with a pending JoinGroup.
    pub(super) fn joining(&self) -> usize {
        self.joining
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Member> {
        self.in_order.get(self.positions.get(id)?)
    }

    /// Returns the static member with this instance id.
    pub(crate) fn by_instance(&self, instance_id: &str) -> Option<&Member> {
        self.in_order.get(self.instances.get(instance_id)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.in_order.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.in_order.values_mut()
    }

    /// Appends a member to the join order.
    pub(super) fn insert(&mut self, member: Member) {
        let position = self.in_order.last_key_value().map_or(0, |(last, _)| last + 1);
        self.insert_at(position, member);
    }

    fn insert_at(&mut self, position: u64, member: Member) {
        self.positions.insert(member.id.clone(), position);
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), position);
        }
        self.count_protocols(&member.protocols, 1);
        self.joining += usize::from(member.is_joining());
        self.in_order.insert(position, member);
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        let position = self.positions.remove(id)?;
        let member = self.in_order.remove(&position).expect("every indexed position has a member");
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        self.count_protocols(&member.protocols, -1);
        self.joining -= usize::from(member.is_joining());
        Some(member)
    }

    /// Replaces a static member and returns the old one. The new member inherits its position in the join
    /// order, its assignment, and its client id and host.
    pub(super) fn replace(&mut self, id: &str, mut new: Member) -> Option<Member> {
        let position = *self.positions.get(id)?;
        let old = self.remove(id)?;
        new.client_id.clone_from(&old.client_id);
        new.client_host.clone_from(&old.client_host);
        new.assignment = old.assignment.clone();
        self.insert_at(position, new);
        Some(old)
    }

    /// Updates a member's protocols and timeouts from a JoinGroup.
    pub(super) fn update(&mut self, id: &str, request: &JoinGroupRequest) {
        let Some(member) = self.positions.get(id).and_then(|position| self.in_order.get_mut(position)) else {
            return;
        };
        member.session_timeout_ms = request.session_timeout_ms;
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        let old = std::mem::replace(&mut member.protocols, copy_protocols(&request.protocols));
        let new = member.protocols.clone();
        self.count_protocols(&old, -1);
        self.count_protocols(&new, 1);
    }

    /// Parks a member's request. As in Apache Kafka, an earlier pending request gets no response while the
    /// member stays in the group: the client has retried on another connection.
    pub(super) fn park(&mut self, id: &str, request: PendingRequest) {
        let Some(member) = self.positions.get(id).and_then(|position| self.in_order.get_mut(position)) else {
            return;
        };
        self.joining -= usize::from(member.is_joining());
        member.superseded.extend(member.pending.replace(request));
        self.joining += usize::from(member.is_joining());
    }

    /// Ends the join phase: yields every member, and takes its pending JoinGroup if it has one.
    pub(super) fn take_joins(&mut self) -> impl Iterator<Item = (&mut Member, Option<PendingRequest>)> {
        debug_assert!(self.are_counters_consistent(), "the counters agree with the members");
        self.joining = 0;
        self.in_order.values_mut().map(|member| {
            let join = member.pending.take_if(|pending| matches!(pending, PendingRequest::Join { .. }));
            (member, join)
        })
    }

    /// Takes the pending SyncGroup requests, each with its member.
    pub(super) fn take_syncs(&mut self) -> impl Iterator<Item = (&mut Member, PendingRequest)> {
        self.in_order.values_mut().filter_map(|member| {
            let sync = member.pending.take_if(|pending| matches!(pending, PendingRequest::Sync { .. }))?;
            Some((member, sync))
        })
    }

    /// Takes all pending requests, each with its member id.
    pub(super) fn take_requests(&mut self) -> Vec<(MemberId, PendingRequest)> {
        self.joining = 0;
        let members = self.in_order.values_mut();
        let requests = members.flat_map(|member| {
            let id = member.id.clone();
            member.take_requests().map(move |request| (id.clone(), request))
        });
        requests.collect()
    }

    /// Returns the group's rebalance timeout: the maximum over its members.
    pub(super) fn rebalance_timeout_ms(&self) -> i32 {
        self.iter().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }

    /// Whether all members support the protocol.
    pub(super) fn all_support(&self, protocol: &str) -> bool {
        self.protocols.get(protocol).copied().unwrap_or(0) == self.len()
    }

    /// Selects the protocol: each member votes for its preferred one among those that all support. `None`
    /// without members.
    pub(crate) fn select_protocol(&self) -> Option<&str> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.iter() {
            if let Some(best) = member.protocols.iter().find(|protocol| self.all_support(&protocol.name)) {
                *votes.entry(&best.name).or_default() += 1;
            }
        }
        let winner = votes.iter().min_by_key(|(name, count)| (Reverse(**count), bucket(name)));
        winner.map(|(name, _)| *name)
    }

    /// Whether the protocol and join counters equal a recount of the members.
    fn are_counters_consistent(&self) -> bool {
        let mut protocols: BTreeMap<String, usize> = BTreeMap::new();
        for protocol in self.iter().flat_map(Member::protocols) {
            *protocols.entry(protocol.name.clone()).or_default() += 1;
        }
        protocols == self.protocols
            && self.iter().filter(|member| member.is_joining()).count() == self.joining
    }

    /// Changes the supporter count of each protocol by `by`: 1 for a member that joins, -1 for one that leaves.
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

/// Copies the protocols, so that they do not keep the request's read buffer alive, and drops duplicate names.
fn copy_protocols(protocols: &[JoinGroupRequestProtocol]) -> Vec<JoinGroupRequestProtocol> {
    let is_first =
        |position: usize, name: &str| protocols[..position].iter().all(|before| before.name != name);
    let all = protocols.iter().enumerate().filter(|(position, protocol)| is_first(*position, &protocol.name));
    all.map(|(_, protocol)| JoinGroupRequestProtocol {
        name: protocol.name.clone(),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    })
    .collect()
}

/// Returns the name's bucket in a Java `HashMap` of capacity 16. Apache Kafka breaks a tied vote in that
/// order.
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

    fn select_protocol(all: &[&str]) -> String {
        let mut members = Members::default();
        for (position, protocols) in all.iter().enumerate() {
            members.insert(member(&position.to_string(), protocols));
        }
        members.select_protocol().unwrap_or_default().to_owned()
    }

    #[test]
    fn the_protocol_with_most_votes_among_those_of_all_members_wins() {
        assert_eq!(select_protocol(&[]), "");
        assert_eq!(select_protocol(&["range roundrobin"]), "range");
        assert_eq!(select_protocol(&["sticky range", "range roundrobin"]), "range");
        assert_eq!(
            select_protocol(&["range roundrobin", "roundrobin range", "roundrobin range"]),
            "roundrobin"
        );
    }

    #[test]
    fn a_protocol_vote_tie_is_broken_as_in_apache_kafka() {
        // Apache Kafka's choices for two members that list two protocols in opposite orders.
        let check = |wins: &str, loses: &str| {
            assert_eq!(select_protocol(&[&format!("{wins} {loses}"), &format!("{loses} {wins}")]), wins);
            assert_eq!(select_protocol(&[&format!("{loses} {wins}"), &format!("{wins} {loses}")]), wins);
        };
        check("range", "roundrobin");
        check("range", "cooperative-sticky");
        check("sticky", "cooperative-sticky");
        check("sticky", "roundrobin");
        check("compatible", "sessioned");
        check("b", "c");
    }

    #[test]
    fn the_counters_follow_every_change() {
        let mut members = Members::default();
        members.insert(member("a", "x y"));
        members.insert(member("b", "x x"));
        assert!(members.all_support("x") && !members.all_support("y"));
        members.park("a", PendingRequest::Join { ticket: 1, api_version: 9 });
        members.park("a", PendingRequest::Join { ticket: 2, api_version: 9 });
        assert_eq!(members.joining(), 1);
        members.replace("a", member("c", "y"));
        assert_eq!(members.joining(), 0);
        assert!(!members.all_support("x"));
        assert_eq!(members.iter().map(|member| &*member.id).collect::<Vec<_>>(), ["c", "b"]);
        members.remove("b");
        assert!(members.all_support("y") && members.get("b").is_none());
    }
}
