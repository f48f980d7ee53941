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
use crate::coordinator_lookup::{CoordinatorType, find_coordinators};
use crate::error::{Error, Result};

/// The outcome of one attempt for one group.
#[derive(Debug)]
pub(super) enum GroupOutcome<T> {
    /// The final result.
    Completed(Result<T>),
    /// The coordinator is still loading; retry it.
    Retry(Error),
    /// The coordinator has moved or is unreachable; look it up again.
    CoordinatorMoved(Error),
}

impl<T> GroupOutcome<T> {
    /// Classifies a group-level error code.
    pub(super) fn from_error(code: ErrorCode, message: Option<String>) -> Self {
        let error = Error::refused(code, message);
        match code {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => Self::Retry(error),
            ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => {
                Self::CoordinatorMoved(error)
            }
            _ => Self::Completed(Err(error)),
        }
    }

    /// Completes with `result` if `code` is NONE, and otherwise classifies the error with the broker's
    /// message.
    pub(super) fn from_code_and_message(code: ErrorCode, message: Option<String>, result: T) -> Self {
        if code.is_none() { Self::Completed(Ok(result)) } else { Self::from_error(code, message) }
    }

    /// Like `from_code_and_message`, for responses without an error message.
    pub(super) fn from_code(code: ErrorCode, result: impl FnOnce() -> T) -> Self {
        if code.is_none() { Self::Completed(Ok(result())) } else { Self::from_error(code, None) }
    }
}

/// The outcome for each group. A group that is missing from the list is retried.
pub(super) type GroupOutcomes<T> = Vec<(String, GroupOutcome<T>)>;

/// One admin operation that group coordinators serve.
pub(super) trait CoordinatorHandler: Sync {
    /// The result for one group.
    type Output: Send;

    /// Describes the operation in timeout messages, such as `listing offsets`.
    const OPERATION: &'static str;

    /// Makes one attempt on one broker for groups that it coordinates.
    fn call(
        &self,
        cluster: &Cluster,
        node: NodeId,
        groups: Vec<String>,
    ) -> impl Future<Output = Result<GroupOutcomes<Self::Output>>> + Send;
}

/// The groups without a result yet, each with its coordinator if known.
type PendingGroups = BTreeMap<String, Option<NodeId>>;

impl Admin {
    /// Runs the operation of `handler` until every group has a result or `api_timeout` expires. Returns the results by
    /// group ID.
    pub(super) async fn call_coordinators<Q: CoordinatorHandler>(
        &self,
        groups: &[&str],
        handler: &Q,
    ) -> HashMap<String, Result<Q::Output>> {
        let timeout = self.cluster.options().api_timeout;
        let deadline = Instant::now() + timeout;
        let mut backoff = self.cluster.backoff();

        // No group's coordinator is known yet, which `None` stands for.
        let mut pending: PendingGroups = groups.iter().map(|group| ((*group).to_owned(), None)).collect();
        let mut results = HashMap::new();
        let mut last_error = None;

        while !pending.is_empty() {
            let round = self.run_round(handler, &mut pending, &mut results, &mut last_error);
            let wake = match timeout_at(deadline, round).await {
                Ok(()) if pending.is_empty() => break,
                Ok(()) => Instant::now() + backoff.next(),
                Err(_) => deadline,
            };
            if wake >= deadline {
                break;
            }
            sleep_until(wake).await;
        }

        // The groups that are still pending have timed out.
        let why = last_error.map(|error: Error| format!(": {error}")).unwrap_or_default();
        let timeout_message = format!("Timed out after {} ms {}{why}", timeout.as_millis(), Q::OPERATION);
        results
            .extend(pending.into_keys().map(|group| (group, Err(Error::TimedOut(timeout_message.clone())))));
        results
    }

    /// Runs the operation for a single group.
    pub(super) async fn call_coordinator<Q: CoordinatorHandler>(
        &self,
        group: &str,
        handler: &Q,
    ) -> Result<Q::Output> {
        let mut results = self.call_coordinators(&[group], handler).await;
        results.remove(group).expect("every group has a result")
    }

    /// Makes one attempt for every pending group: looks up the unknown coordinators, then calls each coordinator. A
    /// group with a final result moves from `pending` to `results`. The latest retriable error is kept in
    /// `last_error`, for the timeout message.
    async fn run_round<Q: CoordinatorHandler>(
        &self,
        handler: &Q,
        pending: &mut PendingGroups,
        results: &mut HashMap<String, Result<Q::Output>>,
        last_error: &mut Option<Error>,
    ) {
        let without_coordinator: Vec<String> =
            pending.iter().filter(|(_, node)| node.is_none()).map(|(group, _)| group.clone()).collect();
        if !without_coordinator.is_empty() {
            for (group, outcome) in look_up_coordinators(&self.cluster, without_coordinator).await {
                match outcome {
                    GroupOutcome::Completed(Ok(node)) => _ = pending.insert(group, Some(node)),
                    GroupOutcome::Completed(Err(error)) => {
                        pending.remove(&group);
                        results.insert(group, Err(error));
                    }
                    GroupOutcome::Retry(error) | GroupOutcome::CoordinatorMoved(error) => {
                        *last_error = Some(error)
                    }
                }
            }
        }

        let mut by_node: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        for (group, node) in &*pending {
            if let Some(node) = node {
                by_node.entry(*node).or_default().push(group.clone());
            }
        }

        for (node, groups) in by_node {
            for (group, outcome) in self.call_node(handler, node, groups).await {
                match outcome {
                    GroupOutcome::Completed(result) => {
                        pending.remove(&group);
                        results.insert(group, result);
                    }
                    GroupOutcome::Retry(error) => *last_error = Some(error),
                    GroupOutcome::CoordinatorMoved(error) => {
                        pending.insert(group, None);
                        *last_error = Some(error);
                    }
                }
            }
        }
    }

    /// Makes one attempt on one broker. If the whole request fails with a retriable error, the coordinators of all its
    /// groups are looked up again.
    async fn call_node<Q: CoordinatorHandler>(
        &self,
        handler: &Q,
        node: NodeId,
        groups: Vec<String>,
    ) -> GroupOutcomes<Q::Output> {
        if !self.cluster.metadata().brokers.contains_key(&node) {
            let _ = self.cluster.refresh().await;
        }

        match handler.call(&self.cluster, node, groups.clone()).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                let outcome_of = |group| match error.retriable() {
                    true => (group, GroupOutcome::CoordinatorMoved(error.clone())),
                    false => (group, GroupOutcome::Completed(Err(error.clone()))),
                };
                groups.into_iter().map(outcome_of).collect()
            }
        }
    }
}

/// Sends FindCoordinator for the groups to any broker.
async fn look_up_coordinators(cluster: &Cluster, groups: Vec<String>) -> GroupOutcomes<NodeId> {
    let mut found = match find_coordinators(cluster, CoordinatorType::Group, &groups).await {
        Ok(found) => found,
        Err(error) => groups.iter().map(|group| (group.clone(), Err(error.clone()))).collect(),
    };

    let outcome_of = |group: String| {
        let outcome = classify_lookup(&group, found.remove(&group)?);
        Some((group, outcome))
    };
    groups.into_iter().filter_map(outcome_of).collect()
}

/// Classifies a FindCoordinator result, with the error messages of Kafka's Java admin client.
fn classify_lookup(group: &str, found: Result<NodeId>) -> GroupOutcome<NodeId> {
    let key = format!("`CoordinatorKey(idValue='{group}', type=GROUP)`");
    let (code, text) = match found {
        Err(error) if error.retriable() => return GroupOutcome::Retry(error),
        Err(Error::Refused { code: code @ ErrorCode::GROUP_AUTHORIZATION_FAILED, .. }) => {
            (code, format!("FindCoordinator request for groupId {key} failed due to authorization failure"))
        }
        Err(Error::Refused { code, .. }) => {
            (code, format!("FindCoordinator request for key {key} failed due to an unexpected error"))
        }
        found => return GroupOutcome::Completed(found),
    };
    GroupOutcome::Completed(Err(Error::refused(code, Some(text))))
}
