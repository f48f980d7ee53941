//! This crate has no code. Its manifest turns on, in the broker-only build, the third-party features that the full build needs.
//!
//! Cargo compiles a crate again when its features change, and with it every crate that depends on it. Without this one, a full
//! build after the broker's would repeat most of the broker's work.
