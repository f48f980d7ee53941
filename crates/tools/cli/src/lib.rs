//! Kafka's command-line tools: their flags, their output, their exit codes.
//!
//! [`run`] takes a tool's name and arguments; `ottla kafka-topics …` and, through a symlink that [`install_aliases`]
//! made, `kafka-topics.sh …` are the same call. One file per tool, each with the table of its flags.
//!
//! Invariants: standard output carries data alone, everything else goes to standard error; 0 is success, 1 is any failure;
//! what a script reads from Apache Kafka's tool stands here in the same words and columns. Where these are at odds, as in
//! tools for groups, which print errors among the data, the tool does what Kafka's does.

mod aliases;
pub mod cluster;
mod configuration;
pub mod connect;
pub mod demo;
mod reach;
mod security_command;
mod statistics;
mod status;
mod tools;

pub use aliases::install_aliases;
pub use console::Console;

use base::text::nearest;
use failure::Failure;
use hints::hinted;
use terminal::{console, failure, flags, hints, progress, time};
use tools::Tool;

/// The version that `--version` prints: scripts look for Kafka's.
const VERSION: &str = concat!("4.3.0 (Ottla ", env!("CARGO_PKG_VERSION"), ")");

/// Runs the tool with this name (`kafka-topics`, with or without `.sh`), or one of ours: `install-aliases DIR`,
/// `status` and `tools`.
/// Gives the process's exit code.
pub fn run(name: &str, arguments: &[String]) -> u8 {
    run_on(name, arguments, &mut Console::standard())
}

/// The same on other streams than the process's own.
pub fn run_on(name: &str, arguments: &[String], console: &mut Console) -> u8 {
    let code = match name {
        "install-aliases" => aliases::run(arguments, console),
        "tools" => {
            for tool in tools::ALL {
                console.line(format_args!("{:<36}{}", tool.name, tool.about));
            }
            for (name, about) in connect::WORKERS {
                console.line(format_args!("{name:<36}{about}"));
            }
            0
        }
        "security" => security_command::run(arguments, console),
        "status" => run_tool(&status::TOOL, arguments, console),
        name => match tools::find(name.strip_suffix(".sh").unwrap_or(name)) {
            Some(tool) => run_tool(tool, arguments, console),
            None => {
                let near = nearest(name, tools::ALL.iter().map(|tool| tool.name));
                let hint = near.map(|near| format!("is {near} meant?"));
                console.error(format_args!("{}", hinted(format!("There is no tool {name}."), hint)));
                console.error(format_args!("There are:"));
                for tool in tools::ALL {
                    console.error(format_args!("  {}", tool.name));
                }
                1
            }
        },
    };
    console.flush();
    code
}

/// Says that a flag has a new name, in the words that this tool of Kafka's has for it; it says so among its data.
fn replaced(tool: &str, flag: &str, instead: &str) -> String {
    let (what, how) = match tool {
        "kafka-console-consumer" | "kafka-console-share-consumer" => {
            ("Option", "is deprecated and will be removed in a future version")
        }
        "kafka-producer-perf-test" => {
            ("Option", "has been deprecated and will be removed in a future version")
        }
        "kafka-consumer-perf-test" | "kafka-share-consumer-perf-test" => ("Warning:", "is deprecated"),
        _ => ("Warning:", "is deprecated and will be removed in a future version"),
    };
    format!("{what} --{flag} {how}. Use --{instead} instead.")
}

fn run_tool(tool: &Tool, arguments: &[String], console: &mut Console) -> u8 {
    let outcome = tool.flags.parse(tool.name, arguments).and_then(|parsed| {
        if let Some(help) = tool.flags.command_help(tool.name, &parsed, tool.about) {
            console.data(help.as_bytes());
            return Ok(());
        }
        if arguments.is_empty() && tool.flags.needs_arguments || parsed.has("help") {
            return Err(Failure::Usage(tool.about.to_owned()));
        }
        if parsed.has("version") {
            console.line(format_args!("{VERSION}"));
            return Ok(());
        }
        tool.flags.check_required(&parsed)?;
        // Old and new names together are refused.
        for (flag, instead) in parsed.deprecated().filter(|(_, instead)| !parsed.has(instead)) {
            let text = replaced(tool.name, flag, instead);
            // Kafka's tools do not know this one any more: no script expects a line about it.
            if flag == "broker-list"
                || tool.name.contains("-console-") && !tool.name.starts_with("kafka-console-")
            {
                console.error(format_args!("{text}"));
            } else {
                console.line(format_args!("{text}"));
            }
        }
        (tool.run)(&parsed, console)
    });
    match outcome {
        Ok(()) => 0,
        Err(Failure::Usage(text)) => {
            console.flush();
            console.error(format_args!("{text}"));
            console.error(format_args!("{}", tool.flags.help().trim_end()));
            1
        }
        Err(Failure::Said) => 1,
        Err(Failure::Error(text)) => {
            console.flush();
            console.error(format_args!("{text}"));
            1
        }
    }
}
