//! Parses a statement from a PostgreSQL client into the command that it asks for. This module does no I/O.

use super::connectors::ConnectorCommand;
use super::definitions::Savepoint;
use super::standard_command::Destination;
use super::{Failure, NOT_SUPPORTED, Result, pg_catalog};
use crate::syntax::expression::Expression;
use crate::syntax::lexer::{Token, tokens};
use crate::syntax::parser::statements_with;
use crate::syntax::statement::{Query, Statement};

pub(super) const ONLY_QUERIES: &str =
    "The PostgreSQL port is for queries. Use `ottla sql` or the REST API for this statement.";

pub(super) enum Command {
    Empty,
    /// A query in standard SQL.
    Standard(String, Destination),
    /// A statement of standard SQL that takes effect at COMMIT: a definition, or a write to a table.
    Define(String),
    Connector(ConnectorCommand),
    Savepoint(Savepoint),
    Fetch {
        cursor: String,
        count: usize,
        is_move: bool,
        /// How long the FETCH waits for the rows of a subscription.
        timeout: Option<std::time::Duration>,
    },
    /// Closes the named cursor, or all cursors.
    Close(Option<String>),
    Query(Box<Query>),
    Explain(Box<Query>),
    /// A query of `pg_catalog`.
    Catalog,
    /// Sets a parameter of the PostgreSQL session. Without a value, the parameter is reset.
    Set(String, Option<String>),
    Show(String),
    /// `SET 'name' = 'value'`, UNSET and the like.
    Session(Box<Statement>),
    /// Transactions keep portals open and collect definitions: every query sees the latest data.
    Begin(Modes),
    /// SET TRANSACTION or, if `is_default`, SET SESSION CHARACTERISTICS, which applies to later transactions.
    SetModes {
        modes: Modes,
        is_default: bool,
    },
    /// SET LOCAL.
    Local(Box<Command>),
    /// COMMIT or ROLLBACK, with its command tag.
    End(&'static str),
    /// A command that has nothing to act on without writes, cursors and notifications.
    NoOp(&'static str),
    /// Drops the named prepared statement, or all of them. The second field is the command tag.
    Deallocate(Option<String>, &'static str),
}

/// The modes of a transaction that a statement names.
#[derive(Clone, Copy)]
pub(super) struct Modes {
    pub(super) is_repeatable: Option<bool>,
    pub(super) is_read_only: Option<bool>,
}

/// Returns the number of a statement's parameters, and the indexes of the parameters that follow LIMIT or OFFSET.
pub(super) fn parameters(sql: &str) -> (usize, Vec<usize>) {
    if pg_catalog::is_catalog_query(sql) {
        let numbers = sql.split('$').skip(1).filter_map(|rest| {
            rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u8>().ok()
        });
        return (numbers.max().unwrap_or(0).into(), Vec::new());
    }

    let (mut count, mut row_counts) = (0, Vec::new());
    for pair in tokens(sql).unwrap_or_default().windows(2) {
        let Token::Parameter(number) = pair[1].token else { continue };
        count = count.max(number.into());
        if matches!(&pair[0].token, Token::Word(word) if word.eq_ignore_ascii_case("LIMIT") || word.eq_ignore_ascii_case("OFFSET"))
        {
            row_counts.push(usize::from(number) - 1);
        }
    }
    (count, row_counts)
}

fn text(token: &Token) -> &str {
    match token {
        Token::Word(text)
        | Token::Quoted(text)
        | Token::String(text)
        | Token::Integer(text)
        | Token::Decimal(text)
        | Token::Float(text) => text,
        Token::Symbol(symbol) => symbol,
        Token::Parameter(_) | Token::End => "",
    }
}

/// Parses `a.b = value` as the setting of a query property. Only the names of query properties have dots, which tells
/// them from PostgreSQL's parameters.
fn property_setting(tokens: &[Token]) -> Option<Statement> {
    let is_sign = |token: &Token| text(token) == "=" || text(token).eq_ignore_ascii_case("to");
    let (name, value) = tokens.split_at(tokens.iter().position(is_sign)?);
    let name = &name[name.iter().position(|token| *token == Token::Symbol("."))?.checked_sub(1)?..];
    let [name, value] = [name, &value[1..]].map(|tokens| tokens.iter().map(text).collect::<String>());
    Some(Statement::Set { name: name.to_lowercase(), value })
}

pub(super) fn parse(sql: &str, parameters: Vec<Expression>) -> Result<Command> {
    if pg_catalog::is_catalog_query(sql) {
        return Ok(Command::Catalog);
    }
    parse_uncataloged(sql, parameters)
}

/// Parses anything but a query of `pg_catalog`. `parameters` are the values of `$1`, `$2` and so on. Session commands
/// are recognized by their first words, and everything else is parsed in ksqlDB's dialect.
pub(super) fn parse_uncataloged(sql: &str, parameters: Vec<Expression>) -> Result<Command> {
    let all: Vec<Token> = tokens(sql)?
        .into_iter()
        .map(|placed| placed.token)
        .filter(|token| !matches!(token, Token::End | Token::Symbol(";")))
        .collect();

    // In `words`, a token that is not a word, such as a dot, a parenthesis or a literal, is the empty string.
    let word =
        |token: &Token| if let Token::Word(word) = token { word.to_lowercase() } else { String::new() };
    let words: Vec<String> = all.iter().take(8).map(word).collect();

    let joined = |tokens: &[Token]| tokens.iter().map(text).collect::<String>();
    let has = |wanted: &str| all.iter().any(|token| word(token) == wanted);
    let modes = || Modes {
        is_repeatable: has("isolation").then(|| has("serializable") || has("repeatable")),
        is_read_only: (has("only") || has("write")).then(|| has("only")),
    };
    let last_name = || match all.last() {
        Some(Token::Word(word)) => word.to_lowercase(),
        other => other.map(text).unwrap_or_default().to_owned(),
    };

    let command = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Command::Empty,
        ["begin", ..] | ["start", "transaction", ..] => Command::Begin(modes()),
        ["commit" | "end", ..] => Command::End("COMMIT"),
        ["rollback" | "abort"] | ["rollback" | "abort", "work" | "transaction"] => Command::End("ROLLBACK"),
        ["savepoint", _] => Command::Savepoint(Savepoint::Set(last_name())),
        ["release", _, ..] => Command::Savepoint(Savepoint::Release(last_name())),
        ["rollback", "to", _, ..] => Command::Savepoint(Savepoint::RollBack(last_name())),
        ["close", "all"] => Command::NoOp("CLOSE CURSOR ALL"),
        ["unlisten", _] => Command::NoOp("UNLISTEN"),

        // The server has no advisory locks, so `SELECT pg_advisory_unlock_all()` has nothing to release.
        ["select", "pg_advisory_unlock_all", "", ""] => return parse("SELECT ''", Vec::new()),
        ["reset", "session", "authorization"] => Command::Set("role".to_owned(), None),
        ["set", "role", _]
        | ["set", "session" | "local", "role", _]
        | ["set", .., "session", "authorization", _] => Command::Set("role".to_owned(), Some(last_name())),

        // A name with a dot is a property of queries, rather than one of PostgreSQL's parameters.
        ["set", ..] if let Some(statement) = property_setting(&all[1..]) => {
            Command::Session(Box::new(statement))
        }
        ["discard", "all"] => Command::Deallocate(None, "DISCARD ALL"),
        ["deallocate", .., "all"] => Command::Deallocate(None, "DEALLOCATE ALL"),
        ["deallocate", .., _] => {
            Command::Deallocate(all.last().map(|name| text(name).to_owned()), "DEALLOCATE")
        }
        ["reset", name] => Command::Set(name.to_owned(), None),
        ["set", "time", "zone", ..] => Command::Set("timezone".to_owned(), Some(joined(&all[3..]))),
        ["set", "session" | "local", "time", "zone", ..] => {
            Command::Set("timezone".to_owned(), Some(joined(&all[4..])))
        }
        ["reset", "time", "zone"] => Command::Set("timezone".to_owned(), None),
        ["set", scope @ "transaction", ..] | ["set", scope @ "session", "characteristics", ..] => {
            Command::SetModes { modes: modes(), is_default: scope == "session" }
        }
        ["set", "session" | "local", name, _, ..] if !name.is_empty() => {
            Command::Set(name.to_owned(), Some(joined(&all[4..])))
        }
        ["set", name, _, ..] if !name.is_empty() => Command::Set(name.to_owned(), Some(joined(&all[3..]))),
        ["show", "transaction", "isolation", "level"] => Command::Show("transaction_isolation".to_owned()),
        ["show", "time", "zone"] => Command::Show("timezone".to_owned()),
        ["show", kind @ ("tables" | "streams")] => {
            let kind = if kind == "tables" { "BASE TABLE" } else { "STREAM" };
            return parse(
                &format!("SELECT table_name FROM information_schema.tables WHERE table_type = '{kind}'"),
                Vec::new(),
            );
        }
        ["show", name] => Command::Show(name.to_owned()),

        // `SELECT pg_catalog.name()` and `SELECT current_user` and the like become calls of the session's functions.
        ["select", "pg_catalog", "", name, "", ""]
        | ["select", name @ ("current_catalog" | "current_schema" | "current_user" | "session_user")] => {
            return parse(&format!("SELECT {name}() AS {name}"), Vec::new());
        }
        _ => parse_ksql_statement(sql, parameters)?,
    };

    Ok(if words.iter().take(2).eq(["set", "local"]) { Command::Local(Box::new(command)) } else { command })
}

/// Parses a statement in ksqlDB's dialect. Only queries, EXPLAIN of a query, SET and UNSET are accepted.
fn parse_ksql_statement(sql: &str, parameters: Vec<Expression>) -> Result<Command> {
    let mut statements = statements_with(sql, parameters)?;
    if statements.len() > 1 {
        return Err(Failure::new("42601", "A prepared statement cannot contain several statements."));
    }

    match statements.pop().map(|parsed| parsed.statement) {
        Some(Statement::Select(query)) => Ok(Command::Query(Box::new(query))),
        Some(Statement::Explain(ref inner)) if let Statement::Select(query) = &**inner => {
            Ok(Command::Explain(Box::new(query.clone())))
        }
        Some(statement @ (Statement::Set { .. } | Statement::Unset(_))) => {
            Ok(Command::Session(Box::new(statement)))
        }
        _ => Err(Failure::new(NOT_SUPPORTED, ONLY_QUERIES)),
    }
}
