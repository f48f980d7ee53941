//! Keeps ordinary commands away from internal topics.

use std::fmt;

/// The refusal to change an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    name: String,
    owner: &'static str,
}

/// Checks that an ordinary command may write, configure or delete a topic.
///
/// # Errors
/// If the topic is internal.
pub fn check_not_internal(topic: &str) -> Result<(), InternalTopic> {
    base::internal_topics::owner(topic)
        .map_or(Ok(()), |owner| Err(InternalTopic { name: topic.to_owned(), owner }))
}

impl fmt::Display for InternalTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The topic {} is internal: {} keeps its state there.", self.name, self.owner)
    }
}

impl std::error::Error for InternalTopic {}
