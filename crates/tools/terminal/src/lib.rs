//! What the command-line tools and the demos share: standard streams, Kafka's flag syntax, failures and progress bars.
//!
//! Read `tool` first, which runs a command: it parses the arguments with `flags`, writes to a `console`, and turns a
//! `failure` into an exit code. `configuration` and `bootstrap_check` make a client from the flags.
//!
//! The hidden modules are shared by `kafka_tools` and `commands`, and are not public API.

#[doc(hidden)]
pub mod bootstrap_check;
#[doc(hidden)]
pub mod configuration;
pub mod console;
pub mod failure;
pub mod flags;
pub mod hints;
mod lines;
pub mod progress;
pub mod runtime;
pub mod time;
#[doc(hidden)]
pub mod tool;
