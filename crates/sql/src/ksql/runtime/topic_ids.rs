//! Notices that a topic of a query was deleted and created again. The offsets of an input are gone with the topic, and
//! so are the rows of a table, so the streams application could not tell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use client::Admin;

use crate::error::Result;
use crate::ksql::engine::Persistent;
use crate::server::command_replay::{Entry, FORMAT};
use crate::server::{Inner, Options, Server, topics};
use crate::syntax::statement::Kind;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the ids to store with a query.
pub(crate) async fn read(
    admin: &Admin,
    options: &Options,
    query: &Persistent,
) -> Result<BTreeMap<String, String>> {
    let inputs = query.planned.reads.iter().map(|source| source.topic.clone());
    let table = (query.sink.kind == Kind::Table).then(|| query.sink.topic.clone());
    topics::ids(admin, inputs.chain(table).chain([options.command_topic()])).await
}

/// Returns the queries with a topic whose id is not the stored one, each with that topic.
pub(crate) async fn replaced<'a>(
    admin: &Admin,
    options: &Options,
    queries: &[&'a Persistent],
) -> Result<Vec<(&'a str, &'a str)>> {
    let names: BTreeSet<_> = queries.iter().flat_map(|query| query.topic_ids.keys().cloned()).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let now = topics::ids(admin, names.into_iter()).await?;
    let command_topic = options.command_topic();
    let of_query = |query: &&'a Persistent| {
        let mut changed =
            query.topic_ids.iter().filter(|(topic, id)| now.get(*topic).is_some_and(|now| now != *id));
        // In a copy of the cluster, every topic has another id.
        let is_copy = changed.clone().any(|(topic, _)| *topic == command_topic);
        changed.next().filter(|_| !is_copy).map(|(topic, _)| (query.id.as_str(), topic.as_str()))
    };
    Ok(queries.iter().filter_map(of_query).collect())
}

/// Adds topic ids to the queries that were stored without them, until the server ends.
pub(crate) async fn maintain(server: Weak<Inner>) {
    let Some(mut changes) = server.upgrade().map(|inner| Server(inner).read(|state| state.changes())) else {
        return;
    };
    while let Some(inner) = server.upgrade() {
        if let Err(error) = add_missing(inner).await {
            tracing::warn!(%error, "cannot store the topic ids of older queries");
            tokio::time::sleep(RETRY_DELAY).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn add_missing(inner: Arc<Inner>) -> Result<()> {
    let server = Server(inner);
    let queries: Vec<Persistent> = server.read(|state| {
        state.engine.queries.values().filter(|query| query.topic_ids.is_empty()).cloned().collect()
    });
    let mut entry = Entry { format: FORMAT, ..Entry::default() };
    for query in queries {
        let ids = read(&server.0.admin, &server.0.options, &query).await?;
        if !ids.is_empty() {
            entry.added_topic_ids.insert(query.id, ids);
        }
    }
    if !entry.added_topic_ids.is_empty() {
        server.0.statements.write(&entry, |_, _, _| Ok(())).await?;
    }
    Ok(())
}
