//! Basic types shared by all crates: ids, time, error codes and configs.
//!
//! This crate does no I/O, reads no clock and knows no protocol message. A type belongs here once three
//! crates use it.

pub mod config;
pub mod error_code;
pub mod histogram;
pub mod ids;
pub mod internal_topics;
pub mod platform;
pub mod refusal;
pub mod sync;
pub mod text;
pub mod time;
pub mod uuid;
