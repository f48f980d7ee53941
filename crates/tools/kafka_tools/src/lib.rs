//! Kafka's command-line tools: their flags, their output, their exit codes.
//!
//! [`run`] takes a tool's name and arguments. `ottla kafka-topics …` is the same call as `kafka-topics.sh …` through a
//! symlink that [`install_aliases`] made.
//!
//! Read `tools` first, which lists the tools. Each tool has one module below it, which begins with the table of its
//! flags; `tools/broker_api_versions.rs` is a short example. The flag parser and the streams are in the crate
//! `terminal`.
//!
//! Ottla's own commands are in `commands` and `demos`. [`cluster`], [`connect`] and [`demo`] forward to them.
//!
//! Invariants: standard output carries only data, and everything else goes to standard error. The exit code
//! is 0 for success and 1 for any failure. Output that scripts parse has the same wording and columns as in
//! Apache Kafka. Where these rules conflict, Kafka's behaviour wins: its group tools print errors on standard
//! output.

mod aliases;
pub mod cluster;
#[cfg(feature = "services")]
pub mod demo;
mod statistics;
mod tools;

pub use aliases::install_aliases;
#[cfg(feature = "services")]
pub use commands::connect;
pub use console::Console;

use base::text::nearest;
#[cfg(feature = "services")]
use connect::WORKERS;
use hints::hinted;
use terminal::tool::run_tool;
use terminal::{bootstrap_check, configuration, console, failure, flags, hints, progress, time};

#[cfg(not(feature = "services"))]
const WORKERS: &[(&str, &str)] = &[];

/// Runs the tool with this name (`kafka-topics`, with or without `.sh`), or one of ours: `install-aliases DIR`,
/// `status` and `tools`.
/// Returns the exit code.
pub fn run(name: &str, arguments: &[String]) -> u8 {
    run_on(name, arguments, &mut Console::standard())
}

/// Like [`run`], with the given streams instead of the process's.
pub fn run_on(name: &str, arguments: &[String], console: &mut Console) -> u8 {
    let code = match name {
        "install-aliases" => aliases::run(arguments, console),
        "tools" => {
            for tool in tools::all() {
                console.line(format_args!("{:<36}{}", tool.name, tool.about));
            }
            for (name, about) in WORKERS {
                console.line(format_args!("{name:<36}{about}"));
            }
            0
        }
        "security" => commands::security::run(arguments, console),
        "status" => commands::status::run(arguments, console),
        name => match tools::find(name.strip_suffix(".sh").unwrap_or(name)) {
            Some(tool) if !tools::is_built(tool) => {
                console.error(format_args!("{}", commands::needs_services(tool.name)));
                1
            }
            Some(tool) => run_tool(tool, arguments, console),
            None => {
                let near = nearest(name, tools::all().map(|tool| tool.name));
                let hint = near.map(|near| format!("did you mean {near}?"));
                console.error(format_args!("{}", hinted(format!("There is no tool {name}."), hint)));
                console.error(format_args!("There are:"));
                for tool in tools::all() {
                    console.error(format_args!("  {}", tool.name));
                }
                1
            }
        },
    };
    console.flush();
    code
}
