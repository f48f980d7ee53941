//! Errors, with PostgreSQL's codes.

use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::sql::sqlparser::parser::ParserError;

/// Parts of DataFusion's messages that name its internals, each with a description of what the user has written.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("logical expression OuterReferenceColumn", "this use of an outer column in a subquery"),
    (
        "`retract_batch` is not implemented",
        "this aggregate over a frame that does not start at UNBOUNDED PRECEDING",
    ),
];

const NO_SUCH_SIGNATURE: &str = "No function matches the given name and argument types";

/// Why a statement has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Error {
    /// The SQLSTATE.
    pub code: &'static str,
    /// The message for the user.
    pub message: String,
}

/// The crate's result type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// The query needs more memory or disk space than it may use.
    pub const INSUFFICIENT_RESOURCES: &str = "53000";

    /// Returns an error with this SQLSTATE.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Self {
        Self::new("0A000", format!("{what} is not supported"))
    }

    pub(crate) fn too_complex(limit: usize, what: &str) -> Self {
        Self::new("54001", format!("the statement is too complex: it has more than {limit} {what}"))
    }

    pub(crate) fn out_of_range(what: &str) -> Self {
        Self::new("22003", format!("{what} out of range"))
    }

    /// Returns the error for a table that does not exist.
    pub fn undefined_table(name: &str) -> Self {
        Self::new("42P01", format!("relation \"{name}\" does not exist"))
    }

    fn of_arrow(error: &ArrowError) -> Self {
        match error {
            ArrowError::DivideByZero => Self::new("22012", "division by zero"),
            ArrowError::ArithmeticOverflow(text) => Self::new("22003", format!("value out of range: {text}")),
            ArrowError::CastError(text) | ArrowError::ParseError(text) => Self::new("22P02", text),
            other => Self::new("22000", other.to_string()),
        }
    }
}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        Self::External(Box::new(error))
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::of_arrow(&error)
    }
}

impl From<ParserError> for Error {
    fn from(error: ParserError) -> Self {
        match error {
            ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
                Self::new("42601", format!("syntax error: {text}"))
            }
            ParserError::RecursionLimitExceeded => Self::new("54001", "the statement is nested too deeply"),
        }
    }
}

impl From<DataFusionError> for Error {
    /// Gives an error of DataFusion the nearest SQLSTATE of PostgreSQL, and shortens its message to 1000 bytes.
    fn from(error: DataFusionError) -> Self {
        let root = error.find_root();
        // DataFusion's limit on the size of spill files has no error type of its own.
        if root.message().contains("max_temp_directory_size") {
            return Self::new(Self::INSUFFICIENT_RESOURCES, "its spill files are too large");
        }
        if let Some((_, construct)) = UNSUPPORTED.iter().find(|(sign, _)| root.message().contains(sign)) {
            return Self::unsupported(construct);
        }

        // In order, the codes mean: undefined column, ambiguous column, syntax error, type mismatch, syntax error or access rule
        // violation, feature not supported, insufficient resources, data exception, and internal error.
        let code = match root {
            DataFusionError::External(inner) if let Some(original) = inner.downcast_ref::<Self>() => {
                return original.clone();
            }
            DataFusionError::ArrowError(inner, _) => return Self::of_arrow(inner),
            DataFusionError::SchemaError(inner, _)
                if matches!(**inner, SchemaError::FieldNotFound { .. }) =>
            {
                "42703"
            }
            DataFusionError::SchemaError(..) => "42702",
            DataFusionError::SQL(..) => "42601",
            DataFusionError::Plan(message) if message.contains("in the non-recursive term but") => "42804",
            DataFusionError::Plan(_) => "42000",
            DataFusionError::NotImplemented(_) => "0A000",
            DataFusionError::ResourcesExhausted(_) => Self::INSUFFICIENT_RESOURCES,
            DataFusionError::Execution(_) => "22000",
            _ => "XX000",
        };

        let message = root.message();
        // DataFusion can begin the message for a wrong argument type by calling it an internal error. That beginning
        // is left out.
        let mismatch = message.find(NO_SUCH_SIGNATURE).filter(|_| message.starts_with("Internal error"));
        let message = &message[mismatch.unwrap_or(0)..];
        Self::new(code, &message[..message.floor_char_boundary(1000)])
    }
}
