//! Values, their types, the columns of a source, and their encoding in state stores.

pub(crate) mod codec;
pub(crate) mod schema;
pub(crate) mod slab;
pub(crate) mod value;

pub(crate) use formats::data::{cast, decimal, time, types, zone};
pub(crate) use ksql_language::data::{sort_key, user_function};
