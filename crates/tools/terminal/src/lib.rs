//! What the command-line tools and the demos share: standard streams, Kafka's flag syntax, failures and progress bars.
//!
//! The hidden modules are shared by `cli` and `commands`, and are not public API.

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
