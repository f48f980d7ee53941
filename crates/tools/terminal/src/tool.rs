//! Runs a command that has Kafka's flag syntax: parsing, `--help`, `--version` and the exit code.

use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::flags::{Arguments, Flags};

/// The version that `--version` prints: scripts look for Kafka's.
pub const VERSION: &str = concat!("4.4.0 (Ottla ", env!("CARGO_PKG_VERSION"), ")");

/// A tool.
pub struct Tool {
    /// The tool's name without `.sh`.
    pub name: &'static str,
    /// What the tool is for, in one line.
    pub about: &'static str,
    /// The flags that the tool accepts.
    pub flags: Flags,
    /// Runs the tool with parsed arguments.
    pub run: fn(&Arguments, &mut Console) -> Result<()>,
}

/// Returns the deprecation notice for a flag, as this Kafka tool words it on standard output.
fn deprecation_notice(tool: &str, flag: &str, instead: &str) -> String {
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
        // A deprecated flag gets no notice if its replacement is given too, because the tools refuse that pair.
        for (flag, instead) in parsed.deprecated().filter(|(_, instead)| !parsed.has(instead)) {
            let text = deprecation_notice(tool.name, flag, instead);
            // The notice goes to standard error where Kafka's own tools print none, because no script expects the line
            // in the output.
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

        // The tool has printed its error already.
        Err(Failure::Said) => 1,
        Err(Failure::Error(text)) => {
            console.flush();
            console.error(format_args!("{text}"));
            1
        }
    }
}
