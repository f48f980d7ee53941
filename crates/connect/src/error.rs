//! Connector errors, classified by how the worker handles them.

use base::error_code::ErrorCode;
use base::text::without_logins;

/// How the worker handles an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The external system is unavailable or busy. The call is retried with exponential backoff.
    Retriable,
    /// One record is bad. `errors.tolerance` decides whether the task skips it.
    Data,
    /// The configuration is invalid, so a retry cannot help.
    Config,
    /// The task fails, with the error in its status.
    Fatal,
}

/// An error whose message appears in the connector's status. The message should name the operation, its target and the
/// cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// The Kafka error code, if a broker returned the error.
    code: Option<ErrorCode>,
    depends_on_external_state: bool,
    remedy: Option<&'static str>,
    needs_reset: bool,
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Creates an error of this kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = without_logins(message.into());
        Self { kind, message, code: None, depends_on_external_state: false, remedy: None, needs_reset: false }
    }

    /// Creates a retriable error.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Retriable, message)
    }

    /// Creates an error about one bad record.
    pub fn data(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Data, message)
    }

    /// Creates a configuration error.
    pub fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    /// Creates an error that fails the task.
    pub fn fatal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Fatal, message)
    }

    /// Returns the error's kind.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the Kafka error code, if a broker returned the error.
    pub(crate) fn code(&self) -> Option<ErrorCode> {
        self.code
    }

    /// Returns whether the call may be retried.
    pub fn is_retriable(&self) -> bool {
        self.kind == ErrorKind::Retriable
    }

    /// Marks an error about a record that the destination may accept later, for example once a row that the record
    /// refers to has arrived. A task that fails with such an error is restarted.
    #[doc(hidden)]
    pub fn depending_on_destination(self) -> Self {
        Self { depends_on_external_state: true, ..self }
    }

    /// Marks an error that a change in the schema registry may end, for example the arrival of a mirrored schema. A
    /// task that fails with such an error is restarted.
    pub(crate) fn depending_on_registry(self) -> Self {
        Self { depends_on_external_state: true, ..self }
    }

    /// Adds a sentence that says how to remove the cause. `ottla status` shows it if the error fails the task.
    pub fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Marks an error that only a reset of the connector's offsets ends. `ottla status` then shows the commands for
    /// the reset.
    #[must_use]
    pub fn needing_reset(self) -> Self {
        Self { needs_reset: true, ..self }
    }

    pub(crate) fn needs_reset(&self) -> bool {
        self.needs_reset
    }

    pub(crate) fn remedy(&self) -> Option<&'static str> {
        self.remedy
    }

    /// Returns whether a restarted task would fail in the same way.
    pub(crate) fn recurs(&self) -> bool {
        matches!(self.kind, ErrorKind::Config | ErrorKind::Data) && !self.depends_on_external_state
    }

    /// Prefixes the message with context: `what: message`.
    pub fn within(self, what: impl std::fmt::Display) -> Self {
        Self { message: without_logins(format!("{what}: {}", self.message)), ..self }
    }

    /// Returns the matching Kafka Connect exception class, which scripts look for in traces and dead letter
    /// headers.
    pub fn class(&self) -> &'static str {
        match self.kind {
            ErrorKind::Retriable => "org.apache.kafka.connect.errors.RetriableException",
            ErrorKind::Data => "org.apache.kafka.connect.errors.DataException",
            ErrorKind::Config => "org.apache.kafka.common.config.ConfigException",
            ErrorKind::Fatal => "org.apache.kafka.connect.errors.ConnectException",
        }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        let retriable = error.retriable() || matches!(error, client::Error::TimedOut(_));
        let kind = if retriable { ErrorKind::Retriable } else { ErrorKind::Fatal };
        Self { code: error.code(), ..Self::new(kind, error.to_string()) }
    }
}
