//! DESCRIBE and EXPLAIN.

use std::sync::Arc;

use http_server::{Caller, Operation, ResourceType};
use serde_json::{Value as Json, json};

use super::{entity, schema};
use crate::data::schema::{Role, Schema};
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::{Effect, Persistent};
use crate::ksql::function_reference::{self, Entry};
use crate::ksql::runtime::client_queries::Explained;
use crate::processing_errors::HIDDEN;
use crate::server::session::Session;
use crate::server::{Server, topics};
use crate::settings::property_validation::is_secret;
use crate::syntax::statement::{Kind, Statement};

/// Returns the name, type and role of each column.
pub(crate) fn fields(columns: &Schema) -> Vec<Json> {
    let describe_column = |column: &crate::data::schema::Column| {
        let mut field = json!({"name": column.name, "schema": schema(&column.kind)});
        match &column.role {
            Role::Key => field["type"] = "KEY".into(),
            Role::Headers | Role::Header(_) => field["type"] = "HEADER".into(),
            Role::Value => {}
        }
        if let Role::Header(name) = &column.role {
            field["headerKey"] = name.as_str().into();
        }
        field
    };
    columns.0.iter().map(describe_column).collect()
}

fn query_summary(query: &Persistent) -> Json {
    json!({
        "queryString": query.sql,
        "sinks": [query.sink.name],
        "sinkKafkaTopics": [query.sink.topic],
        "id": query.id,
        "owner": query.owner.as_ref().map(|owner| &owner.principal),
        "queryType": "PERSISTENT",
    })
}

/// Returns the description of a stream or table, without the queries whose topics the caller may not see. The counts
/// of partitions and replicas are 0 unless `extended` is set.
async fn described(server: &Server, source: &Arc<Source>, extended: bool, caller: &Caller) -> Result<Json> {
    let name = &source.name;
    let sees = |query: &Persistent| {
        query
            .planned
            .reads
            .iter()
            .map(|read| &read.topic)
            .chain([&query.sink.topic])
            .all(|topic| caller.sees_topic(topic))
    };

    // The statement of a derived source is that of its query, so it is hidden whenever the query is.
    let is_statement_hidden = server.read(|state| {
        state
            .engine
            .queries
            .values()
            .any(|query| query.sink.name == *name && query.sql == source.sql && !sees(query))
    });

    let (reads, writes) = server.read(|state| {
        let all = state.engine.queries.values().filter(|query| sees(query));
        let reads = all.clone().filter(|query| query.planned.reads.iter().any(|read| read.name == *name));
        let writes = all.filter(|query| query.sink.name == *name);
        (reads.map(query_summary).collect::<Vec<_>>(), writes.map(query_summary).collect::<Vec<_>>())
    });

    let topic = if extended { topics::describe(&server.0.admin, &source.topic).await? } else { None };
    let replicas = topic
        .as_ref()
        .and_then(|topic| topic.partitions.first())
        .map_or(0, |partition| partition.replicas.len());

    Ok(json!({
        "name": name,
        "owner": server.read(|state| state.engine.source_owners.get(name).map(|owner| owner.principal.clone())),
        "windowType": source.windowing.map(|windowing| windowing.word()),
        "readQueries": reads,
        "writeQueries": writes,
        "fields": fields(&source.schema),
        "type": source.kind.word().to_uppercase(),
        "timestamp": source.timestamp.as_ref().map_or("", |column| &column.column),
        "statistics": "",
        "errorStats": "",
        "extended": extended,
        "keyFormat": source.key.format.name(),
        "valueFormat": source.value.format.name(),
        "topic": source.topic,
        "partitions": topic.map_or(0, |topic| topic.partitions.len()),
        "replication": replicas,
        "statement": if is_statement_hidden { "" } else { &source.sql },
        "queryOffsetSummaries": [],
        "sourceConstraints": [],
    }))
}

pub(super) async fn source(
    server: &Server,
    name: &str,
    extended: bool,
    text: &str,
    caller: &Caller,
) -> Result<Json> {
    let found = server.read(|state| state.engine.catalog.source(name).cloned());
    let found = found.map_err(|error| Error {
        message: format!("Could not find STREAM/TABLE '{name}' in the Metastore. {}", error.message),
        ..error
    })?;
    Ok(entity(
        "sourceDescription",
        text,
        &[("sourceDescription", described(server, &found, extended, caller).await?)],
    ))
}

pub(super) async fn all(
    server: &Server,
    kind: Kind,
    extended: bool,
    text: &str,
    caller: &Caller,
) -> Result<Json> {
    let sources: Vec<Arc<Source>> = server.read(|state| {
        state
            .engine
            .catalog
            .sources
            .values()
            .filter(|source| source.kind == kind && caller.sees_topic(&source.topic))
            .cloned()
            .collect()
    });
    let mut all = Vec::new();
    for source in &sources {
        all.push(described(server, source, extended, caller).await?);
    }
    Ok(entity("source_descriptions", text, &[("sourceDescriptions", all.into())]))
}

/// Answers DESCRIBE FUNCTION. `text` is the statement's SQL.
pub(super) fn function(server: &Server, name: &str, text: &str) -> Result<Json> {
    let name = name.to_uppercase();
    let found = server
        .read(|state| function_reference::all(&state.engine.catalog))
        .into_iter()
        .find(|entry| entry.name == name);
    let Entry { signatures, about, kind, .. } =
        found.ok_or_else(|| Error::statement(format!("Can't find any functions with the name '{name}'.")))?;

    // A signature has the form `(TYPE, TYPE...) -> TYPE`, and semicolons separate the overloads.
    let describe_signature = |signature: &str| {
        let (parameters, result) = signature.split_once("->").unwrap_or((signature, ""));
        let parameters = parameters.trim().trim_start_matches('(').trim_end_matches(')');
        let arguments: Vec<Json> = parameters
            .split(", ")
            .filter(|parameter| !parameter.is_empty())
            .map(|parameter| {
                let kind = parameter.trim_end_matches("...");
                json!({"name": "", "type": kind, "description": "", "isVariadic": kind != parameter})
            })
            .collect();
        json!({"arguments": arguments, "returnType": result.trim(), "description": about})
    };
    let functions: Vec<Json> = signatures.split(';').map(str::trim).map(describe_signature).collect();

    let fields = [
        ("name", name.into()),
        ("description", about.into()),
        ("author", "".into()),
        ("version", "".into()),
        ("path", "internal".into()),
        ("functions", functions.into()),
        ("type", kind.into()),
    ];
    Ok(entity("describe_function", text, &fields))
}

/// Returns the description of a running query, without what the caller's ACLs do not cover.
pub(super) fn running(server: &Server, id: &str, session: &Session) -> Result<Json> {
    let caller = &session.caller;
    let health = server.0.queries.health(id);
    server.read(|state| {
        let query = state.engine.queries.get(id).ok_or_else(|| {
            let near = crate::error::did_you_mean(id, state.engine.queries.keys().map(String::as_str));
            Error::statement(format!(
                "Query with id:{id} does not exist, use SHOW QUERIES to view the full set of queries.{near}"
            ))
        })?;

        let may_on_input = |operation| {
            query
                .planned
                .reads
                .iter()
                .all(|source| caller.allows(operation, ResourceType::Topic, &source.topic))
        };
        let sees_values = may_on_input(Operation::Read);
        let sees_input = may_on_input(Operation::Describe)
            || session.owns(query)
            || caller.allows_on_cluster(Operation::Describe);
        let if_visible = |text: String| if sees_input { text } else { String::new() };

        // Errors may quote records, so only a caller who may read the input sees their text. `reason` says why the
        // server has paused the query. Failures of the query have the type SYSTEM, and problems with single records
        // the type USER.
        let reason = health.reason.map(|reason| if sees_input { reason } else { HIDDEN.to_owned() });
        let failures = health.error.into_iter().map(|text| (text, "SYSTEM"));
        let errors = failures.chain(query.planned.problems.last().into_iter().map(|text| (text, "USER")));
        let errors = errors.map(|(text, kind)| (if sees_values { text } else { HIDDEN.to_owned() }, kind));
        let errors = reason.clone().map(|reason| (reason, "SYSTEM")).into_iter().chain(errors);
        let errors: Vec<Json> =
            errors.map(|(text, kind)| json!({"errorMessage": text, "type": kind})).collect();

        let reads = query.planned.reads.iter().filter(|_| sees_input);
        let reads: Vec<&str> = reads.map(|source| source.name.as_str()).collect();

        // A property that has the server's own value is shown only to a caller who may see the server's configuration.
        let sees_server = caller.allows_on_cluster(Operation::DescribeConfigs);
        let properties: serde_json::Map<String, Json> = (query.properties.0.iter())
            .filter(|(name, value)| sees_server || server.0.properties.0.get(*name) != Some(value))
            .map(|(name, value)| {
                (name.clone(), if is_secret(name, value) { "[hidden]" } else { value }.into())
            })
            .collect();

        Ok(json!({
            "id": id,
            "statementText": if_visible(query.sql.clone()),
            "windowType": query.planned.windowing.map(|windowing| windowing.word()),
            "fields": fields(&query.planned.schema),
            "sources": reads,
            "sinks": [query.sink.name],
            "topology": if_visible(query.planned.topology.describe()),
            "executionPlan": if_visible(query.planned.outline.to_string()),
            "overriddenProperties": properties,
            "ksqlHostQueryStatus": {},
            "queryType": "PERSISTENT",
            "queryErrors": errors,
            "recordsSetAside": query.planned.problems.count(),
            "recordsUnmatched": query.planned.problems.unmatched(),
            "tasksMetadata": [],
            "state": health.state,
            "owner": query.owner.as_ref().map(|owner| &owner.principal),
            "pauseReason": reason,
        }))
    })
}

pub(super) fn query(server: &Server, id: &str, text: &str, session: &Session) -> Result<Json> {
    Ok(entity("queryDescription", text, &[("queryDescription", running(server, id, session)?)]))
}

/// Returns the description of the query that a statement would start.
pub(super) fn planned(server: &Server, inner: &Statement, text: &str, session: &Session) -> Result<Json> {
    let mut engine = server.engine(session);
    let Effect::Started(id) = engine.execute(inner, text, 0)? else {
        return Err(Error::statement("The provided statement does not run a ksql query"));
    };
    let planned = (*engine.queries[&id].planned).clone();
    let sources = planned.reads.iter().map(|source| source.name.clone()).collect();
    Ok(explained(
        &Explained {
            schema: planned.schema.clone(),
            outline: planned.outline.clone(),
            sources,
            planned: Some(planned),
        },
        text,
        session,
    ))
}

/// Returns the response to the EXPLAIN of a query that is not running.
pub(crate) fn explained(
    Explained { schema, outline, sources, planned }: &Explained,
    text: &str,
    session: &Session,
) -> Json {
    let description = json!({
        "id": "",
        "statementText": text,
        "windowType": planned.as_ref().and_then(|planned| planned.windowing).map(|windowing| windowing.word()),
        "fields": fields(schema),
        "sources": sources,
        "sinks": [],
        "topology": planned.as_ref().map(|planned| planned.topology.describe()).unwrap_or_default(),
        "executionPlan": outline.to_string(),
        "overriddenProperties": session.properties,
        "ksqlHostQueryStatus": {},
        "queryType": if planned.is_some() { "PUSH" } else { "PULL" },
        "queryErrors": [],
        "tasksMetadata": [],
        "state": null,
    });
    entity("queryDescription", text, &[("queryDescription", description)])
}
