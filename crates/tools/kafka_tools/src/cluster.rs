//! Forwards to [`commands::cluster`], whose nodes are formatted by this crate's `kafka-storage`.

pub use commands::cluster::{Companion, admin_file};

/// Runs `ottla cluster …` and returns the exit code.
pub fn run(arguments: &[String]) -> u8 {
    run_with(arguments, &|_, _| Ok(Box::new(())))
}

/// Like [`run`], and starts `companion` once the nodes are ready.
pub fn run_with(arguments: &[String], companion: &Companion) -> u8 {
    commands::cluster::run(arguments, crate::run_on, companion)
}
