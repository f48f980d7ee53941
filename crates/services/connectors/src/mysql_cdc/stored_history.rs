//! Stores large table definitions once, under a source partition of their own, so that offsets can refer to them.
//!
//! The two source partitions are not written atomically. Offsets therefore include new definitions until the copy is
//! stored, and the copy is replaced only once the stored offset includes the new definitions. Should a reference still
//! dangle, the definitions count as unknown.

use std::sync::Arc;

use connect::{OffsetMap, SourceTaskContext};

use super::position::{Position, TABLES};
use super::schema_history::History;

/// Shorter definitions always stay in the offset.
const INLINE_MAX: usize = 2048;
/// The first character of a reference, which is not a Base64 digit and so cannot begin encoded definitions.
const REFERENCE: char = '#';

pub(super) struct StoredHistory {
    context: SourceTaskContext,
    main: Arc<OffsetMap>,
    partition: Arc<OffsetMap>,
    /// The definitions that were last sent to the partition, and their reference once they are stored.
    sent: Option<(Arc<str>, Option<String>)>,
}

fn reference(encoded: &str) -> String {
    let mut crc = flate2::Crc::new();
    crc.update(encoded.as_bytes());
    format!("{REFERENCE}{}-{:08x}", encoded.len(), crc.sum())
}

impl StoredHistory {
    pub(super) fn new(context: SourceTaskContext, main: Arc<OffsetMap>) -> Self {
        let mut partition = (*main).clone();
        partition.insert(TABLES.to_owned(), true.into());
        Self { context, main, partition: partition.into(), sent: None }
    }

    fn stored(&self, partition: &OffsetMap) -> Option<String> {
        self.context.offset(partition)?.get(TABLES)?.as_str().map(str::to_owned)
    }

    /// Decodes the definitions in an offset, or those that it refers to.
    pub(super) fn load(&self, text: &str) -> Option<History> {
        if text.starts_with(REFERENCE) {
            History::decode(&self.stored(&self.partition).filter(|copy| reference(copy) == text)?)
        } else {
            History::decode(text)
        }
    }

    /// Returns the offset with which the current poll ends.
    pub(super) fn offset(&mut self, position: &Position) -> OffsetMap {
        let encoded = position.history.as_ref().and_then(History::encode);
        let reference =
            encoded.filter(|encoded| encoded.len() > INLINE_MAX).and_then(|encoded| self.share(encoded));
        position.to_offset(reference.as_deref().or(encoded.map(|encoded| &**encoded)))
    }

    /// Takes the next step towards a stored copy of the definitions, and returns the copy's reference once it is
    /// stored.
    fn share(&mut self, encoded: &Arc<str>) -> Option<String> {
        let is_sent = match &self.sent {
            Some((sent, Some(reference))) if sent == encoded => return Some(reference.clone()),
            Some((sent, _)) => Some(sent == encoded),
            None => None,
        };

        if is_sent != Some(false) && self.stored(&self.partition).as_deref() == Some(encoded) {
            return self.sent.insert((encoded.clone(), Some(reference(encoded)))).1.clone();
        }

        if is_sent != Some(true) && self.stored(&self.main).is_some_and(|tables| tables.ends_with(&**encoded))
        {
            self.context.advance(
                self.partition.clone(),
                OffsetMap::from_iter([(TABLES.to_owned(), (**encoded).into())]),
            );
            self.sent = Some((encoded.clone(), None));
        }
        None
    }
}
