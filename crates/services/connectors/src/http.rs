//! The HTTP sink: records as the bodies of requests, alone or many in one, and each request with a key by which the other side can tell
//! that it has it already.
//!
//! Invariant: a request that is repeated has the same body and the same `Idempotency-Key`, `topic-partition-first offset-last offset`;
//! no batch spans partitions.

mod oauth;
mod reporter;
mod sink;

pub(crate) use sink::PLUGIN as SINK;
