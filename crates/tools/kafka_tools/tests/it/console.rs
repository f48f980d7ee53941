//! Runs a tool on streams in memory.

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

/// Runs a command line whose words hold no blanks.
pub(crate) fn run(line: &str) -> Ran {
    let words: Vec<&str> = line.split_whitespace().collect();
    run_with(words[0], &words[1..], "")
}
