//! What needs attention although the brokers may be healthy: connectors, queries, groups and transactions.
//!
//! Invariant: what could not be checked is listed too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;

use crate::offset_snapshot::{Backlog, Group, Topics};
use crate::{Error, Result, Service, Session, cluster, connectors, groups, queries, records, time};

/// A group is stalled if its next record has waited this long.
const STALLED_MS: i64 = 5 * 60_000;
const OLD_TRANSACTION_MS: i64 = 60_000;
/// The next record is read for this many groups, those with the most lag.
const GROUPS_MAX: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Something that needs attention.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Item {
    /// `connector`, `query`, `transaction`, `group`, `groups` or `unchecked`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// The first line of what is wrong.
    pub problem: Option<String>,
    /// What the user can do.
    pub remedy: &'static str,
}

fn item(kind: &'static str, name: &str, problem: &str, remedy: &'static str) -> Item {
    Item { kind, name: name.to_owned(), problem: problem.lines().next().map(str::to_owned), remedy }
}

fn unchecked(what: &str, reason: impl std::fmt::Display) -> Item {
    item("unchecked", what, &reason.to_string(), "")
}

/// Lists what needs attention.
pub async fn list(session: &Session) -> Vec<Item> {
    async fn checked(what: &str, check: impl Future<Output = Result<Vec<Item>>>) -> Vec<Item> {
        let found = tokio::time::timeout(TIMEOUT, check)
            .await
            .unwrap_or_else(|_| Err(Error::invalid("There was no response in time.")));
        found.unwrap_or_else(|error| vec![unchecked(what, error)])
    }
    let all = tokio::join!(
        checked("Connectors", failed_connectors(session)),
        checked("Queries", failed_queries(session)),
        checked("Transactions", old_transactions(session)),
        checked("Groups", stalled_groups(session)),
    );
    <[_; 4]>::from(all).concat()
}

async fn failed_connectors(session: &Session) -> Result<Vec<Item>> {
    let all = if session.target().url(Service::Connect).is_some() {
        connectors::list(session).await?
    } else {
        Vec::new()
    };
    let failed = all.iter().filter(|connector| connector.state == "FAILED" || connector.error.is_some());
    Ok(failed
        .map(|connector| {
            item(
                "connector",
                &connector.name,
                connector.error.as_deref().unwrap_or("It has failed."),
                "Correct or restart it",
            )
        })
        .collect())
}

async fn failed_queries(session: &Session) -> Result<Vec<Item>> {
    let all = if session.target().url(Service::Sql).is_some() {
        queries::persistent(session).await?
    } else {
        Vec::new()
    };
    let failing = all.iter().filter(|query| query["is_failing"] == true);
    Ok(failing
        .map(|query| {
            item(
                "query",
                query["name"].as_str().unwrap_or_default(),
                query["error"].as_str().unwrap_or("It has failed."),
                "Pause or terminate it",
            )
        })
        .collect())
}

async fn old_transactions(session: &Session) -> Result<Vec<Item>> {
    let of = |transaction: &cluster::Transaction| {
        let age = transaction.age_ms.filter(|age| *age >= OLD_TRANSACTION_MS)?;
        let problem = format!(
            "It has been open for {} s, and holds back the consumers of committed records.",
            age / 1000
        );
        Some(item("transaction", &transaction.id, &problem, "Abort it"))
    };
    Ok(cluster::open_transactions(session).await?.iter().filter_map(of).collect())
}

async fn stalled_groups(session: &Session) -> Result<Vec<Item>> {
    let admin = session.admin().await?;
    let all = groups::with_assignments(admin).await?;
    let topics = groups::topics_of(
        admin,
        all.iter().flat_map(|group| group.offsets.keys().chain(&group.assigned)).collect(),
    )
    .await?;
    let mut items = Vec::new();
    let mut lagging = Vec::new();
    for group in &all {
        let Backlog { lag, deleted, ahead, uncommitted, .. } = group.backlogs(&topics).into_values().sum();
        if group.offsets.is_empty() && uncommitted > 0 {
            items.push(unchecked(
                &group.listing.group_id,
                format_args!("It has never committed. Its lag is at most {uncommitted}."),
            ));
        }
        for problem in (Backlog { deleted, ahead, ..Backlog::default() }).warnings() {
            items.push(item("group", &group.listing.group_id, &problem, "Reset or delete it"));
        }
        lagging.extend((lag > 0).then_some((group, lag)));
    }
    lagging.sort_by_key(|(group, lag)| (groups::is_empty(group), Reverse(*lag)));
    let checks: Vec<_> =
        lagging.iter().take(GROUPS_MAX).map(|(group, lag)| stalled(session, group, *lag, &topics)).collect();
    items.extend(join_all(checks).await.into_iter().flatten());
    items.extend(
        (lagging.len() > GROUPS_MAX).then(|| {
            unchecked("Groups", format_args!("{} more groups have lag.", lagging.len() - GROUPS_MAX))
        }),
    );
    merge_idle_groups(&mut items, &all, &topics);
    Ok(items)
}

/// Replaces the items of several groups without members by one. Most are left over from consumers that were stopped for good.
fn merge_idle_groups(items: &mut Vec<Item>, all: &[Group], topics: &Topics) {
    const NAMES_MAX: usize = 3;
    let listed: BTreeSet<&str> =
        items.iter().filter(|item| item.kind == "group").map(|item| &*item.name).collect();
    let mut idle: BTreeMap<&str, Backlog> = BTreeMap::new();
    for group in all.iter().filter(|group| groups::is_empty(group)) {
        let name: &str = &group.listing.group_id;
        if listed.contains(name) {
            idle.insert(name, group.backlogs(topics).into_values().sum());
        }
    }
    if idle.len() < 2 {
        return;
    }
    items.retain(|item| item.kind != "group" || !idle.contains_key(item.name.as_str()));
    let name = format!("{} idle groups", idle.len());
    let mut by_lag = Vec::from_iter(idle);
    by_lag.sort_by_key(|(_, backlog)| Reverse(backlog.lag));
    let largest: Vec<_> =
        by_lag.iter().take(NAMES_MAX).map(|(name, backlog)| format!("{name} ({})", backlog.lag)).collect();
    let Backlog { deleted, ahead, .. } = by_lag.into_iter().map(|(_, backlog)| backlog).sum();
    let mut sentences = vec![format!("They have no members. The largest lags: {}.", largest.join(", "))];
    sentences.extend(Backlog { deleted, ahead, ..Backlog::default() }.warnings());
    items.push(item("groups", &name, &sentences.join(" "), "Start consumers, or delete them"));
}

async fn stalled(session: &Session, group: &Group, lag: i64, topics: &Topics) -> Option<Item> {
    let (name, mut offsets): (_, BTreeMap<_, _>) = (&group.listing.group_id, group.offsets.clone());
    offsets.retain(|partition, _| group.lag(topics, partition) > Some(0));
    let unread = match records::first_records(session, offsets.clone()).await {
        Ok(unread) if unread.is_empty() => {
            return Some(unchecked(name, "Its next records could not be read in time."));
        }
        Ok(unread) => unread,
        Err(error) => return Some(unchecked(name, error)),
    };
    let (oldest, partition) = unread
        .iter()
        .filter_map(|(partition, next)| Some((next.as_ref()?.timestamp, partition)))
        .filter(|(timestamp, _)| *timestamp >= 0)
        .min()?;
    let age = Some(time::now_ms() - oldest).filter(|age| *age >= STALLED_MS)?;
    let (state, remedy) = if groups::is_empty(group) {
        ("no members and ", "Start a consumer, or delete it")
    } else {
        ("", "Check its members, or reset it")
    };
    let problem = format!(
        "It has {state}a lag of {lag}. Its next record, {partition}@{}, is {} minutes old.",
        offsets[partition],
        age / 60_000
    );
    Some(item("group", name, &problem, remedy))
}
