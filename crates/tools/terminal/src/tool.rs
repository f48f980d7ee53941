//! Runs a command that has Kafka's flag syntax: parsing, `--help`, `--version` and the exit code.

use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::flags::{Arguments, Flags};

/// The version that `--version` prints: scripts look for Kafka's.
pub const VERSION: &str = concat!("4.4.0 (Ottla ", env!("CARGO_PKG_VERSION"), ")");

/// A tool.
pub struct Tool {
    /// Its name without `.sh`.
    pub name: &'static str,
    /// What it is for, in a line.
    pub about: &'static str,
    /// The flags that it accepts.
    pub flags: Flags,
    /// Runs it with parsed arguments.
    pub run: fn(&Arguments, &mut Console) -> Result<()>,
}

/// Returns the deprecation notice for a flag, as this Kafka tool words it on standard output.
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

/// Parses the arguments and runs the tool. Returns the exit code.
pub fn run_tool(tool: &Tool, arguments: &[String], console: &mut Console) -> u8 {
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
