//! Raises the limit of open files and divides it, so that neither connections nor partitions can use it up.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Below this limit a busy node reopens files often and closes idle connections.
const RECOMMENDED: u64 = 16_384;
/// The limit to ask for if there is no hard limit. macOS reports none, but can refuse more than its `OPEN_MAX`.
const WITHOUT_HARD_LIMIT: u64 = 10_240;

/// The shares of the limit. The remaining sixth is for connections to other nodes, HTTP and short-lived files.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// Segment and index files.
    pub files: usize,
    /// Connections to the broker's listeners.
    pub broker_connections: usize,
    /// Connections to the controller's listeners.
    pub controller_connections: usize,
}

/// Raises the soft limit to the hard limit, as a JVM does.
pub fn raise() {
    let hard = getrlimit(Resource::Nofile).maximum;
    if let Err(error) =
        setrlimit(Resource::Nofile, Rlimit { current: hard.or(Some(WITHOUT_HARD_LIMIT)), maximum: hard })
    {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

impl Budget {
    /// Raises the limit, and divides the result.
    pub fn claim() -> Self {
        raise();
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let share = |divisor: u64| usize::try_from(limit / divisor).unwrap_or(usize::MAX);
        let budget =
            Self { files: share(4), broker_connections: share(2), controller_connections: share(12) };
        if limit < RECOMMENDED {
            tracing::info!(
                limit,
                connections = budget.broker_connections,
                "the limit of open files (ulimit -n) is low"
            );
        }
        budget
    }
}
