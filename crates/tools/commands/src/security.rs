//! `ottla security`.

pub(crate) mod bundle;
mod explain;
mod init;

use terminal::console::Console;
use terminal::tool::run_tool;

const USAGE: &str = "\
ottla security init                                  create a CA, node certificates, an admin user and client files
ottla security explain USER OPERATION TYPE:NAME      name the ACL that allows or denies an operation
Each takes --help.";

/// Runs `ottla security …` and returns the exit code.
pub fn run(arguments: &[String], console: &mut Console) -> u8 {
    match arguments.first().map(String::as_str) {
        Some("init") => run_tool(&init::TOOL, &arguments[1..], console),
        Some("explain") => run_tool(&explain::TOOL, &arguments[1..], console),
        Some("--help" | "-h" | "help") => {
            console.line(format_args!("{USAGE}"));
            0
        }
        _ => {
            console.error(format_args!("{USAGE}"));
            1
        }
    }
}
