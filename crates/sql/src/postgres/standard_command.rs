//! Parses a statement in standard SQL into a command: a query, a definition, COPY, or a command for a cursor. Session
//! commands are left to [`super::command`]. This module does no I/O.

use super::command::{self, Command};
use super::connectors::ConnectorCommand;
use super::copy::CopyFormat;
use super::{Failure, NOT_SUPPORTED, Result};
use crate::syntax::standard::{
    is_definition, is_query, is_subscription, is_table_statement, lists_views, split, tokens,
};

const OTHER_CHANGE: &str = "The PostgreSQL port changes only tables, views, schemas and connectors. For ksqlDB's statements, use `ottla sql` \
    or the REST API.";
const TRUNCATE: &str = "TRUNCATE is not supported. DELETE empties a table with a primary key. Drop another, and create it again.";
const SHOW_TABLES: &str = "SELECT table_schema AS schema, table_name AS name FROM information_schema.tables \
    WHERE table_type = 'BASE TABLE' AND table_schema NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2";

/// Where the rows of a query go.
#[derive(Clone)]
pub(super) enum Destination {
    Client,
    Copy(CopyFormat),
    Cursor { name: String, is_held: bool },
}

/// The part of a statement that has not been parsed yet.
pub(super) struct Words<'a>(&'a str);

pub(super) fn syntax_error() -> Failure {
    Failure::new("42601", "syntax error")
}

fn unsupported<T>(message: &str) -> Result<T> {
    Err(Failure::new(NOT_SUPPORTED, message))
}

impl<'a> Words<'a> {
    fn peek(&self) -> Option<&'a str> {
        tokens(self.0).next().map(|token| &self.0[token])
    }

    /// The next token: a word in lower case, or what is between quotes.
    pub(super) fn next(&mut self) -> Option<String> {
        let token = tokens(self.0).next()?;
        let text = &self.0[token.clone()];
        self.0 = &self.0[token.end..];
        let unquoted = |quote: &str| {
            Some(text.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote))
        };
        match text {
            r"E'\t'" | r"e'\t'" => Some("\t".to_owned()),
            _ if text.starts_with(['"', '\'']) || text.ends_with('\'') => {
                unquoted("\"").or_else(|| unquoted("'"))
            }
            _ => Some(text.to_ascii_lowercase()),
        }
    }

    /// Consumes the next token if it is `word`, and returns whether it was.
    pub(super) fn take(&mut self, word: &str) -> bool {
        self.peek().is_some_and(|next| next.eq_ignore_ascii_case(word)) && self.next().is_some()
    }

    pub(super) fn take_any(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.take(word))
    }

    /// If a parenthesis comes next, consumes the group that it opens and returns the text inside.
    fn parenthesized(&mut self) -> Option<&'a str> {
        if !self.take("(") {
            return None;
        }

        let text = self.0;
        let mut depth = 1;
        let end = tokens(text).find(|token| {
            depth += i32::from(&text[token.clone()] == "(") - i32::from(&text[token.clone()] == ")");
            depth == 0
        })?;
        self.0 = &text[end.end..];
        Some(&text[..end.start])
    }

    /// Returns the next token, which must be the last of the statement.
    fn last_name(mut self) -> Result<String> {
        self.next().filter(|_| self.peek().is_none()).ok_or_else(syntax_error)
    }

    fn copy(mut self) -> Result<Command> {
        let query = self.parenthesized().map(str::to_owned).unwrap_or_else(|| {
            let start = self.0;
            while self.next().is_some() && self.take(".") {}
            let table = &start[..start.len() - self.0.len()];
            format!("SELECT {} FROM {table}", self.parenthesized().unwrap_or("*"))
        });
        if !(self.take("to") && self.take("stdout")) {
            return unsupported(
                "Only COPY … TO STDOUT is supported. In psql, \\copy writes it to a file. `ottla produce TOPIC --file` loads one.",
            );
        }
        Ok(Command::Standard(query, Destination::Copy(CopyFormat::parse(&mut self)?)))
    }

    fn declare(mut self) -> Result<Command> {
        let name = self.next().filter(|name| !name.is_empty()).ok_or_else(syntax_error)?;
        if self.take("no") != self.take("scroll") || !self.take("cursor") {
            return unsupported("The only options of a cursor are NO SCROLL and WITH HOLD.");
        }
        let is_held = self.take("with");
        if (is_held || self.take("without")) != self.take("hold") || !self.take("for") {
            return Err(syntax_error());
        }
        Ok(Command::Standard(self.0.to_owned(), Destination::Cursor { name, is_held }))
    }

    fn fetch(mut self, is_move: bool) -> Result<Command> {
        self.take_any(&["forward", "next"]);
        if self.take_any(&["backward", "prior", "first", "last", "absolute", "relative", "-", "0"]) {
            return unsupported("A cursor can only move forward.");
        }

        let count = self.peek().and_then(|word| word.parse().ok()).inspect(|_| drop(self.next()));
        let count = count.unwrap_or_else(|| if self.take("all") { usize::MAX } else { 1 });
        self.take_any(&["from", "in"]);
        let cursor = self.next().ok_or_else(syntax_error)?;

        let mut timeout = None;
        if self.take("with") {
            let mut options = Words(self.parenthesized().ok_or_else(syntax_error)?);
            if !options.take("timeout") {
                return unsupported("The only option of FETCH is timeout.");
            }
            options.take("=");
            timeout = Some(super::settings::duration("timeout", &options.last_name()?)?);
        }

        if self.peek().is_some() {
            return Err(syntax_error());
        }
        Ok(Command::Fetch { cursor, count, is_move, timeout })
    }
}

pub(super) fn parameter_count(sql: &str) -> usize {
    tokens(sql)
        .filter_map(|token| sql[token].strip_prefix('$')?.parse::<u16>().ok())
        .max()
        .unwrap_or(0)
        .into()
}

/// Parses one statement into its command. Queries and definitions stay text, and are parsed when they run.
pub(super) fn parse(text: &str) -> Result<Command> {
    let sql = match &split(text)[..] {
        [] => return Ok(Command::Empty),
        [only] => &text[only.clone()],
        _ => return Err(Failure::new("42601", "A prepared statement cannot contain several statements.")),
    };

    let mut words = Words(sql);
    let query = |sql: &str| Ok(Command::Standard(sql.to_owned(), Destination::Client));
    match &*words.next().unwrap_or_default() {
        "select" if words.take("pg_advisory_unlock_all") => command::parse(sql, Vec::new()),
        _ if is_query(sql) || lists_views(sql) || is_subscription(sql) => query(sql),
        _ if is_definition(sql) || is_table_statement(sql) => Ok(Command::Define(sql.to_owned())),
        _ if let Some(command) = ConnectorCommand::parse(sql) => Ok(Command::Connector(command)),
        "create" if words.take_any(&["source", "sink"]) => unsupported(
            "A topic is a table already, and so is the topic of a materialized view. To connect another system, use CREATE SOURCE CONNECTOR \
             or CREATE SINK CONNECTOR.",
        ),
        "grant" | "revoke" => unsupported("GRANT and REVOKE are not supported: the ACLs of topics apply."),
        "explain" => unsupported("EXPLAIN takes a query, and has no options."),
        "table" => query(&format!("SELECT * FROM {}", words.0)),
        "show" if words.take_any(&["tables", "streams", "sources"]) => match words.next() {
            None => query(SHOW_TABLES),
            Some(_) => unsupported("SHOW TABLES has no clauses. Query information_schema.tables."),
        },
        "copy" => words.copy(),
        "declare" => words.declare(),
        verb @ ("fetch" | "move") => words.fetch(verb == "move"),
        "close" if words.take("all") => Ok(Command::Close(None)),
        "close" => Ok(Command::Close(Some(words.last_name()?))),

        // 25006 is PostgreSQL's SQLSTATE for a write in a read-only transaction.
        "truncate" => Err(Failure::new("25006", TRUNCATE)),
        "alter" | "create" | "drop" | "merge" => Err(Failure::new("25006", OTHER_CHANGE)),
        _ => command::parse_uncataloged(sql, Vec::new()),
    }
}

/// Whether a statement can share a transaction with the definitions before it. Every other statement needs those
/// definitions to be committed first.
pub(super) fn changes_views(sql: &str) -> bool {
    matches!(parse(sql), Ok(Command::Define(_)))
        && !Words(sql).take_any(&["refresh", "flush", "update", "delete"])
}
