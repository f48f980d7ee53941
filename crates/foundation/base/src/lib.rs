//! Basic types shared by all crates: ids, time, error codes and configs.
//!
//! This crate knows no protocol message, and apart from [`platform`] it does no I/O and reads no clock. A type belongs
//! here once three crates use it.
//!
//! Read [`ids`], [`error_code`], [`time`] and [`sync`] first, because nearly every other crate uses them. [`config`]
//! is the largest part. The other modules are small and independent of each other.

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
