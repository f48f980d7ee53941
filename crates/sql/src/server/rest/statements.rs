//! `/ksql`: statements other than queries.

use axum::body::Bytes;
use axum::extract::State;
use http_server::Operation;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::super::Server;
use super::super::session::Session;
use super::responses::{Answer, Failure, json, read, texts};
use crate::ksql::runtime::entities::{entity, views};
use crate::ksql::runtime::statement_execution::Refused;
use crate::syntax::statement::Statement;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Request {
    pub(super) ksql: String,
    #[serde(default)]
    pub(super) streams_properties: Map<String, Json>,
    #[serde(default)]
    pub(super) session_variables: Map<String, Json>,
    /// `any` lets EXPLAIN name a view, and INSERT and DROP a table of standard SQL. ksqlDB ignores this field.
    dialect: Option<String>,
}

impl Request {
    pub(super) fn session(self, of_user: Session) -> Session {
        Session {
            properties: texts(self.streams_properties),
            variables: texts(self.session_variables),
            ..of_user
        }
    }
}

/// Whether a request is one statement that both dialects have, for a table of standard SQL.
fn targets_standard_table(server: &Server, sql: &str, session: &Session) -> bool {
    if !crate::syntax::standard::is_table_statement(sql) {
        return false;
    }
    match server.engine(session).prepare(sql).as_deref() {
        Ok(
            [
                (
                    Statement::InsertValues { target: name, .. }
                    | Statement::InsertSelect { target: name, .. }
                    | Statement::Drop { name, .. },
                    _,
                ),
            ],
        ) => server.is_standard_table(name, session),
        _ => false,
    }
}

pub(super) async fn execute(State(server): State<Server>, session: Session, bytes: Bytes) -> Answer {
    let request: Request = read(&bytes)?;
    let sql = request.ksql.clone();
    let is_any_dialect = request.dialect.as_deref() == Some("any");
    let mut session = request.session(session);

    if is_any_dialect && targets_standard_table(&server, &sql, &session) {
        let done = Box::pin(super::queries::commit_one(&server, &sql, &mut session)).await;
        let (tag, notes) = done.map_err(|rejection| Failure::rejected(rejection, &sql, Vec::new()))?;
        let mut status =
            entity("currentStatus", &sql, &[("commandStatus", json!({"status": "SUCCESS", "message": tag}))]);
        status["warnings"] = notes.iter().map(|message| json!({ "message": message })).collect();
        return Ok(json(&json!([status])));
    }

    match server.execute(&sql, &mut session).await {
        Ok(answers) => Ok(json(&Json::Array(answers))),
        Err(_)
            if is_any_dialect
                && let Some(explained) = Box::pin(views::explain(&server, &sql, &session)).await =>
        {
            let explained = explained.map_err(|rejection| Failure::rejected(rejection, &sql, Vec::new()))?;
            Ok(json(&json!([explained])))
        }
        Err(Refused { error, statement, before }) => Err(Failure::rejected(error, &statement, before)),
    }
}

/// Terminates all queries, drops all sources, and deletes the topics that match one of the patterns.
pub(super) async fn terminate(State(server): State<Server>, mut session: Session, bytes: Bytes) -> Answer {
    #[derive(Debug, Default, Deserialize)]
    #[serde(rename_all = "camelCase", default)]
    struct Terminate {
        delete_topic_list: Vec<String>,
    }

    session.caller.cluster(Operation::Alter)?;
    let Terminate { delete_topic_list } = if bytes.is_empty() { Terminate::default() } else { read(&bytes)? };
    let patterns: Vec<formats::regex::Regex> = delete_topic_list
        .iter()
        .map(|pattern| formats::regex::Regex::new(&format!("^(?:{pattern})$")))
        .collect::<Result<_, _>>()
        .map_err(|error| Failure::generic(400, format!("invalid pattern in deleteTopicList: {error}")))?;

    let sources: Vec<_> = server.read(|state| state.engine.catalog.sources.values().cloned().collect());
    let mut left = sources;
    // A source cannot be dropped before the sources that read it, so each pass retries the refused ones, until a pass
    // drops none.
    while !left.is_empty() {
        let before = left.len();
        let mut refused = None;
        for source in std::mem::take(&mut left) {
            // A topic is kept if it is read-only, or if another source still uses it.
            let deletes = patterns.iter().any(|pattern| pattern.is_match(&source.topic))
                && !source.is_read_only
                && !server.0.read_only.contains(&source.topic)
                && server.read(|state| state.engine.sharing_topic(&source).is_empty());
            let word = source.kind.word().to_uppercase();
            let name = crate::syntax::print::quoted(&source.name);
            let sql = format!("DROP {word} {name}{};", if deletes { " DELETE TOPIC" } else { "" });
            if let Err(error) = server.execute(&sql, &mut session).await {
                refused = Some(error);
                left.push(source);
            }
        }
        if let Some(Refused { error, statement, .. }) = refused.filter(|_| left.len() == before) {
            return Err(Failure::rejected(error, &statement, Vec::new()));
        }
    }
    Ok(json(&json!([])))
}
