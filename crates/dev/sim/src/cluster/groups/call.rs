//! What members and admins ask, and what they are told.

use std::fmt;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::time::MonoTime;
use groups::{Reply, Verb};
use metadata::image::Image;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;

/// Names a call. Later ones have higher numbers.
pub(super) type CallId = u64;

/// What the coordinator answers; an error that is no answer of its own stands for one that has it.
pub(super) type Answer = Result<Reply, ErrorCode>;

/// A question that has reached a broker.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) id: CallId,
    /// Whose it is, among the clients.
    pub(super) client: usize,
    pub(super) api_version: i16,
    pub(super) question: Question,
    /// The metadata of the broker that was asked.
    pub(super) image: Arc<Image>,
    /// Its place among all that was asked, which is the order of the log: by the coordinator's epoch first.
    pub(super) order: Order,
    pub(super) life: Life,
    pub(super) incarnation: Incarnation,
    pub(super) asked_at: MonoTime,
}

/// The epoch of the coordinator that was asked, and how many calls reached a broker before.
pub(super) type Order = (i32, u64);

/// The reading of the log that a coordinator lives on: its machine, the life of that, and how often it has read the log in it.
pub(super) type Life = (usize, u64, u64);

/// Which group of its name a call is about: one that is gone may come back, and is another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Incarnation {
    /// So many were gone before.
    After(usize),
    /// One went while this call was under way: it is compared with no other.
    Unknown(CallId),
}

#[derive(Clone, Debug)]
pub(super) enum Question {
    /// What the coordinator decides.
    Decide(Verb),
    /// OffsetFetch without `RequireStable`, which reads what is committed.
    Read(OffsetFetchRequestGroup),
}

impl Question {
    /// The group it is about; several for no question that clients here ask.
    pub(super) fn group(&self) -> &str {
        match self {
            Self::Read(request) | Self::Decide(Verb::OffsetFetch(request)) => &request.group_id,
            Self::Decide(Verb::JoinGroup(request)) => &request.group_id,
            Self::Decide(Verb::SyncGroup(request)) => &request.group_id,
            Self::Decide(Verb::Heartbeat(request)) => &request.group_id,
            Self::Decide(Verb::LeaveGroup(request)) => &request.group_id,
            Self::Decide(Verb::ConsumerGroupHeartbeat(request) | Verb::RestrictedHeartbeat(request, _)) => {
                &request.group_id
            }
            Self::Decide(Verb::OffsetCommit(request)) => &request.group_id,
            Self::Decide(Verb::OffsetDelete(request)) => &request.group_id,
            Self::Decide(Verb::DeleteGroups(groups)) => groups.first().map_or("", String::as_str),
            Self::Decide(Verb::TxnOffsetCommit(_, request)) => &request.group_id,
            Self::Decide(Verb::Share(group, _)) => group,
            Self::Decide(Verb::StreamsGroupHeartbeat(request)) => &request.group_id,
            Self::Decide(Verb::EndTransaction(_) | Verb::Surroundings { .. }) => "",
        }
    }

    /// The api's name.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Read(_) | Self::Decide(Verb::OffsetFetch(_)) => "OffsetFetch",
            Self::Decide(Verb::JoinGroup(_)) => "JoinGroup",
            Self::Decide(Verb::SyncGroup(_)) => "SyncGroup",
            Self::Decide(Verb::Heartbeat(_)) => "Heartbeat",
            Self::Decide(Verb::LeaveGroup(_)) => "LeaveGroup",
            Self::Decide(Verb::ConsumerGroupHeartbeat(_) | Verb::RestrictedHeartbeat(_, _)) => {
                "ConsumerGroupHeartbeat"
            }
            Self::Decide(Verb::Share(..)) => "Share",
            Self::Decide(Verb::StreamsGroupHeartbeat(_)) => "StreamsGroupHeartbeat",
            Self::Decide(Verb::OffsetCommit(_)) => "OffsetCommit",
            Self::Decide(Verb::OffsetDelete(_)) => "OffsetDelete",
            Self::Decide(Verb::DeleteGroups(_)) => "DeleteGroups",
            Self::Decide(Verb::TxnOffsetCommit(..)) => "TxnOffsetCommit",
            Self::Decide(Verb::EndTransaction(_)) => "EndTransaction",
            Self::Decide(Verb::Surroundings { .. }) => "Surroundings",
        }
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decide(verb) => write!(f, "{verb:?}"),
            Self::Read(request) => write!(f, "Read({request:?})"),
        }
    }
}
