//! Explains a field of a condition that no record has.

use std::fmt::Write;

use serde_json::Value as Json;

use super::{Candidate, Column, Predicate, Step};
use crate::error::did_you_mean;

const EXAMPLES_MAX: usize = 8;
const EXAMPLE_BYTES_MAX: usize = 16 << 10;
/// The names that other tools give to the parts of a record, each with the pseudocolumn that is meant.
const RECORD_PARTS: [(&str, &str); 5] = [
    ("KEY", "ROWKEY"),
    ("VALUE", "ROWVALUE"),
    ("TIMESTAMP", "ROWTIME"),
    ("PARTITION", "ROWPARTITION"),
    ("OFFSET", "ROWOFFSET"),
];

impl Predicate {
    /// A field of the condition that no tested record has had.
    pub fn unseen_field(&self) -> Option<String> {
        let name = spell(self.unseen_path()?);
        // The parser has turned names into upper case, so the user's spelling is taken from the text.
        let start = self.text.to_ascii_uppercase().find(&name.to_ascii_uppercase());
        Some(start.map_or(name.clone(), |start| self.text[start..start + name.len()].to_owned()))
    }

    /// Suggests what was meant in place of [`Self::unseen_field`]. Returns a sentence with a leading space, or an
    /// empty string.
    #[doc(hidden)]
    pub fn unseen_field_advice(&self) -> String {
        let Some(path) = self.unseen_path() else { return String::new() };
        let wanted = spell(path).to_uppercase();
        if let Some((_, column)) = RECORD_PARTS.iter().find(|(name, _)| *name == wanted) {
            return format!(" Did you mean {column}?");
        }

        // Look in the example records for the same name at another path.
        let mut known = Vec::new();
        for example in self.examples.iter().filter_map(|text| serde_json::from_str(text).ok()) {
            collect_paths(&example, &mut Vec::new(), &mut known);
        }
        let same_names = known.iter().find(|other| names(other) == names(path));
        let same_last_name = || known.iter().find(|other| names(other).last() == names(path).last());
        if let Some(nearest) = same_names.or_else(same_last_name) {
            return format!(" Did you mean {}?", spell(nearest));
        }

        // Otherwise the name may be misspelled, or be text that lacks its quotes.
        let spellings: Vec<_> = known.iter().map(|other| spell(other)).collect();
        let similar = did_you_mean(&wanted, spellings.iter().map(String::as_str));
        let follows_operator = |(start, _)| {
            let before: &str = &self.text[..start];
            before.trim_end().trim_end_matches('"').ends_with(['=', '<', '>', ',', '('])
        };
        let upper_case = self.text.to_ascii_uppercase();
        if similar.is_empty()
            && upper_case.match_indices(&spell(path).to_ascii_uppercase()).any(follows_operator)
        {
            return " Text needs single quotes.".to_owned();
        }
        similar
    }

    pub(super) fn keep_example(&mut self, record: &dyn Candidate) {
        if self.examples.len() < EXAMPLES_MAX {
            let value = record.value().filter(|text| text.len() <= EXAMPLE_BYTES_MAX);
            self.examples.extend(value.map(str::to_owned));
        }
    }

    fn unseen_path(&self) -> Option<&[Step]> {
        self.columns.iter().zip(&self.seen).find_map(|(column, is_seen)| match column {
            Column::Key(path) | Column::Value(path) if !is_seen && !path.is_empty() => Some(&path[..]),
            _ => None,
        })
    }
}

/// The names of a path in upper case, without its indexes.
fn names(path: &[Step]) -> Vec<String> {
    let name = |step: &Step| if let Step::Field(name) = step { Some(name.to_uppercase()) } else { None };
    path.iter().filter_map(name).collect()
}

/// Writes a path in the syntax of a condition.
fn spell(path: &[Step]) -> String {
    let mut text = String::new();
    for step in path {
        let dot = if text.is_empty() { "" } else { "." };
        let _ = match step {
            Step::Field(name) if is_plain(name) => write!(text, "{dot}{name}"),
            Step::Field(name) => write!(text, "{dot}`{}`", name.replace('`', "``")),
            Step::Index(index) => write!(text, "[{index}]"),
        };
    }
    text
}

fn is_plain(name: &str) -> bool {
    let is_word = name.chars().all(|letter| letter.is_alphanumeric() || "_@".contains(letter));
    is_word && name.starts_with(|first: char| !first.is_numeric())
}

/// Adds the path of each field below `path` to `found`. Only the first item of an array is examined. The JSON parser
/// has limited the depth of the recursion.
fn collect_paths(value: &Json, path: &mut Vec<Step>, found: &mut Vec<Vec<Step>>) {
    if let Some(first) = value.as_array().and_then(|items| items.first()) {
        path.push(Step::Index(1));
        collect_paths(first, path, found);
        path.pop();
    }
    for (name, inner) in value.as_object().into_iter().flatten() {
        path.push(Step::Field(name.clone()));
        found.push(path.clone());
        collect_paths(inner, path, found);
        path.pop();
    }
}
