//! The group coordinator: committed offsets, and classic, consumer, share and streams groups, as one machine.
//!
//! ```text
//!  Request ─► admit ─► GroupCoordinator::decide ─► records of __consumer_offsets ─► Groups::replay
//!                           │ classic::Groups       what may die with the leader: joins that wait, members without a generation
//!                           └ Groups                what the log says: offsets, generations, members, assignments
//! ```
//! There is one such machine for each partition of `__consumer_offsets`, and a group belongs to the partition that its id
//! hashes to ([`partition_of`]). Nothing here does I/O, reads a clock or draws a random number.

mod admit;
pub mod assign;
pub mod classic;
pub mod consumer;
pub mod coordinator;
pub mod describe;
pub mod list;
mod modern;
pub mod offsets;
pub mod request;
pub mod share;
pub mod state;
pub mod streams;
#[cfg(test)]
mod testing;
mod topic_hash;

use std::sync::Arc;

pub use admit::admit;
pub use coordinator::GroupCoordinator;
pub use request::{Client, Reply, Request, Verb};
pub use state::Groups;

/// The topic that remembers groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Names a group: `group.id`.
pub type GroupId = Arc<str>;
/// Names a member within its group.
pub type MemberId = Arc<str>;

/// The partition of the offsets topic that a group belongs to, among `partitions` of them: the hash of its id in Java.
pub fn partition_of(group: &str, partitions: i32) -> i32 {
    let hash = java_hash(group);
    // The smallest number has no positive twin.
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive % partitions.max(1)
}

/// The hash of a text in Java.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_belongs_where_java_puts_it() {
        let check = |group: &str, expect: i32| assert_eq!(partition_of(group, 50), expect, "{group:?}");
        check("", 0);
        check("a", 47);
        check("my-group", 12);
        // Its hash is the smallest number there is.
        check("polygenelubricants", 0);
        check("größe-😀", 21);
    }
}
