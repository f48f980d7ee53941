//! Positional values and their types, which the codecs read and write.

pub mod calendar;
pub mod cast;
pub mod decimal;
pub mod loss;
pub mod time;
pub mod types;
pub mod value;
pub mod zone;

crate::message_error! {
    /// A value that cannot be converted to another type, or a text that is no value of its type.
    pub struct CastError from TimeError;
}

crate::message_error! {
    /// A date, time, time zone or pattern that cannot be parsed, or a time that cannot be formatted.
    pub struct TimeError;
}
