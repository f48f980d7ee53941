//! The subject that a strategy gives a record. The broker and the schema registry share this code, because they must
//! agree on the subject.

use super::schema_validation::SubjectNameStrategy;

const RECORD_NAME_BYTES_MAX: usize = 1000;

impl SubjectNameStrategy {
    /// Returns the subject of a record's key or value. `part` is `key` or `value`, and `record_name` is the name of
    /// the schema's type, if it has one.
    ///
    /// Returns `None` if the strategy needs a name, and that name is missing or cannot be a subject of the default
    /// context. This can happen because JSON Schema's `title` can be any text.
    pub fn subject(self, topic: &str, part: &str, record_name: Option<&str>) -> Option<String> {
        let record_name = record_name.filter(|name| {
            !["", ".", ".."].contains(name) && !name.starts_with(":.") && name.len() <= RECORD_NAME_BYTES_MAX
        });
        match self {
            Self::TopicName => Some(format!("{topic}-{part}")),
            Self::RecordName => record_name.map(str::to_owned),
            Self::TopicRecordName => record_name.map(|name| format!("{topic}-{name}")),
        }
    }
}
