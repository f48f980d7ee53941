//! The HTTP sink: sends records as request bodies, singly or in batches. Each request has an idempotency key,
//! by which the server can deduplicate.
//!
//! Invariant: a request that is repeated has the same body and the same `Idempotency-Key`, `topic-partition-first offset-last offset`;
//! no batch spans partitions.

mod oauth;
mod replacements;
mod reporter;
mod sink;

pub(crate) use sink::PLUGIN as SINK;
