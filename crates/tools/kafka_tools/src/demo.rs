//! Forwards to [`demos`], whose nodes are formatted by this crate's `kafka-storage`.

pub use demos::{NODE, SHOP, WORKER};

/// Runs `demo NAME …` and returns the exit code, which is 0 if the results were right.
pub fn run(arguments: &[String]) -> u8 {
    run_with(arguments, |_, _| Err("--keep needs the console of the ottla binary".to_owned()))
}

/// Like [`run`], with a way to start the console for `--keep`.
pub fn run_with(arguments: &[String], start_console: demos::StartConsole) -> u8 {
    let start_cluster: demos::StartCluster = |dir, count, first_port, settings| {
        demos::start_local_cluster(crate::run_on, dir, count, first_port, settings)
    };
    demos::run(arguments, start_cluster, start_console)
}
