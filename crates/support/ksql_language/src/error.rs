//! The errors of statements, with their positions, and the errors of evaluating an expression for a row.

use std::fmt;

use formats::codec::CodecError;
use formats::data::{CastError, TimeError};

use crate::budget::Exceeded;

/// The category of an error. It determines the REST API's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A syntax error.
    Syntax,
    /// The statement is invalid, or conflicts with the catalog.
    Statement,
    /// The statement is valid, but the server cannot execute it now.
    Server,
}

/// The error of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The error message.
    pub message: String,
    /// The byte offset in the statement's text, if the error has a position.
    pub offset: Option<usize>,
}

/// The crate's result type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    #[doc(hidden)]
    pub fn syntax(offset: usize, message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Syntax, message: message.into(), offset: Some(offset) }
    }

    #[doc(hidden)]
    pub fn statement(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Statement, message: message.into(), offset: None }
    }

    #[doc(hidden)]
    pub fn server(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Server, message: message.into(), offset: None }
    }

    /// Sets the position, unless the error already has one.
    #[doc(hidden)]
    pub fn at(mut self, offset: usize) -> Self {
        self.offset = self.offset.or(Some(offset));
        self
    }

    /// Returns the message with the offending line and a caret under the position.
    ///
    /// ```text
    /// line 1:8: column NAEM is unknown; did you mean NAME?
    ///   SELECT NAEM FROM USERS EMIT CHANGES;
    ///          ^
    /// ```
    pub fn explain(&self, sql: &str) -> String {
        let Some(offset) = self.offset.filter(|offset| sql.is_char_boundary(*offset)) else {
            return self.message.clone();
        };

        let (line, column) = place(sql, offset);
        let start = sql[..offset].rfind('\n').map_or(0, |at| at + 1);
        let text = sql[start..].lines().next().unwrap_or_default();
        let below: String = sql[start..offset].chars().map(|c| if c == '\t' { '\t' } else { ' ' }).collect();
        format!("line {line}:{column}: {}\n  {text}\n  {below}^", self.message)
    }
}

/// Returns the 1-based line and column of an offset.
pub fn place(sql: &str, offset: usize) -> (usize, usize) {
    let before = &sql[..offset.min(sql.len())];
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

formats::message_error! {
    /// Why an expression or a function has no value for a row. Unlike an [`Error`], this does not fail the statement.
    pub struct EvaluationError from CastError, TimeError, CodecError, Exceeded;
}

/// Returns ` Did you mean NAME?` if one of the names is similar.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    /// Comparing two names takes memory for the product of their lengths.
    const LENGTH_MAX: usize = 300;
    let near = known
        .into_iter()
        .filter(|other| name.len().max(other.len()) <= LENGTH_MAX)
        .map(|other| (strsim::damerau_levenshtein(&name.to_uppercase(), &other.to_uppercase()), other))
        .filter(|(distance, other)| *distance <= 1 + other.chars().count() / 4)
        .min_by_key(|(distance, _)| *distance);
    near.map_or_else(String::new, |(_, near)| format!(" Did you mean {near}?"))
}

/// Truncates a message, and frees the rest of its memory.
pub fn shorten(text: &mut String) {
    /// Longer messages, which quote large values, are truncated.
    const TEXT_MAX: usize = 1000;
    text.truncate(text.floor_char_boundary(TEXT_MAX));
    text.shrink_to(TEXT_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_points_at_its_place() {
        let sql = "SELECT *\nFROM t\tWHER x;";
        let error = Error::syntax(sql.find("WHER").unwrap(), "unexpected WHER");
        assert_eq!(error.explain(sql), "line 2:8: unexpected WHER\n  FROM t\tWHER x;\n        \t^");
        assert_eq!(did_you_mean("NAEM", ["ID", "NAME"]), " Did you mean NAME?");
        assert_eq!(did_you_mean("X", ["NAME"]), "");
    }
}
