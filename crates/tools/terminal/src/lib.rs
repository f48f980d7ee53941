//! What the command-line tools and the demos share: standard streams, Kafka's flag syntax, failures and progress bars.

pub mod console;
pub mod failure;
pub mod flags;
pub mod hints;
mod lines;
pub mod progress;
pub mod runtime;
pub mod time;
