//! Why a step of a mirror failed. The step is retried, and the message appears in the mirror's status.

use base::error_code::ErrorCode;
use net::peer::PeerError;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", with_address(address, error))]
    Connection { address: String, error: PeerError },
    #[error("{}", explain(*code, message.as_deref()))]
    Response { code: ErrorCode, message: Option<String> },
    #[error("the source's address leads to the cluster {found}, and not to {expected}")]
    OtherCluster { found: String, expected: String },
    #[error("the source has the cluster id of this cluster")]
    OwnCluster,
    #[error("the source no longer has this partition; the copy is kept")]
    Deleted,
    #[error(
        "the source's topic was deleted and created again; the copy is kept. Delete it here to copy the new topic"
    )]
    Recreated,
    #[error(
        "the source's leader epoch {0} is below that of copied records, so it was restored or re-created; the copy is kept"
    )]
    EpochBehind(i32),
    #[error("the source's batch at offset {offset} cannot be copied: {reason}")]
    Batch { offset: i64, reason: String },
    #[error(transparent)]
    Log(#[from] std::sync::Arc<broker::shard::MirrorError>),
    #[error("the copy cannot be read: {0}")]
    Unreadable(String),
    #[error("group {0}: {1}")]
    Group(String, Box<Self>),
}

impl Error {
    /// A response lacks something that the request asked for.
    pub(crate) const MISSING: Self = Self::of(ErrorCode::LEADER_NOT_AVAILABLE);

    pub(crate) const fn of(code: ErrorCode) -> Self {
        Self::Response { code, message: None }
    }

    /// Turns the error code of a response into a result.
    pub(crate) fn check(code: ErrorCode, message: Option<String>) -> Result<()> {
        if code.is_none() {
            Ok(())
        } else {
            Err(Self::Response { code, message: message.filter(|text| !text.is_empty()) })
        }
    }

    pub(crate) fn is(&self, wanted: ErrorCode) -> bool {
        matches!(self, Self::Response { code, .. } if *code == wanted)
    }

    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, Self::Connection { error: PeerError::Unsupported(_), .. })
    }

    /// Returns whether ordinary elections and restarts cause this error too, so that a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Connection { .. } => !self.is_unsupported(),
            Self::Response { code, .. } => code.retriable(),
            Self::Log(error) => matches!(
                **error,
                broker::shard::MirrorError::NotLeader
                    | broker::shard::MirrorError::NotEnoughReplicas
                    | broker::shard::MirrorError::Tiering(_)
            ),
            Self::Group(_, error) => error.is_transient(),
            _ => false,
        }
    }
}

fn explain(code: ErrorCode, message: Option<&str>) -> String {
    let permission = match (code, message) {
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, _) => "Read and DescribeConfigs on the topic",
        (ErrorCode::GROUP_AUTHORIZATION_FAILED, _) => "Describe and DescribeConfigs on the group",
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _) => "Describe on the cluster",
        (_, Some(message)) => return format!("{code}: {message}"),
        (_, None) => return code.to_string(),
    };
    format!("{code}: the mirror's login at the source needs {permission}")
}

fn with_address(address: &str, error: &PeerError) -> String {
    let text = error.to_string();
    if text.contains(address) { text } else { format!("{address}: {text}") }
}
