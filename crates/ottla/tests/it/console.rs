//! Runs a command-line tool with in-memory standard streams.

use std::io::Cursor;

use kafka_tools::Console;
pub(crate) use testkit::Ran;

/// Runs `tool` with arguments and standard input.
pub(crate) fn run_with(tool: &str, arguments: &[&str], input: &str) -> Ran {
    let arguments: Vec<String> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    Ran::capture(|output, errors| {
        kafka_tools::run_on(
            tool,
            &arguments,
            &mut Console::new(Cursor::new(input.to_owned()), output, errors),
        )
    })
}
