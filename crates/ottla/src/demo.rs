//! `ottla demo …`: self-verifying examples. The driver (see `kafka_tools::demo`) runs this binary as child processes
//! for its node and its group members.

use std::process::ExitCode;

/// Runs what the first argument names.
pub fn run(arguments: &[String]) -> ExitCode {
    match arguments {
        [word, file] if word == kafka_tools::demo::WORKER => {
            crate::node::Parent::watch();
            crate::connect::run("connect-distributed", std::slice::from_ref(file))
        }
        [word, rest @ ..] if word == kafka_tools::demo::SHOP.0 => crate::sql::shop(rest),
        _ => ExitCode::from(kafka_tools::demo::run_with(arguments, |servers, connect_url| {
            crate::services::web::beside_demo(servers, connect_url).map_err(|error| error.to_string())
        })),
    }
}
