//! Records that Kafka keeps for itself, as text.

pub(super) mod coordinator;
pub(super) mod framed;
pub(super) mod mirror;
