//! What brokers and services report about themselves, as types that both the sender and the tools use.
//!
//! All these types travel as JSON, so fields can be added, but not renamed. The three modules are independent, and can
//! be read in any order:
//!
//! - [`findings`]: problems and warnings, as `ottla status` lists them.
//! - [`mirrors`]: the stored state, commands and reports of cluster mirrors.
//! - [`validation`]: the records that a broker's schema validation has refused.

pub mod findings;
pub mod mirrors;
pub mod validation;
