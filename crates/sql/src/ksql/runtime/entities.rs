//! Statement responses in ksqlDB's format: entities tagged with `@type`.

mod connectors;
mod describe;
mod show;
pub(crate) mod views;

use serde_json::{Value as Json, json};

pub(crate) use describe::{explained, fields};

use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::server::Server;
use crate::server::command_replay::Outcome;
use crate::server::session::Session;
use crate::syntax::statement::{Assert, Statement};

/// Returns the command status entity of a statement that changed something. `text` is the statement's SQL.
pub(crate) fn status(statement: &Statement, text: &str, outcome: &Outcome) -> Json {
    if let Statement::Terminate(_) = statement {
        return entity(
            "terminate_query",
            text,
            &[("queryId", json!(outcome.query)), ("wasTerminated", true.into())],
        );
    }

    let (kind, name, action) = match statement {
        Statement::Create(create) => (create.kind.word(), create.name.clone(), "create"),
        Statement::CreateType { name, .. } => ("type", name.clone(), "create"),
        Statement::DropType { name, .. } => ("type", name.clone(), "drop"),
        Statement::CreateFunction(create) => ("function", create.name.clone(), "create"),
        Statement::DropFunction { name, .. } => ("function", name.clone(), "drop"),
        Statement::AlterQuery { id, .. } => ("query", id.clone(), "alter"),
        Statement::AlterSystem { name, .. } => ("cluster", name.clone(), "alter"),
        Statement::Drop { kind, name, .. } => (kind.word(), name.clone(), "drop"),
        Statement::Alter { kind, name, .. } => (kind.word(), name.clone(), "alter"),
        Statement::InsertSelect { target, .. } => ("stream", target.clone(), "create"),

        // PAUSE and RESUME are named by their query.
        _ => ("query", outcome.query.clone().unwrap_or_default(), "execute"),
    };

    let status = json!({"status": "SUCCESS", "message": outcome.message, "queryId": outcome.query});
    let id = format!("{kind}/`{name}`/{action}");
    entity(
        "currentStatus",
        text,
        &[("commandId", id.into()), ("commandStatus", status), ("commandSequenceNumber", 0.into())],
    )
}

/// Returns an entity of the `@type` `kind` for the statement `text`, with the given fields and no warnings.
pub(crate) fn entity(kind: &str, text: &str, fields: &[(&str, Json)]) -> Json {
    let mut all = json!({"@type": kind, "statementText": text});
    if let Json::Object(all) = &mut all {
        all.extend(fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        all.insert("warnings".to_owned(), json!([]));
    }
    all
}

/// Returns the structured description of a type.
pub(crate) fn schema(kind: &SqlType) -> Json {
    let (name, fields, member) = match kind {
        SqlType::Array(item) => ("ARRAY", Json::Null, schema(item)),
        SqlType::Map(_, value) => ("MAP", Json::Null, schema(value)),
        SqlType::Struct(fields) => {
            let field = |field: &crate::data::types::Field| json!({"name": field.name, "schema": schema(&field.kind)});
            ("STRUCT", fields.iter().map(field).collect(), Json::Null)
        }
        SqlType::Decimal { precision, scale } => {
            let parameters = json!({"precision": precision, "scale": scale});
            return json!({"type": "DECIMAL", "fields": null, "memberSchema": null, "parameters": parameters});
        }
        simple => return json!({"type": simple.to_string(), "fields": null, "memberSchema": null}),
    };
    json!({"type": name, "fields": fields, "memberSchema": member})
}

/// Executes a statement that does not go through the command topic, such as SHOW, DESCRIBE or CREATE CONNECTOR, and
/// returns its entity. `text` is the statement's SQL.
pub(crate) async fn answer(
    server: &Server,
    statement: &Statement,
    text: &str,
    session: &Session,
) -> Result<Json> {
    match statement {
        Statement::Show(show) => show::show(server, show, text, session).await,
        Statement::Describe { name, extended } => {
            describe::source(server, name, *extended, text, &session.caller).await
        }
        Statement::DescribeAll { kind, extended } => {
            describe::all(server, *kind, *extended, text, &session.caller).await
        }
        Statement::DescribeFunction(name) => describe::function(server, name, text),
        Statement::ExplainQuery(id) => describe::query(server, id, text, session),
        Statement::Explain(inner) => describe::planned(server, inner, text, session),
        Statement::Assert { what, exists, timeout } => assert(server, what, *exists, *timeout, text).await,
        Statement::Select(_) | Statement::Print { .. } => Err(Error::statement(
            "The following statement types should be issued to the websocket endpoint '/query': queries and PRINT",
        )),
        Statement::CreateConnector { name, if_not_exists, settings, .. } => {
            connectors::create(server, name, *if_not_exists, settings, session.user.as_ref(), text).await
        }
        Statement::DropConnector { name, if_exists } => {
            connectors::delete(server, name, *if_exists, text).await
        }
        Statement::DescribeConnector(name) => connectors::describe(server, name, text).await,
        _ => Err(Error::statement("This statement is for the prompt, `ottla sql`, not for its server.")),
    }
}

/// Executes ASSERT: waits until a topic or schema exists, or, if `exists` is false, until it no longer does. `timeout`
/// is in milliseconds.
async fn assert(
    server: &Server,
    what: &Assert,
    exists: bool,
    timeout: Option<i64>,
    text: &str,
) -> Result<Json> {
    let deadline =
        std::time::Instant::now() + std::time::Duration::from_millis(timeout.unwrap_or(1000).max(0) as u64);

    loop {
        let (found, entity_kind, fields, shown) = match what {
            Assert::Topic { topic, settings } => {
                let found = crate::server::topics::describe(&server.0.admin, topic).await?;
                let fits = |name: &str, count: usize| {
                    let wanted = settings.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
                    wanted.is_none_or(|(_, value)| value.to_string() == count.to_string())
                };
                let found = found.is_some_and(|found| {
                    let replicas = found.partitions.first().map_or(0, |partition| partition.replicas.len());
                    fits("PARTITIONS", found.partitions.len()) && fits("REPLICAS", replicas)
                });
                (found, "assert_topic", vec![("topicName", json!(topic))], format!("Topic {topic}"))
            }
            Assert::Schema { subject, id } => {
                let schemas = server.0.registry.schemas().0;
                let found = match subject {
                    Some(subject) => schemas
                        .latest(subject)?
                        .is_some_and(|(found, _)| id.is_none_or(|id| id as i32 == found)),
                    None => id.is_some_and(|id| schemas.schema(id as i32).is_ok()),
                };
                let shown = format!("Schema with subject {subject:?} id {id:?}");
                (found, "assert_schema", vec![("subject", json!(subject)), ("id", json!(id))], shown)
            }
        };

        if found == exists {
            let mut fields = fields;
            fields.push(("exists", exists.into()));
            return Ok(entity(entity_kind, text, &fields));
        }
        if std::time::Instant::now() > deadline {
            let state = if exists { "does not exist" } else { "exists" };
            return Err(Error::statement(format!("{shown} {state}")));
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}
