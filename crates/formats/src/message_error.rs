//! Defines error types whose callers only show the message, and never distinguish causes.

/// Defines an error type that holds a message, and is no larger than that message.
///
/// The `?` operator converts a text into the new type, and the new type into a `String`. It also converts each error type that is
/// listed after `from` into the new type, with an unchanged message. The calling crate must depend on `thiserror`.
#[doc(hidden)]
#[macro_export]
macro_rules! message_error {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident $(from $($cause:ty),+)?;) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq, ::thiserror::Error)]
        #[error("{message}")]
        $visibility struct $name {
            message: String,
        }

        impl $name {
            /// Creates an error with this message.
            $visibility fn new(message: impl Into<String>) -> Self {
                Self { message: message.into() }
            }

            /// Creates an error with the message of another error.
            $visibility fn from_cause(cause: impl ::std::fmt::Display) -> Self {
                Self::new(cause.to_string())
            }
        }

        impl From<String> for $name {
            fn from(message: String) -> Self {
                Self::new(message)
            }
        }

        impl From<&str> for $name {
            fn from(message: &str) -> Self {
                Self::new(message)
            }
        }

        impl From<$name> for String {
            fn from(error: $name) -> Self {
                error.message
            }
        }

        $($(
            impl From<$cause> for $name {
                fn from(cause: $cause) -> Self {
                    Self::new(cause)
                }
            }
        )+)?
    };
}
