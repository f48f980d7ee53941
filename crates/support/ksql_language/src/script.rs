//! What an editor needs to know about SQL text without running it.

use crate::error::{Error, Result};
use crate::syntax::parser::{Parsed, statements};
use crate::syntax::standard;
use crate::syntax::statement::Statement;

/// The language of queries and views. Other statements are always ksqlDB's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// The dialect of ksqlDB.
    #[default]
    Ksql,
    /// Standard SQL, as PostgreSQL writes it.
    Standard,
}

impl std::str::FromStr for Dialect {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match &*name.to_lowercase() {
            "ksql" => Ok(Self::Ksql),
            "standard" => Ok(Self::Standard),
            _ => Err(Error::statement(format!("the dialect is ksql or standard, not '{name}'"))),
        }
    }
}

/// What a statement does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// The statement returns rows.
    Query,
    /// The statement returns rows, and is in standard SQL.
    StandardQuery,
    /// The statement returns a description and changes nothing.
    Describe,
    /// The statement sets a property of the session, or removes the property if there is no value.
    Set(String, Option<String>),
    /// The statement creates or changes something.
    Change,
    /// The statement drops or terminates something.
    Destroy,
    /// The statement creates or changes a view, a schema or a table of standard SQL, and returns its status as a row.
    StandardChange,
    /// The statement drops a view, a schema or a table of standard SQL, or deletes rows. It returns its status as a
    /// row.
    StandardDestroy,
}

/// Splits a script into its statements, each with its semicolon.
///
/// # Errors
/// A syntax error.
pub fn split(script: &str) -> Result<Vec<(String, Effect)>> {
    let classify = |Parsed { statement, text }| {
        let effect = match statement {
            Statement::Select(_) | Statement::Print { .. } => Effect::Query,
            Statement::Show(_)
            | Statement::Describe { .. }
            | Statement::DescribeAll { .. }
            | Statement::DescribeFunction(_)
            | Statement::DescribeConnector(_)
            | Statement::ExplainQuery(_)
            | Statement::Explain(_) => Effect::Describe,
            Statement::Set { name, value } => Effect::Set(name, Some(value)),
            Statement::Unset(name) => Effect::Set(name, None),
            Statement::Drop { .. }
            | Statement::DropType { .. }
            | Statement::DropConnector { .. }
            | Statement::Terminate(_) => Effect::Destroy,
            _ => Effect::Change,
        };
        (format!("{};", &script[text]), effect)
    };
    Ok(statements(script)?.into_iter().map(classify).collect())
}

/// Like [`split`], but also chooses the dialect of each statement. Statements about views are always in standard SQL,
/// and queries are in `dialect`. If `dialect` is `None`, a query is an [`Effect::Query`] even if ksqlDB's dialect
/// cannot parse it: only the server knows the views, so the server chooses.
///
/// # Errors
/// A syntax error in a statement that cannot be in standard SQL.
pub fn split_in(dialect: Option<Dialect>, script: &str) -> Result<Vec<(String, Effect)>> {
    // The dialects differ in their quotes and comments, so a script that is all ksqlDB's is split by its rules.
    if dialect != Some(Dialect::Standard)
        && let Ok(all) = split(script)
    {
        // ksqlDB's parser accepts a CREATE TABLE with columns but without WITH or AS. Only standard SQL can run that.
        let is_standard = |text: &str| dialect.is_none() && standard::creates_own_table(text);
        let effect = |(text, effect): (String, Effect)| {
            let effect = if is_standard(&text) { Effect::StandardChange } else { effect };
            (text, effect)
        };
        return Ok(all.into_iter().map(effect).collect());
    }

    let mut all = Vec::new();
    for piece in standard::split(script) {
        let text = format!("{};", &script[piece.clone()]);
        let is_query = standard::is_query(&text);
        let is_standard_query = is_query && dialect == Some(Dialect::Standard);
        if standard::lists_views(&text) || standard::is_subscription(&text) || is_standard_query {
            all.push((text, Effect::StandardQuery));
        } else if standard::is_definition(&text)
            || dialect != Some(Dialect::Ksql) && is_about_standard_table(&text)
        {
            let starts_with =
                |verb: &str| text.get(..verb.len()).is_some_and(|own| own.eq_ignore_ascii_case(verb));
            let destroys = starts_with("drop") || starts_with("delete");
            all.push((text, if destroys { Effect::StandardDestroy } else { Effect::StandardChange }));
        } else {
            match split(&text) {
                Ok(statements) => all.extend(statements),

                // A query that ksqlDB's dialect cannot parse may be standard SQL, unless it has syntax such as EMIT
                // that only ksqlDB has. Then the user should see this error.
                Err(_) if is_query && dialect.is_none() && !has_ksql_clause(&text) => {
                    all.push((text, Effect::Query));
                }
                Err(error) => {
                    // The error's position is made relative to the whole script.
                    let offset = error.offset.map(|at| (at + piece.start).min(piece.end));
                    return Err(Error { offset, ..error });
                }
            }
        }
    }
    Ok(all)
}

/// Whether only standard SQL can run a statement about a table. The server chooses for an INSERT or a DROP that both dialects have.
fn is_about_standard_table(sql: &str) -> bool {
    let creates = sql.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case("create"));
    if creates {
        return standard::creates_own_table(sql);
    }
    standard::is_table_statement(sql) && split(sql).is_err() && !has_ksql_clause(sql)
}

/// Whether a query has syntax that only ksqlDB's dialect has, so that the user should see the error of that dialect.
fn has_ksql_clause(sql: &str) -> bool {
    let words = Vec::from_iter(standard::tokens(sql).map(|token| sql[token].to_lowercase()));
    let is_clause = |pair: &[String]| {
        matches!((&*pair[0], &*pair[1]), ("emit", _) | ("window", "tumbling" | "hopping" | "session"))
    };
    words.iter().any(|word| word.starts_with('`')) || words.windows(2).any(is_clause)
}

/// The names of all functions.
pub fn function_names() -> Vec<&'static str> {
    crate::functions::names().chain(crate::aggregates::names()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_statement_finds_its_engine() {
        use Effect::{Change, Describe, Query, StandardChange, StandardDestroy, StandardQuery};
        let check = |dialect, script: &str, expect: Option<&[Effect]>| {
            let effects = split_in(dialect, script)
                .ok()
                .map(|all| Vec::from_iter(all.into_iter().map(|statement| statement.1)));
            assert_eq!(effects.as_deref(), expect, "{script}");
        };
        let mixed = "CREATE STREAM s (a INT) WITH (KAFKA_TOPIC='s'); CREATE MATERIALIZED VIEW v AS SELECT a::text FROM s; \
                     SHOW VIEWS; SHOW STREAMS; SELECT a FROM s; DROP VIEW w";
        let effects = [Change, StandardChange, StandardQuery, Describe, Query, StandardDestroy];
        check(None, mixed, Some(&effects));
        check(Some(Dialect::Ksql), mixed, Some(&effects));
        check(Some(Dialect::Standard), "SELECT a FROM s", Some(&[StandardQuery]));
        check(None, "SELECT 1 UNION SELECT a FROM s", Some(&[Query]));
        check(Some(Dialect::Ksql), "SELECT 1 UNION SELECT a FROM s", None);
        check(None, "SELECT 1 UNION SELECT a FROM s EMIT CHANGES", None);
        check(None, "SHOW STREAM LIST", None);
        check(None, "CREATE TABLE t (a INT); INSERT INTO t VALUES (1);", Some(&[StandardChange, Change]));
        check(None, "CREATE TABLE t (a INT PRIMARY KEY) WITH (KAFKA_TOPIC='t');", Some(&[Change]));
        check(
            None,
            "CREATE TABLE t (a timestamp with time zone); INSERT INTO t VALUES (now()), (NULL); DELETE FROM t; SUBSCRIBE t",
            Some(&[StandardChange, StandardChange, StandardDestroy, StandardQuery]),
        );
        // In standard SQL, this comment would have no end.
        check(None, "/* /* */ SELECT a FROM s; SHOW STREAMS", Some(&[Query, Describe]));
    }
}
