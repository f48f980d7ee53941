//! Values, their types, and their encoding in state stores.

pub(crate) mod codec;
pub(crate) mod slab;
pub(crate) mod sort_key;
pub(crate) mod user_function;
pub(crate) mod value;

pub(crate) use formats::data::{cast, decimal, time, types, zone};
