//! The rules of partition replication: Produce acknowledgement, follower progress and ISR eligibility, fetch
//! sessions, and replication throttling.
//!
//! The crate does no I/O, reads no clock, and does not depend on protocol messages.
//!
//! For the write path, read [`acks`] and then [`follower_progress`]. For the fetch path, read [`changed_partitions`]
//! and then [`fetch_session`]. [`throttle`] is independent of the others.

pub mod acks;
pub mod changed_partitions;
pub mod fetch_session;
pub mod follower_progress;
pub mod throttle;
