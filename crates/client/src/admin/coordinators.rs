//! Routes admin requests about groups to their coordinators, with retries, like Java's `AdminApiDriver`.
//!
//! ```text
//! groups ──FindCoordinator──► groups by broker ──request──► completed
//!   ▲                               ▲               │
//!   │                               └── loading ────┤
//!   └──────────── coordinator moved ────────────────┘
//! ```

use std::collections::{BTreeMap, HashMap};
use std::future::Future;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Admin;
use crate::cluster::Cluster;
use crate::coordinator::{CoordinatorType, find_coordinators};
use crate::error::{Error, Result};

/// The outcome of one attempt for one group.
#[derive(Debug)]
pub(super) enum Told<T> {
    /// The final result.
    Answer(Result<T>),
    /// The coordinator is still loading; retry it.
    Again(Error),
    /// The coordinator has moved or is unreachable; look it up again.
    Moved(Error),
}

impl<T> Told<T> {
    /// Classifies a group-level error code.
    pub(super) fn refused(code: ErrorCode, message: Option<String>) -> Self {
        let error = Error::refused(code, message);
        match code {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => Self::Again(error),
            ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => Self::Moved(error),
            _ => Self::Answer(Err(error)),
        }
    }

    /// Completes with `result` if `code` is NONE, and otherwise classifies the error with the broker's
    /// message.
    pub(super) fn explained(code: ErrorCode, message: Option<String>, result: T) -> Self {
        if code.is_none() { Self::Answer(Ok(result)) } else { Self::refused(code, message) }
    }

    /// Like `from_code_and_message`, for responses without an error message.
    pub(super) fn checked(code: ErrorCode, answer: impl FnOnce() -> T) -> Self {
        if code.is_none() { Self::Answer(Ok(answer())) } else { Self::refused(code, None) }
    }
}

/// The outcome for each group. A group that is missing from the list is retried.
pub(super) type AllTold<T> = Vec<(String, Told<T>)>;

/// One admin operation that group coordinators serve.
pub(super) trait Question: Sync {
    /// The result for one group.
    type Answer: Send;

    /// Describes the operation in timeout messages, such as `listing offsets`.
    const DOING: &'static str;

    /// Makes one attempt on one broker for groups that it coordinates.
    fn ask(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> impl Future<Output = Result<AllTold<Self::Answer>>> + Send;
}

/// The groups without a result yet, each with its coordinator if known.
type Open = BTreeMap<String, Option<NodeId>>;

impl Admin {
    /// Runs the operation until every group has a result or `api_timeout` expires.
    pub(super) async fn ask_coordinators<Q: Question>(
        &self,
        groups: &[&str],
        question: &Q,
    ) -> HashMap<String, Result<Q::Answer>> {
        let time = self.cluster.options().api_timeout;
        let deadline = Instant::now() + time;
        let mut backoff = self.cluster.backoff();
        let mut open: Open = groups.iter().map(|group| ((*group).to_owned(), None)).collect();
        let mut answers = HashMap::new();
        let mut last = None;
        while !open.is_empty() {
            let round = self.ask_round(question, &mut open, &mut answers, &mut last);
            let wake = match timeout_at(deadline, round).await {
                Ok(()) if open.is_empty() => break,
                Ok(()) => Instant::now() + backoff.next(),
                Err(_) => deadline,
            };
            if wake >= deadline {
                break;
            }
            sleep_until(wake).await;
        }
        let why = last.map(|error: Error| format!(": {error}")).unwrap_or_default();
        let late = format!("Timed out after {} ms {}{why}", time.as_millis(), Q::DOING);
        answers.extend(open.into_keys().map(|group| (group, Err(Error::TimedOut(late.clone())))));
        answers
    }

    /// Runs the operation for a single group.
    pub(super) async fn ask_coordinator<Q: Question>(&self, group: &str, question: &Q) -> Result<Q::Answer> {
        let mut answers = self.ask_coordinators(&[group], question).await;
        answers.remove(group).expect("each group has an answer")
    }

    async fn ask_round<Q: Question>(
        &self,
        question: &Q,
        open: &mut Open,
        answers: &mut HashMap<String, Result<Q::Answer>>,
        last: &mut Option<Error>,
    ) {
        let unplaced: Vec<String> =
            open.iter().filter(|(_, node)| node.is_none()).map(|(group, _)| group.clone()).collect();
        if !unplaced.is_empty() {
            for (group, told) in find(&self.cluster, unplaced).await {
                match told {
                    Told::Answer(Ok(node)) => _ = open.insert(group, Some(node)),
                    Told::Answer(Err(error)) => {
                        open.remove(&group);
                        answers.insert(group, Err(error));
                    }
                    Told::Again(error) | Told::Moved(error) => *last = Some(error),
                }
            }
        }
        let mut by_node: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        for (group, node) in &*open {
            if let Some(node) = node {
                by_node.entry(*node).or_default().push(group.clone());
            }
        }
        for (node, groups) in by_node {
            for (group, told) in self.ask_node(question, node, groups).await {
                match told {
                    Told::Answer(answer) => {
                        open.remove(&group);
                        answers.insert(group, answer);
                    }
                    Told::Again(error) => *last = Some(error),
                    Told::Moved(error) => {
                        open.insert(group, None);
                        *last = Some(error);
                    }
                }
            }
        }
    }

    /// Makes one attempt on one broker. After a retriable failure, its groups' coordinators are looked up
    /// again.
    async fn ask_node<Q: Question>(
        &self,
        question: &Q,
        node: NodeId,
        groups: Vec<String>,
    ) -> AllTold<Q::Answer> {
        if !self.cluster.metadata().brokers.contains_key(&node) {
            let _ = self.cluster.refresh().await;
        }
        match question.ask(&self.cluster, node, groups.clone()).await {
            Ok(told) => told,
            Err(error) => {
                let told = |group| match error.retriable() {
                    true => (group, Told::Moved(error.clone())),
                    false => (group, Told::Answer(Err(error.clone()))),
                };
                groups.into_iter().map(told).collect()
            }
        }
    }
}

/// Sends FindCoordinator for the groups to any broker.
async fn find(cluster: &Cluster, groups: Vec<String>) -> AllTold<NodeId> {
    let mut found = match find_coordinators(cluster, CoordinatorType::Group, &groups).await {
        Ok(found) => found,
        Err(error) => groups.iter().map(|group| (group.clone(), Err(error.clone()))).collect(),
    };
    let told = |group: String| {
        let told = found.remove(&group).map(|found| coordinator(&group, found));
        told.map(|told| (group, told))
    };
    groups.into_iter().filter_map(told).collect()
}

/// Classifies a FindCoordinator result, with the error messages of Kafka's Java admin client.
fn coordinator(group: &str, found: Result<NodeId>) -> Told<NodeId> {
    let key = format!("`CoordinatorKey(idValue='{group}', type=GROUP)`");
    let (code, text) = match found {
        Err(error) if error.retriable() => return Told::Again(error),
        Err(Error::Refused { code: code @ ErrorCode::GROUP_AUTHORIZATION_FAILED, .. }) => {
            (code, format!("FindCoordinator request for groupId {key} failed due to authorization failure"))
        }
        Err(Error::Refused { code, .. }) => {
            (code, format!("FindCoordinator request for key {key} failed due to an unexpected error"))
        }
        found => return Told::Answer(found),
    };
    Told::Answer(Err(Error::refused(code, Some(text))))
}
