//! Selects the offset that must pass a Produce request's records before it is acknowledged.
//!
//! ```text
//!  acks | default          | flush.messages=1
//!  -----|------------------|-------------------------------------------------------------
//!   0   | no response      | no response
//!   1   | log end offset   | fsynced offset
//!  all  | high watermark   | high watermark, to which the leader contributes its fsynced offset
//! ```
//! Invariant: while a topic has `flush.messages=1`, the leader acknowledges a newly appended batch only after
//! it has fsynced it, with both `acks=1` and `acks=all`. The config at the time of the acknowledgement
//! applies, not the one at the time of the append.
//!
//! A duplicate from an idempotent producer is not newly appended. With `acks=all` it can be acknowledged once
//! the original is below the high watermark, whether or not this broker has fsynced it.
//!
//! The broker's `HostedReplica::settle` starts the fsync and enforces the wait.
//! `each_acks_level_waits_for_its_offset` tests only the choice of offset, not the wait.

use base::ids::Offset;

/// The `acks` field of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0: no response.
    None,
    /// 1: respond once the leader has the records.
    Leader,
    /// -1: respond once all in-sync replicas have the records.
    All,
}

impl Acks {
    /// Parses the wire value. Returns `None` unless it is -1, 0 or 1 (INVALID_REQUIRED_ACKS).
    pub fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}

/// The durability that a topic requires on the leader before an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Written to the page cache. Durability relies on replication.
    Written,
    /// `flush.messages=1`: fsynced before the acknowledgement.
    Synced,
}

/// The end offsets of a replica's log, all exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaEnds {
    /// The log end offset.
    pub log_end: Offset,
    /// The offset up to which the log is fsynced.
    pub durable_end: Offset,
    /// The offset up to which all in-sync replicas have the log.
    pub high_watermark: Offset,
}

/// Returns the end offset that must pass a Produce request's last record before the response is sent, or
/// `None` for `acks=0`.
pub fn acknowledgement_offset(acks: Acks, durability: Durability, ends: ReplicaEnds) -> Option<Offset> {
    match (acks, durability) {
        (Acks::None, _) => None,
        (Acks::Leader, Durability::Written) => Some(ends.log_end),
        (Acks::Leader, Durability::Synced) => Some(ends.durable_end),
        (Acks::All, _) => Some(ends.high_watermark),
    }
}

/// Returns the offset that the leader's own log contributes to the high watermark.
pub fn leader_end(durability: Durability, log_end: Offset, durable_end: Offset) -> Offset {
    match durability {
        Durability::Written => log_end,
        Durability::Synced => durable_end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_acks_level_waits_for_its_offset() {
        let ends = ReplicaEnds { log_end: Offset(30), durable_end: Offset(20), high_watermark: Offset(10) };
        let check = |acks, durability, expect: Option<i64>| {
            assert_eq!(
                acknowledgement_offset(acks, durability, ends),
                expect.map(Offset),
                "{acks:?} {durability:?}"
            );
        };
        check(Acks::None, Durability::Written, None);
        check(Acks::None, Durability::Synced, None);
        check(Acks::Leader, Durability::Written, Some(30));
        check(Acks::Leader, Durability::Synced, Some(20));
        check(Acks::All, Durability::Written, Some(10));
        check(Acks::All, Durability::Synced, Some(10));
        assert_eq!(leader_end(Durability::Synced, Offset(30), Offset(20)), Offset(20));
        assert_eq!(leader_end(Durability::Written, Offset(30), Offset(20)), Offset(30));
    }

    #[test]
    fn other_acks_are_refused() {
        for acks in [-2, 2, i16::MAX, i16::MIN] {
            assert_eq!(Acks::from_wire(acks), None);
        }
    }
}
