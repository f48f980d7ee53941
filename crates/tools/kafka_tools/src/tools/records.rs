//! Formats Kafka's internal records as text.

pub(super) mod coordinator;
pub(super) mod framed;
pub(super) mod mirror;
