//! `ottla demo …`: use cases that check themselves. Their driver, in `cli::demo`, starts this binary again for a node of its own
//! and for the members of its group.

use std::io::Read;
use std::process::ExitCode;

use crate::arguments::ServerArguments;
use crate::node;

/// Runs what the first argument names.
pub fn run(arguments: &[String]) -> ExitCode {
    match arguments {
        [word, file] if word == cli::demo::NODE => {
            std::thread::spawn(end_with_driver);
            node::run(&ServerArguments { file: Some(file.clone()), ..ServerArguments::default() })
        }
        [word, file] if word == cli::demo::WORKER => {
            std::thread::spawn(end_with_driver);
            crate::connect::run("connect-distributed", std::slice::from_ref(file))
        }
        [word, rest @ ..] if word == cli::demo::SHOP.0 => crate::sql::shop(rest),
        _ => ExitCode::from(cli::demo::run_with(arguments, crate::services::web::beside_demo)),
    }
}

/// The driver may be killed, too; standard input ends with it.
fn end_with_driver() {
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    std::process::exit(1);
}
