//! The requests of members and admin clients, and their responses.

use std::fmt;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::time::MonoTime;
use groups::{GroupRequest, Reply};
use metadata::image::Image;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;

/// Identifies a call. Later calls have higher ids.
pub(super) type CallId = u64;

/// A response. `Err` is a coordinator-level error in it, after which the client looks up the coordinator
/// again.
pub(super) type Answer = Result<Reply, ErrorCode>;

/// A request that has reached a broker.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) id: CallId,
    /// The index of the client that sent it.
    pub(super) client: usize,
    pub(super) api_version: i16,
    pub(super) question: Question,
    /// The metadata image of the broker that received it.
    pub(super) image: Arc<Image>,
    /// Its position among all requests, ordered by coordinator epoch first. That is also the order in the
    /// log, except that later requests may overtake a DeleteGroups.
    pub(super) order: Order,
    pub(super) life: Life,
    pub(super) incarnation: Incarnation,
    pub(super) asked_at: MonoTime,
}

/// The coordinator epoch, and the sequence number with which the call reached a broker.
pub(super) type Order = (i32, u64);

/// Identifies one load of the coordinator's log: the machine, the machine's life, and its number of loads in
/// that life.
pub(super) type Life = (usize, u64, u64);

/// Distinguishes groups with the same id: a group that is deleted and created again is a different group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Incarnation {
    /// The group was deleted this many times before.
    After(usize),
    /// The group was deleted while this call was in flight, so the call is compared with no other.
    Unknown(CallId),
}

#[derive(Clone, Debug)]
pub(super) enum Question {
    /// A request that the coordinator's state machine handles.
    Decide(GroupRequest),
    /// OffsetFetch without `RequireStable`, which reads the committed state.
    Read(OffsetFetchRequestGroup),
}

impl Question {
    /// Returns the request's group id. No simulated client sends a request for several groups.
    pub(super) fn group(&self) -> &str {
        match self {
            Self::Read(request) | Self::Decide(GroupRequest::OffsetFetch(request)) => &request.group_id,
            Self::Decide(GroupRequest::JoinGroup(request)) => &request.group_id,
            Self::Decide(GroupRequest::SyncGroup(request)) => &request.group_id,
            Self::Decide(GroupRequest::Heartbeat(request)) => &request.group_id,
            Self::Decide(GroupRequest::LeaveGroup(request)) => &request.group_id,
            Self::Decide(
                GroupRequest::ConsumerGroupHeartbeat(request) | GroupRequest::RestrictedHeartbeat(request, _),
            ) => &request.group_id,
            Self::Decide(GroupRequest::OffsetCommit(request)) => &request.group_id,
            Self::Decide(GroupRequest::OffsetDelete(request)) => &request.group_id,
            Self::Decide(GroupRequest::DeleteGroups(groups)) => groups.first().map_or("", String::as_str),
            Self::Decide(GroupRequest::TxnOffsetCommit(_, request)) => &request.group_id,
            Self::Decide(GroupRequest::Share(group, _)) => group,
            Self::Decide(GroupRequest::StreamsGroupHeartbeat(request)) => &request.group_id,
            Self::Decide(GroupRequest::EndTransaction(_) | GroupRequest::UpdateContext { .. }) => "",
        }
    }

    /// Returns the API name.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Read(_) | Self::Decide(GroupRequest::OffsetFetch(_)) => "OffsetFetch",
            Self::Decide(GroupRequest::JoinGroup(_)) => "JoinGroup",
            Self::Decide(GroupRequest::SyncGroup(_)) => "SyncGroup",
            Self::Decide(GroupRequest::Heartbeat(_)) => "Heartbeat",
            Self::Decide(GroupRequest::LeaveGroup(_)) => "LeaveGroup",
            Self::Decide(
                GroupRequest::ConsumerGroupHeartbeat(_) | GroupRequest::RestrictedHeartbeat(_, _),
            ) => "ConsumerGroupHeartbeat",
            Self::Decide(GroupRequest::Share(..)) => "Share",
            Self::Decide(GroupRequest::StreamsGroupHeartbeat(_)) => "StreamsGroupHeartbeat",
            Self::Decide(GroupRequest::OffsetCommit(_)) => "OffsetCommit",
            Self::Decide(GroupRequest::OffsetDelete(_)) => "OffsetDelete",
            Self::Decide(GroupRequest::DeleteGroups(_)) => "DeleteGroups",
            Self::Decide(GroupRequest::TxnOffsetCommit(..)) => "TxnOffsetCommit",
            Self::Decide(GroupRequest::EndTransaction(_)) => "EndTransaction",
            Self::Decide(GroupRequest::UpdateContext { .. }) => "UpdateContext",
        }
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decide(body) => write!(f, "{body:?}"),
            Self::Read(request) => write!(f, "Read({request:?})"),
        }
    }
}
