//! The errors of building a topology, processing records and accessing the cluster.

use std::fmt;

/// The error type of user code, such as processors and serdes.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The crate's result type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error in building or running a topology.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The topology is invalid; the message names the node.
    #[error("Invalid topology: {0}")]
    Topology(String),
    /// A configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// A node failed on a record, and the error handler did not skip it.
    #[error("{} failed at {record} in task {task}: {source}", .node)]
    Processing {
        /// The name of the node.
        node: String,
        /// The task id.
        task: String,
        /// The position of the input record.
        record: RecordPlace,
        /// The cause.
        source: BoxError,
    },
    /// A state store cannot be read or written.
    #[error("state store {store}: {source}")]
    Store {
        /// The name of the store.
        store: String,
        /// The cause.
        source: BoxError,
    },
    /// User code panicked.
    #[error("a thread panicked: {0}")]
    Panic(String),
    /// A request to the cluster failed or timed out.
    #[error(transparent)]
    Client(#[from] client::Error),
}

impl Error {
    pub(crate) fn panicked(panic: &(dyn std::any::Any + Send)) -> Self {
        let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
        Self::Panic(text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default())
    }

    pub(crate) fn store(store: &str, source: impl Into<BoxError>) -> Self {
        Self::Store { store: store.to_owned(), source: source.into() }
    }
}

/// The topic, partition and offset of an input record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordPlace {
    /// The topic; empty in a punctuation, which has no input record.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

impl fmt::Display for RecordPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.topic.is_empty() {
            return f.write_str("a punctuation");
        }
        write!(f, "{}-{} offset {}", self.topic, self.partition, self.offset)
    }
}
