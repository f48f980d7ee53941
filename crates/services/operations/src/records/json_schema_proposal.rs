//! Proposes a JSON Schema for a topic of plain JSON.
//!
//! Invariant: every object of the sample is valid under the proposal. The proposal allows further fields, and
//! fractions in place of integers.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value as Json, json};

use super::sample::Sample;

/// An object with more names is probably a map, whose names are data.
const PROPERTIES_MAX: usize = 200;

/// Returns `None` unless most values are plain JSON objects.
pub(super) fn of(sample: &Sample) -> Option<Json> {
    let parsed = sample.with(false).filter_map(|(_, bytes)| serde_json::from_slice::<Json>(bytes).ok());
    let objects: Vec<_> = parsed.filter(Json::is_object).collect();
    (2 * objects.len() > sample.with(false).count()).then(|| schema(&Vec::from_iter(&objects)))
}

/// Returns a schema that all these values fit. The recursion is bounded, because the JSON parser limits the depth of
/// values.
fn schema(values: &[&Json]) -> Json {
    let types = Vec::from_iter(values.iter().copied().map(type_name).collect::<BTreeSet<_>>());
    let mut schema = match types[..] {
        // Null says nothing about the type that the field has otherwise.
        [] | ["null"] => return json!({}),
        [only] => json!({"type": only}),
        _ => json!({"type": types}),
    };

    let items: Vec<_> = values.iter().filter_map(|value| value.as_array()).flatten().collect();
    if !items.is_empty() {
        schema["items"] = self::schema(&items);
    }

    let objects: Vec<_> = values.iter().filter_map(|value| value.as_object()).collect();
    let mut fields = BTreeMap::<&str, Vec<&Json>>::new();
    for (name, value) in objects.iter().copied().flatten() {
        fields.entry(name).or_default().push(value);
    }
    if (1..=PROPERTIES_MAX).contains(&fields.len()) {
        let properties = fields.iter().map(|(name, values)| ((*name).to_owned(), self::schema(values)));
        schema["properties"] = properties.collect::<Map<_, _>>().into();
        fields.retain(|_, values| values.len() == objects.len());
        if !fields.is_empty() {
            schema["required"] = fields.into_keys().collect();
        }
    }
    schema
}

fn type_name(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_all_values_have_is_required() {
        let first =
            json!({"id": 1, "note": null, "gone": null, "items": [{"sku": "a"}, {"sku": "b", "n": 2}]});
        let second = json!({"id": 2.5, "note": "x", "items": []});
        let item = json!({"type": "object", "properties": {"n": {"type": "number"}, "sku": {"type": "string"}}, "required": ["sku"]});
        let expected = json!({
            "type": "object",
            "properties": {"gone": {}, "id": {"type": "number"}, "items": {"type": "array", "items": item}, "note": {"type": ["null", "string"]}},
            "required": ["id", "items", "note"],
        });
        assert_eq!(schema(&[&first, &second]), expected);
    }
}
