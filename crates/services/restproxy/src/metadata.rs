//! Brokers, topics and partitions in version 2.

use axum::extract::Path;
use axum::response::Response;
use operations::offset_snapshot::{self, Partition, Topics};
use operations::{ErrorKind, Session, topics};
use serde_json::{Value as Json, json};

use crate::error::{Error, PARTITION_NOT_FOUND, Result};
use crate::{Caller, reply};

pub(crate) async fn brokers(Caller(user): Caller) -> Result<Response> {
    let brokers = user.session.admin().await?.describe_cluster().await?.brokers;
    Ok(reply(json!({"brokers": brokers.iter().map(|broker| broker.id.0).collect::<Vec<_>>()})))
}

pub(crate) async fn topics(Caller(user): Caller) -> Result<Response> {
    Ok(reply(
        user.session.admin().await?.list_topics(false).await?.iter().map(|name| &**name).collect::<Json>(),
    ))
}

pub(crate) async fn topic(Caller(user): Caller, Path(name): Path<String>) -> Result<Response> {
    let partitions = all_partitions(&user.session, &name).await?;
    let configs = match topics::configs(&user.session, &name).await {
        Err(error) if error.kind == ErrorKind::Denied => Vec::new(),
        configs => configs?,
    };
    let configs: Json = configs.iter().map(|entry| (entry.name.as_str(), entry.value.as_deref())).collect();
    Ok(reply(json!({"name": name, "configs": configs, "partitions": partitions})))
}

pub(crate) async fn partitions(Caller(user): Caller, Path(name): Path<String>) -> Result<Response> {
    Ok(reply(all_partitions(&user.session, &name).await?))
}

pub(crate) async fn partition(
    Caller(user): Caller,
    Path((name, index)): Path<(String, i32)>,
) -> Result<Response> {
    let topic = offset_snapshot::layout_of(user.session.admin().await?, &name).await?;
    Ok(reply(describe((&index, topic.partitions.get(&index).ok_or_else(no_partition)?))))
}

pub(crate) async fn offsets(
    Caller(user): Caller,
    Path((name, index)): Path<(String, i32)>,
) -> Result<Response> {
    let admin = user.session.admin().await?;
    let mut topics = Topics::from([(name.as_str().into(), offset_snapshot::layout_of(admin, &name).await?)]);
    offset_snapshot::add_starts(admin, &mut topics).await?;
    offset_snapshot::add_ends(admin, &mut topics).await?;
    let partition = topics[name.as_str()].partitions.get(&index).ok_or_else(no_partition)?;
    Ok(reply(json!({"beginning_offset": partition.start, "end_offset": partition.end})))
}

pub(crate) fn no_partition() -> Error {
    Error::new(PARTITION_NOT_FOUND, "Partition not found.")
}

async fn all_partitions(session: &Session, name: &str) -> Result<Json> {
    Ok(offset_snapshot::layout_of(session.admin().await?, name)
        .await?
        .partitions
        .iter()
        .map(describe)
        .collect())
}

fn describe((index, partition): (&i32, &Partition)) -> Json {
    let replicas = partition.replicas.iter().map(|id| json!({"broker": id, "leader": partition.leader == Some(*id), "in_sync": partition.isr.contains(id)}));
    json!({"partition": index, "leader": partition.leader.unwrap_or(-1), "replicas": replicas.collect::<Json>()})
}
