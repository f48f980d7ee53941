//! How a tool fails.

use crate::console::Console;
use crate::hints::HINT;

/// Why a tool ends with 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The arguments are wrong: the sentence, then the flags.
    Usage(String),
    /// It could not be done: the sentence.
    Error(String),
    /// It could not be done, and everything about it is printed already.
    Said,
}

/// The result of a command.
pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// With words before the sentence.
    pub fn within(self, prefix: &str) -> Self {
        match self {
            Self::Error(text) => Self::Error(format!("{prefix}{text}")),
            other => other,
        }
    }
}

impl Failure {
    /// Says it among the data, as some of Kafka's tools do; a hint is none of theirs.
    pub fn among_data(self, prefix: &str, console: &mut Console) -> Self {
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

/// Ends a command that has a usage of its own: what went wrong is said, and the exit code given.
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

/// Wrong arguments.
pub fn usage<T>(text: impl Into<String>) -> Result<T> {
    Err(Failure::Usage(text.into()))
}

/// It could not be done.
pub fn failed<T>(text: impl Into<String>) -> Result<T> {
    Err(Failure::Error(text.into()))
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Error(error.to_string())
    }
}
