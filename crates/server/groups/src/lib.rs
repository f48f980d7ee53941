//! The group coordinator: committed offsets, and classic, consumer, share and streams groups, in one state
//! machine.
//!
//! ```text
//!  Request ─► admit ─► GroupCoordinator::decide ─► records of __consumer_offsets ─► Groups::replay
//!                           │ ClassicGroups   in memory only: pending joins and syncs, rebalances
//!                           └ Groups          replayed: offsets, generations, members, assignments
//! ```
//! There is one state machine for each partition of `__consumer_offsets`, and a group belongs to the
//! partition that its id hashes to ([`partition_of`]). The crate does no I/O, reads no clock and draws no
//! random numbers.
//!
//! Read [`request`] for what the coordinator is asked, [`state`] for what the log holds, and [`coordinator`], which
//! dispatches each request. Then read [`offsets`], and the module of one group type: [`classic`], [`consumer`],
//! [`share`] or [`streams`]. [`assign`] has the assignors of consumer groups. [`list`] and [`describe`] only read the
//! state.

pub mod assign;
pub mod classic;
pub mod consumer;
pub mod coordinator;
pub mod describe;
pub mod list;
pub mod offsets;
pub mod request;
pub mod share;
mod share_streams_common;
pub mod state;
pub mod streams;
#[cfg(test)]
mod testing;
mod topic_hash;
mod validation;

use std::sync::Arc;

pub use coordinator::GroupCoordinator;
pub use request::{Client, GroupRequest, Reply, Request};
pub use state::Groups;
pub use validation::admit;

/// The internal topic that stores group metadata and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A `group.id`.
pub type GroupId = Arc<str>;
/// A member id, which is unique within its group.
pub type MemberId = Arc<str>;

/// Returns the partition of the offsets topic that a group belongs to: the Java hash of its id, modulo
/// `partitions`.
pub fn partition_of(group: &str, partitions: i32) -> i32 {
    let hash = java_hash(group);
    // `i32::MIN` has no absolute value. Kafka's `Utils.abs` maps it to 0.
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive % partitions.max(1)
}

/// Returns Java's `String.hashCode`.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_partitioned_by_javas_hash_code() {
        let check = |group: &str, expect: i32| assert_eq!(partition_of(group, 50), expect, "{group:?}");
        check("", 0);
        check("a", 47);
        check("my-group", 12);
        // The hash of this id is `i32::MIN`.
        check("polygenelubricants", 0);
        check("größe-😀", 21);
    }
}
