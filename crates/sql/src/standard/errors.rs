//! Converts errors to and from those of the crate `standard_sql`.

use crate::error::{Error, ErrorKind};
use crate::settings::limits;

const SYSTEM_ERROR: &str = "58000";

pub(crate) fn to_analytics(error: Error) -> standard_sql::Error {
    standard_sql::Error::new(
        if error.kind == ErrorKind::Server { SYSTEM_ERROR } else { "22000" },
        error.message,
    )
}

pub(crate) fn from_analytics(error: standard_sql::Error) -> Error {
    match error.code {
        SYSTEM_ERROR => Error::server(error.message),
        standard_sql::Error::INSUFFICIENT_RESOURCES => Error::statement(format!(
            "The query exceeds {}, {} or {}: {error}",
            limits::MEMORY.0,
            limits::SPILL.0,
            limits::ROW_MEMORY.0
        )),
        _ => Error::statement(error.message),
    }
}
