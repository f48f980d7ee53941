//! Values, their types and their order.

pub mod sort_key;
pub mod user_function;

pub(crate) use formats::data::{CastError, cast, decimal, time, types, value, zone};
