//! Values, their types, and their encoding in state stores.

pub(crate) mod codec;
pub(crate) mod slab;
pub(crate) mod value;

pub(crate) use formats::data::{cast, decimal, time, types, zone};
pub(crate) use ksql_language::data::{sort_key, user_function};
