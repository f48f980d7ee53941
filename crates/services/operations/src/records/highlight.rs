//! Shows where a record matches a search, however long the record is.

use std::ops::Range;

use client::ConsumerRecord;
use ksql_language::Predicate;
use serde::Serialize;

use super::decode::header_value;
use super::text_search::TextSearch;
use super::{Decoder, Query};

/// A match that ends within this many bytes is shown with all that precedes it.
const VISIBLE_BYTES: usize = 56;
const BEFORE_BYTES: usize = 24;
/// The most bytes that are shown of the match, and of the text after it.
const PART_BYTES: usize = 300;

/// A match with the text around it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Excerpt {
    /// `key`, `value` or `header`.
    pub part: &'static str,
    /// The text before the match, beginning with an ellipsis if it was cut.
    pub before: String,
    /// The text that was searched for, or a field of the condition.
    pub matched: String,
    /// What follows the match.
    pub after: String,
}

impl Excerpt {
    fn new(part: &'static str, text: &str, found: Range<usize>) -> Self {
        let before = if found.end <= VISIBLE_BYTES || found.start <= BEFORE_BYTES {
            text[..found.start].to_owned()
        } else {
            format!("…{}", &text[text.floor_char_boundary(found.start - BEFORE_BYTES)..found.start])
        };
        let end = text.floor_char_boundary(found.end.min(found.start + PART_BYTES));
        let after = text[end..text.floor_char_boundary(end + PART_BYTES)].to_owned();
        Self { part, before, matched: text[found.start..end].to_owned(), after }
    }
}

/// Finds the text or the fields of a query in the records that it has selected.
pub struct Highlighter {
    text: Option<TextSearch>,
    condition: Option<Predicate>,
}

impl Highlighter {
    /// Creates a highlighter. An invalid query highlights nothing, and its scan reports the error.
    pub fn new(query: &Query) -> Self {
        let text = query.text.as_deref().filter(|text| !text.is_empty());
        Self {
            text: text.and_then(|text| TextSearch::new(text).ok()),
            condition: query.filter.as_deref().and_then(|filter| Predicate::parse(filter).ok()),
        }
    }

    /// Returns the first match in the value, or else in the key or a header.
    pub fn excerpt(&self, record: &ConsumerRecord, decoder: &mut Decoder) -> Option<Excerpt> {
        if let Some(condition) = &self.condition {
            let value = decoder.decode(record, false)?.text;
            let field = condition.first_field_in(&value)?;
            let start = field.as_ptr().addr() - value.as_ptr().addr();
            return Some(Excerpt::new("value", &value, start..start + field.len()));
        }

        let search = self.text.as_ref()?;
        let find =
            |part: &'static str, text: &str| search.find(text).map(|found| Excerpt::new(part, text, found));
        for (part, is_key) in [("value", false), ("key", true)] {
            if let Some(excerpt) =
                decoder.decode(record, is_key).and_then(|decoded| find(part, &decoded.text))
            {
                return Some(excerpt);
            }
        }

        record.headers.iter().find_map(|header| {
            let value = header_value(&header).map(|(_, text)| text).unwrap_or_default();
            find("header", &format!("{}: {value}", String::from_utf8_lossy(&header.key)))
        })
    }
}
