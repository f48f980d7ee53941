//! The warnings of a write.

/// Sentences for the user, without duplicates. Notes quote no new record, so a long stream cannot make the list grow.
#[derive(Default)]
pub(super) struct Notes(Vec<String>);

impl Notes {
    pub(super) fn add(&mut self, text: impl AsRef<str>) {
        if !self.0.iter().any(|note| note == text.as_ref()) {
            self.0.push(text.as_ref().to_owned());
        }
    }

    pub(super) fn all(&self) -> &[String] {
        &self.0
    }
}
