//! The responses to SHOW statements.

use std::collections::BTreeSet;
use std::sync::Arc;

use client::admin::MemberDescription;
use http_server::{Operation, ResourceType};
use serde_json::{Value as Json, json};

use super::super::persistent_queries::Health;
use super::{entity, schema};
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::function_reference;
use crate::server::push_query_registry::PushQuery;
use crate::server::session::Session;
use crate::server::{Server, unreachable};
use crate::syntax::statement::{Kind, Show};

fn listed(source: &Source) -> Json {
    json!({
        "type": source.kind.word().to_uppercase(),
        "name": source.name,
        "topic": source.topic,
        "keyFormat": source.key.format.name(),
        "valueFormat": source.value.format.name(),
        "isWindowed": source.windowing.is_some(),
    })
}

/// Answers a SHOW statement, whose SQL is `text`. Streams and tables are listed only if the caller may see their
/// topics.
pub(super) async fn show(server: &Server, show: &Show, text: &str, session: &Session) -> Result<Json> {
    let sources = |kind: Kind| -> Vec<Arc<Source>> {
        server.read(|state| {
            state
                .engine
                .catalog
                .sources
                .values()
                .filter(|source| source.kind == kind && session.caller.sees_topic(&source.topic))
                .cloned()
                .collect()
        })
    };

    match show {
        Show::Streams { extended: true } => {
            super::describe::all(server, Kind::Stream, true, text, &session.caller).await
        }
        Show::Tables { extended: true } => {
            super::describe::all(server, Kind::Table, true, text, &session.caller).await
        }
        Show::Streams { .. } => {
            let all: Vec<Json> = sources(Kind::Stream).iter().map(|source| listed(source)).collect();
            Ok(entity("streams", text, &[("streams", all.into())]))
        }
        Show::Tables { .. } => {
            let all: Vec<Json> = sources(Kind::Table).iter().map(|source| listed(source)).collect();
            Ok(entity("tables", text, &[("tables", all.into())]))
        }
        Show::Topics { all, extended } => topics(server, *all, *extended, text, session).await,
        Show::Queries { extended } => {
            let ids: Vec<String> = server.read(|state| state.engine.queries.keys().cloned().collect());
            let all = ids.iter().map(|id| {
                if *extended { super::describe::running(server, id, session) } else { query(server, id) }
            });
            let mut all: Vec<Json> = all.collect::<Result<_>>()?;
            all.extend(push_queries(server, *extended, session));

            let (kind, field) =
                if *extended { ("query_descriptions", "queryDescriptions") } else { ("queries", "queries") };
            // Views get a field of their own, because ksqlDB's clients take each entry of the list of queries for a
            // query that they can TERMINATE.
            Ok(entity(
                kind,
                text,
                &[(field, all.into()), ("views", super::views::materialized(server, session).into())],
            ))
        }
        Show::Properties => {
            let properties = server.read(|state| state.engine.properties.clone());
            let own = properties.0.iter().map(|(name, value)| (name, value, "SERVER"));
            let given = session.properties.iter().map(|(name, value)| (name, value, "SESSION"));
            let describe_property = |(name, value, level): (&String, &String, _)| {
                let is_secret = crate::settings::property_validation::is_secret(name, value);
                json!({"name": name, "scope": "KSQL", "value": if is_secret { "[hidden]" } else { value }, "editable": true, "level": level})
            };
            let all: Vec<Json> = own.chain(given).map(describe_property).collect();
            let changed: Vec<&String> = session.properties.keys().collect();
            let fields = [
                ("properties", all.into()),
                ("overwrittenProperties", json!(changed)),
                ("defaultProperties", json!([])),
            ];
            Ok(entity("properties", text, &fields))
        }
        Show::Functions => {
            let entries = server.read(|state| function_reference::all(&state.engine.catalog)).into_iter();
            let mut all: Vec<Json> = entries
                .map(|function| json!({"name": function.name, "type": function.kind, "category": function.category}))
                .collect();
            all.sort_by_key(|function| function["name"].as_str().map(str::to_owned));
            Ok(entity("function_names", text, &[("functions", all.into())]))
        }
        Show::Types => {
            let types: serde_json::Map<String, Json> = server.read(|state| {
                state.engine.catalog.types.iter().map(|(name, kind)| (name.clone(), schema(kind))).collect()
            });
            Ok(entity("type_list", text, &[("types", types.into())]))
        }
        Show::Variables => {
            let all = session.variables.iter().map(|(name, value)| json!({"name": name, "value": value}));
            Ok(entity("variables", text, &[("variables", all.collect())]))
        }
        Show::Connectors(kind) => super::connectors::list(server, *kind, text).await,
        Show::ConnectorPlugins => super::connectors::plugins(server, text).await,
    }
}

/// Returns the summary of a persistent query.
fn query(server: &Server, id: &str) -> Result<Json> {
    let Health { state, reason, .. } = server.0.queries.health(id);
    server.read(|known| {
        let query = known.engine.queries.get(id).ok_or_else(|| Error::statement(format!("{id} is over")))?;
        Ok(json!({
            "queryString": query.sql,
            "sinks": [query.sink.name],
            "sinkKafkaTopics": [query.sink.topic],
            "id": id,
            "statusCount": {state: 1},
            "queryType": "PERSISTENT",
            "state": state,
            "owner": query.owner.as_ref().map(|owner| &owner.principal),
            "pauseReason": reason,
            "recordsSetAside": query.planned.problems.count(),
        }))
    })
}

/// Lists the push queries. Anyone who knows the id of a push query can end it, so only its user and administrators see
/// it.
fn push_queries(server: &Server, extended: bool, session: &Session) -> impl Iterator<Item = Json> {
    let user = session.user.as_ref().map(|user| &user.principal);
    let mut all = server.0.clients.list();
    all.retain(|query| query.owner.as_ref() == user || session.caller.allows_on_cluster(Operation::Alter));
    all.into_iter().map(move |PushQuery { id, sql, owner, problems }| {
        let mut entry = match extended {
            true => json!({
                "statementText": sql, "fields": [], "sources": [], "topology": "", "executionPlan": "",
                "overriddenProperties": {}, "ksqlHostQueryStatus": {}, "queryErrors": [], "tasksMetadata": [],
            }),
            false => json!({"queryString": sql, "sinkKafkaTopics": [], "statusCount": {"RUNNING": 1}}),
        };
        entry["id"] = id.into();
        entry["queryType"] = "PUSH".into();
        entry["state"] = "RUNNING".into();
        entry["sinks"] = json!([]);
        entry["owner"] = owner.into();
        entry["recordsSetAside"] = problems.count().into();
        entry
    })
}

/// Returns the topics that each member reads, for each consumer group that the caller may describe.
async fn topics_of_members(server: &Server, session: &Session) -> Result<Vec<Vec<BTreeSet<Arc<str>>>>> {
    let groups = server.0.admin.list_consumer_groups(&[], &[]).await.map_err(unreachable)?;
    let mut ids: Vec<&str> = groups.iter().map(|group| group.group_id.as_str()).collect();
    ids.retain(|id| session.caller.allows(Operation::Describe, ResourceType::Group, id));
    let topics =
        |member: MemberDescription| member.assignment.into_iter().map(|partition| partition.topic).collect();
    let described = server.0.admin.describe_consumer_groups(&ids).await.into_values().flatten();
    Ok(described.map(|group| group.members.into_iter().map(topics).collect()).collect())
}

async fn topics(server: &Server, all: bool, extended: bool, text: &str, session: &Session) -> Result<Json> {
    let admin = &server.0.admin;
    let mut names = admin.list_topics(all).await.map_err(unreachable)?;
    names.retain(|name| (all || !name.starts_with('_')) && session.caller.sees_topic(name));
    names.sort();
    let found = admin.describe_topics(&names).await.map_err(unreachable)?;
    let groups = if extended { topics_of_members(server, session).await? } else { Vec::new() };

    let describe_topic = |topic: client::admin::TopicDescription| {
        let replicas: Vec<usize> =
            topic.partitions.iter().map(|partition| partition.replicas.len()).collect();
        let mut entry = json!({"name": &*topic.name, "replicaInfo": replicas});
        if extended {
            let readers =
                groups.iter().map(|members| members.iter().filter(|own| own.contains(&topic.name)).count());
            entry["consumerCount"] = readers.clone().sum::<usize>().into();
            entry["consumerGroupCount"] = readers.filter(|count| *count > 0).count().into();
        }
        entry
    };

    let topics: Vec<Json> = found.into_iter().flatten().map(describe_topic).collect();
    let kind = if extended { "kafka_topics_extended" } else { "kafka_topics" };
    Ok(entity(kind, text, &[("topics", topics.into())]))
}
