//! How a tool fails.

use crate::console::Console;
use crate::hints::HINT;

/// Why a tool exits with status 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Invalid arguments. The message is printed with the usage.
    Usage(String),
    /// The command failed, with this message.
    Error(String),
    /// The command failed and has already printed the error.
    Said,
}

/// The result of a command.
pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// Prefixes the message.
    pub fn within(self, prefix: &str) -> Self {
        match self {
            Self::Error(text) => Self::Error(format!("{prefix}{text}")),
            other => other,
        }
    }
}

impl Failure {
    /// Prints the error on standard output, as some of Kafka's tools do. A hint goes to standard error, because
    /// Kafka's output has none.
    pub fn print_to_stdout(self, prefix: &str, console: &mut Console) -> Self {
        let Self::Error(text) = self else { return self };
        let (text, hint) = match text.split_once(HINT) {
            Some((text, hint)) => (text, Some(hint)),
            None => (text.as_str(), None),
        };
        console.line(format_args!("{prefix}{text}"));
        if let Some(hint) = hint {
            console.flush();
            console.error(format_args!("{}{hint}", HINT.trim_start()));
        }
        Self::Said
    }
}

/// Prints the error of a command that has its own usage text, and returns the exit code.
pub fn end(outcome: Result<()>, usage: &str, console: &mut Console) -> u8 {
    console.flush();
    match outcome {
        Ok(()) => return 0,
        Err(Failure::Usage(text)) => console.error(format_args!("{text}\n\n{usage}")),
        Err(Failure::Error(text)) => console.error(format_args!("{text}")),
        Err(Failure::Said) => {}
    }
    1
}

/// Returns a [`Failure::Usage`].
pub fn usage<T>(text: impl Into<String>) -> Result<T> {
    Err(Failure::Usage(text.into()))
}

/// Returns a [`Failure::Error`].
pub fn failed<T>(text: impl Into<String>) -> Result<T> {
    Err(Failure::Error(text.into()))
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Error(error.to_string())
    }
}
