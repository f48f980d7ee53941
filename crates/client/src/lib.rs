//! Producer, consumer, share consumer and admin client for any Kafka cluster, on tokio.
//!
//! ```no_run
//! use client::{Consumer, Producer, Record, TopicPartition};
//! use std::time::Duration;
//!
//! # async fn example() -> Result<(), client::Error> {
//! let producer = Producer::builder("127.0.0.1:9092").linger(Duration::from_millis(5)).build().await?;
//! let delivery = producer.send(Record::new("readings").key("house 7").value("1200 W")).await?;
//! println!("stored at offset {}", delivery.await?.offset);
//!
//! let mut consumer = Consumer::builder("127.0.0.1:9092").build().await?;
//! let partitions = consumer.partitions_of("readings").await?;
//! consumer.assign(partitions)?;
//! consumer.seek_to_beginning(&[])?;
//! for record in consumer.poll(Duration::from_secs(1)).await? {
//!     println!("{}@{}: {:?}", record.partition, record.offset, record.value);
//! }
//! # let _ = TopicPartition::new("readings", 0);
//! producer.close().await
//! # }
//! ```
//!
//! To produce, [`producer`] picks a partition, an accumulator batches the records, and a sender task writes
//! the batches to the leader's [`Connection`]. To consume, a fetcher task keeps one fetch session per leader
//! and a bounded prefetch buffer for [`Consumer::poll`]. Waits end on a response, a record or a deadline.
//!
//! A record is reported as delivered only after the acknowledgement that [`Acks`] requires. With idempotence
//! (the default), such a record is in its partition exactly once and in `send` order (test
//! `every_record_is_appended_once_and_in_order`).
//!
//! To read the source, begin with [`record`], [`options`] and [`error`]. Then read `connection` (one socket) and
//! `cluster` (metadata, the connection pool and retries), on which every client is built. The clients follow in this
//! order: [`producer`], [`consumer`], [`transaction`], which combines those two, [`share`] and [`admin`].

pub mod admin;
mod api_versions;
mod boxed;
#[doc(hidden)]
pub mod call;
mod callback;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod connection;
pub mod consumer;
mod coordinator_lookup;
pub mod error;
#[doc(hidden)]
pub mod membership;
pub mod options;
pub mod producer;
mod random;
pub mod record;
mod security;
pub mod share;
pub mod transaction;

pub use admin::{Admin, OffsetSpec};
pub use api_versions::VersionRange;
pub use base::config::Properties;
pub use base::error_code::ErrorCode;
pub use base::ids::{
    DirectoryId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId,
};
pub use base::uuid::Uuid;
pub use bytes::Bytes;
#[doc(inline)]
pub use call::Call;
#[doc(inline)]
pub use cluster::{Broker, Cluster, Metadata, Partition, Topic};
#[doc(inline)]
pub use connection::{Connection, PendingResponse, PendingWrite};
pub use consumer::{
    Assignor, AutoOffsetReset, Consumer, ConsumerOptions, GroupMetadata, GroupOptions, GroupProtocol,
    IsolationLevel, ListenerFuture, Membership, OffsetAndMetadata, RebalanceListener,
};
pub use error::Error;
pub use options::ClientOptions;
pub use producer::{Acks, Delivery, Producer, ProducerOptions};
pub use protocol::api::ApiKey;
pub use record::{
    ConsumerRecord, Record, RecordHeader, RecordHeaders, RecordMetadata, TimestampType, TopicPartition,
};
pub use security::{Secured, Security};
pub use share::{ShareConsumer, ShareConsumerOptions, ShareRecord};
pub use transaction::{Transaction, TransactionError, TransactionalProducer};
pub use wire::compress::{Compression, CompressionType, UnknownCompressionType};

/// Compiles the manual's examples.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/client.md")]
struct Manual;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/client.md")]
struct Reference;
