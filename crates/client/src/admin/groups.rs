//! Lists groups. The submodules describe and delete them, and manage their offsets.

mod describe;
mod members;
mod offsets;
mod share_and_streams;
mod share_offsets;

use std::fmt;

use base::error_code::ErrorCode;
use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;

pub use describe::{ConsumerGroupDescription, MemberDescription};
pub use offsets::CommittedOffset;
pub use share_and_streams::{StreamsGroupDescription, StreamsMember, StreamsTasks, Subtopology};
pub use share_offsets::SharePartitionOffset;

use super::Admin;
use crate::boxed::BoxFuture;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Defines an enum whose variants are parsed from, and formatted as, their own names.
macro_rules! names {
    ($(#[$about:meta])* $enum:ident { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $enum { $($(#[$doc])* $name,)* }

        impl $enum {
            /// Parses a name, ignoring case. Returns [`Self::Unknown`] for any other name.
            pub fn parse(name: &str) -> Self {
                $(if name.eq_ignore_ascii_case(stringify!($name)) { return Self::$name; })*
                Self::Unknown
            }
        }

        /// Formats the name that the protocol and the command-line tools use.
        impl fmt::Display for $enum {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(match self { $(Self::$name => stringify!($name),)* })
            }
        }
    };
}

names! {
    /// The state of a group.
    GroupState {
        /// A state that this client does not know.
        Unknown,
        /// A classic group is waiting for its members to rejoin.
        PreparingRebalance,
        /// A classic group is waiting for its leader's assignment.
        CompletingRebalance,
        /// Every member has its assignment.
        Stable,
        /// The group was deleted or never existed.
        Dead,
        /// The group has no members.
        Empty,
        /// The coordinator is computing a new target assignment.
        Assigning,
        /// Members are converging on the target assignment.
        Reconciling,
        /// A streams group whose topics do not exist yet.
        NotReady,
    }
}

names! {
    /// The type of a group, which determines its rebalance protocol.
    GroupType {
        /// A type that this client does not know.
        Unknown,
        /// A consumer group that uses ConsumerGroupHeartbeat (KIP-848).
        Consumer,
        /// A group that uses JoinGroup and SyncGroup, or that only stores offsets.
        Classic,
        /// A share group (KIP-932).
        Share,
        /// A streams group (KIP-1071).
        Streams,
    }
}

/// A group returned by [`Admin::list_groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group ID.
    pub group_id: String,
    /// The group type, or `None` if the broker is too old to report it.
    pub group_type: Option<GroupType>,
    /// The protocol type, such as `consumer` or `connect`. Empty for a group that only stores offsets.
    pub protocol_type: String,
    /// The group state, or `None` if the broker is too old to report it.
    pub state: Option<GroupState>,
}

impl Admin {
    /// Returns the groups on all brokers that match `states` and `types`. An empty filter matches every
    /// group.
    ///
    /// # Errors
    /// If a broker returns an error or does not respond in time. [`Error::Unsupported`] if it cannot filter
    /// by state or type.
    pub async fn list_groups(&self, states: &[GroupState], types: &[GroupType]) -> Result<Vec<GroupListing>> {
        self.list_groups_boxed(states, types).await
    }

    fn list_groups_boxed<'a>(
        &'a self,
        states: &'a [GroupState],
        types: &'a [GroupType],
    ) -> BoxFuture<'a, Result<Vec<GroupListing>>> {
        Box::pin(async move {
            let request = ListGroupsRequest {
                states_filter: states.iter().map(ToString::to_string).collect(),
                types_filter: types.iter().map(ToString::to_string).collect(),
            };
            self.cluster.retry("asking for metadata", || async { self.cluster.refresh().await }).await?;
            self.cluster.retry("listing groups", || self.list_groups_once(&request, types)).await
        })
    }

    /// Asks every broker for its groups. A retry must ask all brokers again, because the groups of a failed broker
    /// move to the other brokers.
    async fn list_groups_once(
        &self,
        request: &ListGroupsRequest,
        types: &[GroupType],
    ) -> Result<Vec<GroupListing>> {
        let mut groups = Vec::new();
        for (node, broker) in &self.cluster.metadata().brokers {
            let listed = list_groups_on_broker(&self.cluster, *node, request, types).await.map_err(
                |error| match error {
                    Error::Refused { code, message } => {
                        let at = format!(
                            "{} (id: {node} rack: {} isFenced: false)",
                            broker.address(),
                            rack(broker)
                        );
                        Error::Refused { code, message: format!("Error listing groups on {at}: {message}") }
                    }
                    error => error,
                },
            )?;
            groups.extend(listed.into_iter().map(listing));
        }
        Ok(groups)
    }

    /// Like [`Admin::list_groups`], but returns only consumer groups and groups that only store offsets.
    ///
    /// # Errors
    /// The same as [`Admin::list_groups`].
    pub async fn list_consumer_groups(
        &self,
        states: &[GroupState],
        types: &[GroupType],
    ) -> Result<Vec<GroupListing>> {
        let mut groups = self.list_groups(states, types).await?;
        groups.retain(|group| ["", "consumer"].contains(&group.protocol_type.as_str()));
        Ok(groups)
    }
}

/// Asks one broker for its groups. `types` holds the group types that the request's `types_filter` has as text. Fails
/// if the broker's ListGroups version cannot express the filters.
async fn list_groups_on_broker(
    cluster: &Cluster,
    node: base::ids::NodeId,
    request: &ListGroupsRequest,
    types: &[GroupType],
) -> Result<Vec<ListedGroup>> {
    let connection = cluster.connection(node).await?;
    let version = connection.version_of::<ListGroupsRequest>()?;

    let mut request = request.clone();
    if version < 4 && !request.states_filter.is_empty() {
        return Err(Error::Unsupported(format!(
            "The broker only supports ListGroups v{version}, but we need v4 or newer to request groups by states."
        )));
    }
    if version < 5 && !request.types_filter.is_empty() {
        // A broker without ListGroups v5 has only classic groups, so the filter can be dropped if it includes the
        // classic type, and at most the consumer type besides.
        let includes_classic = types.contains(&GroupType::Classic);
        if !includes_classic
            || types.iter().any(|group_type| ![GroupType::Classic, GroupType::Consumer].contains(group_type))
        {
            return Err(Error::Unsupported(format!(
                "The broker only supports ListGroups v{version}, but we need v5 or newer to request groups by type. \
                 Requested group types: [{}].",
                request.types_filter.join(", ")
            )));
        }
        request.types_filter.clear();
    }

    let response = connection.call_as(version, &request, cluster.options().request_timeout).await?;
    match response.error_code {
        ErrorCode::NONE => Ok(response.groups),
        code => Err(Error::refused(code, None)),
    }
}

fn rack(broker: &crate::cluster::Broker) -> &str {
    broker.rack.as_deref().unwrap_or("null")
}

fn listing(row: ListedGroup) -> GroupListing {
    let non_empty = |name: &str| (!name.is_empty()).then(|| name.to_owned());
    GroupListing {
        group_type: non_empty(&row.group_type).map(|name| GroupType::parse(&name)),
        state: non_empty(&row.group_state).map(|name| GroupState::parse(&name)),
        group_id: row.group_id,
        protocol_type: row.protocol_type,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_in_any_case() {
        let check = |name, expect| assert_eq!(GroupState::parse(name), expect, "{name}");
        check("stable", GroupState::Stable);
        check("PREPARINGREBALANCE", GroupState::PreparingRebalance);
        check("Preparing_Rebalance", GroupState::Unknown);
        check("", GroupState::Unknown);
        assert_eq!(GroupType::parse("classic").to_string(), "Classic");
    }
}
