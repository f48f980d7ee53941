//! The statements about connectors. They have the syntax of ksqlDB's dialect, but unquoted names are folded to lower
//! case, and results are rows.
//!
//! Invariant: no result has a connector's settings, which may be secret.

use serde_json::Value as Json;

use super::connection::Connection;
use super::pg_catalog::Listing;
use super::{Failure, Result};
use crate::syntax::standard::tokens;

#[derive(Clone, Copy)]
enum Kind {
    Create,
    Drop,
    Describe,
    List,
    Plugins,
}

pub(super) struct ConnectorCommand {
    kind: Kind,
    /// The statement, rewritten in ksqlDB's dialect.
    sql: String,
}

impl ConnectorCommand {
    /// Returns `None` if the statement is not about connectors.
    pub(super) fn parse(sql: &str) -> Option<Self> {
        let all = Vec::from_iter(tokens(sql));
        let words = Vec::from_iter(all.iter().take(7).map(|token| sql[token.clone()].to_lowercase()));
        let (kind, name) = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["create", "source" | "sink", "connector", "if", "not", "exists", ..] => {
                (Kind::Create, all.get(6))
            }
            ["create", "source" | "sink", "connector", ..] => (Kind::Create, all.get(3)),
            ["drop", "connector", "if", "exists", ..] => (Kind::Drop, all.get(4)),
            ["drop", "connector", ..] => (Kind::Drop, all.get(2)),
            ["describe", "connector", ..] => (Kind::Describe, all.get(2)),
            ["show" | "list", "connectors"] | ["show" | "list", "source" | "sink", "connectors"] => {
                (Kind::List, None)
            }
            ["show" | "list", "connector", "plugins"] => (Kind::Plugins, None),
            _ => return None,
        };

        // ksqlDB's dialect folds unquoted names to upper case, so the names of the connector and its settings are put
        // in backticks, in lower case.
        let setting_names = all.windows(3).filter_map(|window| {
            let is_name = matches!(&sql[window[0].clone()], "(" | ",") && &sql[window[2].clone()] == "=";
            is_name.then_some(&window[1])
        });
        let mut rewritten = String::new();
        let mut copied = 0;
        for name in name.into_iter().chain(setting_names) {
            if name.start >= copied && sql[name.start..].starts_with(char::is_alphabetic) {
                rewritten +=
                    &format!("{}`{}`", &sql[copied..name.start], sql[name.clone()].to_ascii_lowercase());
                copied = name.end;
            }
        }
        Some(Self { kind, sql: format!("{rewritten}{};", &sql[copied..]) })
    }

    /// Returns the command tag, if the statement returns no rows.
    fn tag(&self) -> Option<&'static str> {
        match self.kind {
            Kind::Create => Some("CREATE CONNECTOR"),
            Kind::Drop => Some("DROP CONNECTOR"),
            Kind::Describe | Kind::List | Kind::Plugins => None,
        }
    }
}

fn text(value: &Json) -> Option<String> {
    (!value.is_null()).then(|| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

/// Returns one row per JSON object. Each entry of `columns` is a column's name and the JSON member that holds its
/// value.
fn listing<'a>(items: impl Iterator<Item = &'a Json>, columns: &[(&str, &str)]) -> Listing {
    Listing {
        columns: columns.iter().map(|(name, _)| (*name).to_owned()).collect(),
        rows: items.map(|item| columns.iter().map(|(_, member)| text(&item[member])).collect()).collect(),
    }
}

impl Connection {
    async fn run_connector_statement(&mut self, command: &ConnectorCommand) -> Result<Json> {
        let responses = self.server.execute(&command.sql, &mut self.session).await;
        // The position of an error would make psql print its line, which may have a password.
        let responses = responses.map_err(|refused| Failure { offset: None, ..refused.error.into() })?;
        Ok(responses.into_iter().next().unwrap_or_default())
    }

    /// Returns `None`, and does nothing, for a statement that changes a connector.
    pub(super) async fn list_connectors(&mut self, command: &ConnectorCommand) -> Result<Option<Listing>> {
        if command.tag().is_some() {
            return Ok(None);
        }
        let response = self.run_connector_statement(command).await?;
        let items =
            |list: &'static str| response.pointer(list).and_then(Json::as_array).into_iter().flatten();
        Ok(Some(match command.kind {
            Kind::Plugins => listing(
                items("/connectorsPlugins"),
                &[("class", "className"), ("type", "type"), ("version", "version")],
            ),
            Kind::Describe => listing(
                [&response["status"]["connector"]].into_iter().chain(items("/status/tasks")),
                &[("task", "id"), ("state", "state"), ("worker", "worker_id"), ("error", "trace")],
            ),
            _ => listing(
                items("/connectors"),
                &[("name", "name"), ("type", "type"), ("class", "className"), ("state", "state")],
            ),
        }))
    }

    /// Runs CREATE CONNECTOR or DROP CONNECTOR, and returns the command tag.
    pub(super) async fn change_connector(&mut self, command: &ConnectorCommand) -> Result<String> {
        let tag = command.tag().expect("the other statements have rows");
        if self.session.is_read_only {
            return Err(Failure::new("25006", format!("cannot execute {tag} in a read-only transaction")));
        }
        if self.is_in_transaction {
            return Err(Failure::new("25001", format!("{tag} cannot run inside a transaction block")));
        }
        let response = self.run_connector_statement(command).await?;
        self.warn(response["message"].as_str().map(str::to_owned))?;
        Ok(tag.to_owned())
    }
}
