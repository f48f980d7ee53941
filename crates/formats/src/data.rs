//! Positional values and their types, which the codecs read and write.

pub mod calendar;
pub mod cast;
pub mod decimal;
pub mod loss;
pub mod time;
pub mod types;
pub mod value;
pub mod zone;
