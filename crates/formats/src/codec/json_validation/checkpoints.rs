//! Makes a validation interruptible. `jsonschema` cannot be told to stop, so each subschema gets a keyword of our own, which
//! accepts every value and announces its work to [`crate::interruption`].

use std::collections::BTreeSet;

use jsonschema::paths::Location;
use jsonschema::{Keyword, ValidationError};
use serde_json::{Map, Value as Json};

use crate::interruption;
use crate::regex::Regex;

pub(super) const KEYWORD: &str = "ottla:checkpoint";
/// The work announced per subschema. The figure is high, because one subschema can compare a value with a long `enum`.
const STEPS_PER_SUBSCHEMA: usize = 1024;

pub(super) struct Checkpoint;

impl Checkpoint {
    pub(super) fn compile<'a>(
        _: &'a Map<String, Json>,
        _: &'a Json,
        _: Location,
    ) -> Result<Box<dyn for<'i> Keyword<'i>>, ValidationError<'a>> {
        Ok(Box::new(Self))
    }
}

impl<'i> Keyword<'i> for Checkpoint {
    fn validate(&self, _: &'i Json) -> Result<(), ValidationError<'i>> {
        Ok(())
    }

    fn is_valid(&self, _: &'i Json) -> bool {
        interruption::spend(STEPS_PER_SUBSCHEMA);
        true
    }
}

/// Adds the keyword to a schema and to all within it, and collects the patterns of their `patternProperties`.
pub(super) fn insert(schema: &mut Json, name_patterns: &mut BTreeSet<String>) {
    let keywords = match schema {
        Json::Array(schemas) => return schemas.iter_mut().for_each(|inner| insert(inner, name_patterns)),
        Json::Object(keywords) => keywords,
        _ => return,
    };
    for (name, value) in keywords.iter_mut() {
        match (name.as_str(), value) {
            ("const" | "dependentRequired" | "enum" | "$vocabulary", _) => {}
            (
                "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties"
                | "properties",
                Json::Object(schemas),
            ) => {
                name_patterns.extend(schemas.keys().filter(|_| name == "patternProperties").cloned());
                schemas.values_mut().for_each(|inner| insert(inner, name_patterns));
            }
            (_, inner) => insert(inner, name_patterns),
        }
    }
    keywords.insert(KEYWORD.to_owned(), true.into());
}

/// Matches the patterns against all member names in a value, as `jsonschema` will. The library has no checkpoint in
/// those searches, so a slow one is interrupted here first.
pub(super) fn rehearse_name_patterns(patterns: &[Regex], value: &Json) {
    for (name, member) in value.as_object().into_iter().flatten() {
        patterns.iter().for_each(|pattern| _ = pattern.try_match(name));
        rehearse_name_patterns(patterns, member);
    }
    for item in value.as_array().into_iter().flatten() {
        rehearse_name_patterns(patterns, item);
    }
}
