//! What an editor needs to know about SQL text without running it.

use crate::error::{Error, Result};
use crate::syntax::parser::{Parsed, statements};
use crate::syntax::standard;
use crate::syntax::statement::Statement;

/// The language of queries and views. Other statements are always ksqlDB's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// ksqlDB's.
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
    /// It returns rows.
    Query,
    /// It returns rows, and is in standard SQL.
    StandardQuery,
    /// It returns a description and changes nothing.
    Describe,
    /// It sets a property of the session, or removes it if there is no value.
    Set(String, Option<String>),
    /// It creates or changes something.
    Change,
    /// It drops or terminates something.
    Destroy,
    /// It creates or changes a view or a schema, and returns its status as a row.
    StandardChange,
    /// It drops a view or a schema, and returns its status as a row.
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

/// Like [`split`], for a script whose queries are in standard SQL. The last statement needs no semicolon.
///
/// # Errors
/// A syntax error in a statement other than a query.
pub fn split_standard(script: &str) -> Result<Vec<(String, Effect)>> {
    let mut all = Vec::new();
    for piece in standard::split(script) {
        let text = format!("{};", &script[piece.clone()]);
        if standard::is_query(&text) || standard::lists_views(&text) {
            all.push((text, Effect::StandardQuery));
        } else if standard::is_definition(&text) {
            let drops = text.get(..4).is_some_and(|verb| verb.eq_ignore_ascii_case("drop"));
            all.push((text, if drops { Effect::StandardDestroy } else { Effect::StandardChange }));
        } else {
            all.extend(
                split(&text)
                    .map_err(|error| Error { offset: error.offset.map(|at| at + piece.start), ..error })?,
            );
        }
    }
    Ok(all)
}

/// The names of all functions.
pub fn function_names() -> Vec<&'static str> {
    crate::functions::names().chain(crate::aggregates::names()).collect()
}
