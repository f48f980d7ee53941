//! User-defined functions, whether written in SQL or in Rust.

use std::fmt;

use super::types::SqlType;
use super::value::Value;
use crate::error::EvaluationError;

pub type Body = Box<dyn Fn(&[Value]) -> Result<Value, EvaluationError> + Send + Sync>;

pub struct UserFunction {
    pub name: String,
    pub parameters: Vec<SqlType>,
    pub result: SqlType,
    pub body: Body,
    /// The number of operations in one call, including those of the functions that this one calls.
    pub cost: usize,
    /// Whether the function reads the clock or is random.
    pub is_volatile: bool,
    /// A hash that changes with the text of this function, or of any function that it calls. The hash is never stored.
    pub fingerprint: u64,
    /// The CREATE FUNCTION statement, or `None` for a function written in Rust.
    pub sql: Option<String>,
}

impl UserFunction {
    /// Returns the signature as text, such as `(INTEGER, STRING) -> BOOLEAN`.
    pub fn signature(&self) -> String {
        let parameters: Vec<String> = self.parameters.iter().map(SqlType::to_string).collect();
        format!("({}) -> {}", parameters.join(", "), self.result)
    }
}

impl fmt::Display for UserFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, self.signature())
    }
}

impl fmt::Debug for UserFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Compares only names, because a statement sees one function of each name.
impl PartialEq for UserFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
