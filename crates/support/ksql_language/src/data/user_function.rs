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
    /// The operations of one call, including those of the functions that it calls.
    pub cost: usize,
    /// Whether it reads the clock or is random.
    pub is_volatile: bool,
    /// Differs if its text does, or that of a function that it calls. It is not stored.
    pub fingerprint: u64,
    /// Its CREATE FUNCTION statement. A Rust function has none.
    pub sql: Option<String>,
}

impl UserFunction {
    /// `(INTEGER, STRING) -> BOOLEAN`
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

/// A statement sees one function of each name.
impl PartialEq for UserFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}
