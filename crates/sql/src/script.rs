//! What an editor needs to know about SQL text without running it.

use crate::error::Result;
use crate::syntax::parser::{Parsed, statements};
use crate::syntax::statement::Statement;

/// What a statement does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// It returns rows.
    Query,
    /// It returns a description and changes nothing.
    Describe,
    /// It sets a property of the session, or removes it if there is no value.
    Set(String, Option<String>),
    /// It creates or changes something.
    Change,
    /// It drops or terminates something.
    Destroy,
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

/// The names of all functions.
pub fn function_names() -> Vec<&'static str> {
    crate::functions::names().chain(crate::aggregates::names()).collect()
}
