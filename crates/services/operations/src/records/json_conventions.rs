//! What the JSON of a topic has in common although no schema demands it.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value as Json;

use super::notes::Notes;
use super::sample::Sample;

/// Matches a scalar, or a member's name as the first group.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"("(?:[^"\\]|\\.)*" *:)|"(?:[^"\\]|\\.)*"|[0-9A-Za-z.+-]+"#).expect("it is valid")
});

#[derive(Default)]
pub(super) struct JsonConventions {
    /// The text of each JSON key of the sample, by its parsed value.
    keys: HashMap<Json, String>,
    /// For each signature of member names, an example key of each layout. See [`layout`].
    layouts: HashMap<Vec<u8>, BTreeMap<String, String>>,
    are_values_wrapped: bool,
}

/// Parses an object or array, which may follow the id of a JSON schema.
fn parse_key(bytes: &[u8]) -> Option<(Json, &str)> {
    let json = wire::schema_id::Frame::parse(bytes, None).map_or(bytes, |frame| frame.body());
    let text = std::str::from_utf8(json).ok().filter(|text| text.starts_with(['{', '[']))?;
    Some((serde_json::from_str(text).ok()?, text))
}

/// Returns the layout of JSON, which is its text without the scalars, and a signature of the layout that ignores order
/// and spaces.
fn layout(json: &str) -> (String, Vec<u8>) {
    let layout = TOKEN.replace_all(json, "$1").into_owned();
    let mut signature = Vec::from_iter(layout.bytes().filter(|byte| !byte.is_ascii_whitespace()));
    signature.sort_unstable();
    (layout, signature)
}

/// Whether a value is in the envelope of Connect's `JsonConverter`.
fn is_wrapped(bytes: &[u8]) -> bool {
    serde_json::from_slice::<BTreeMap<String, serde::de::IgnoredAny>>(bytes)
        .is_ok_and(|members| members.keys().eq(["payload", "schema"]))
}

impl JsonConventions {
    pub(super) fn of(sample: &Sample) -> Self {
        let values = || sample.with(false).map(|(_, bytes)| bytes);
        let are_values_wrapped = values().next().is_some() && values().all(is_wrapped);
        let mut found = Self { are_values_wrapped, ..Self::default() };
        for (key, text) in sample.with(true).filter_map(|(_, bytes)| parse_key(bytes)) {
            let (layout, signature) = layout(text);
            found.layouts.entry(signature).or_default().insert(layout, text.to_owned());
            found.keys.insert(key, text.to_owned());
        }
        found
    }

    /// Notes the first new key that the topic's producers would write with other spaces, escapes or order of members.
    pub(super) fn check_key(&mut self, bytes: &[u8], notes: &mut Notes) {
        if self.keys.is_empty() {
            return;
        }
        let Some((key, text)) = parse_key(bytes) else { return };

        let (layout, signature) = layout(text);
        let similar = self.layouts.get(&signature).filter(|known| !known.contains_key(&layout));
        let example = self.keys.get(&key).or_else(|| similar?.values().next());
        if let Some(example) = example.filter(|example| *example != text) {
            notes.add(format!(
                "Kafka compares keys as bytes, and the topic spells them like {example:.200}. A key with other spaces or another order is written as a different key."
            ));
            self.keys.clear();
        }
    }

    pub(super) fn check_value(&self, bytes: &[u8], notes: &mut Notes) {
        if self.are_values_wrapped && !is_wrapped(bytes) {
            notes.add("A value lacks the members schema and payload, which those of the topic have.");
        }
    }
}
