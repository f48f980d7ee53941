//! The status of a connector or task, as in the REST API and the status topic.

use std::fmt;

/// The states of Kafka Connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum State {
    Unassigned,
    Running,
    Paused,
    Failed,
    Restarting,
    Stopped,
    Destroyed,
}

impl State {
    const ALL: [(Self, &str); 7] = [
        (Self::Unassigned, "UNASSIGNED"),
        (Self::Running, "RUNNING"),
        (Self::Paused, "PAUSED"),
        (Self::Failed, "FAILED"),
        (Self::Restarting, "RESTARTING"),
        (Self::Stopped, "STOPPED"),
        (Self::Destroyed, "DESTROYED"),
    ];

    /// Parses the name of a state.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(state, _)| *state)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = Self::ALL.iter().find(|(state, _)| state == self).expect("every state has a name");
        f.write_str(name)
    }
}

/// The status of a connector or task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The state.
    pub state: State,
    /// The error, if it failed.
    pub trace: Option<String>,
    /// The REST address of the reporting worker.
    pub worker_id: String,
    /// The group generation in which the status was reported. The status store does not compare generations.
    pub generation: i32,
    /// The connector's version.
    pub version: Option<String>,
}

/// A task of a connector.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId {
    /// The connector's name.
    pub connector: String,
    /// The task number, from 0.
    pub task: usize,
}

impl TaskId {
    /// Creates a task id.
    pub fn new(connector: impl Into<String>, task: usize) -> Self {
        Self { connector: connector.into(), task }
    }
}

/// Formats the id as `CONNECTOR-TASK`, such as `orders-0`.
impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.connector, self.task)
    }
}
