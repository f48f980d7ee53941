//! Checks the type names of a JSON schema.

use serde_json::Value as Json;

use crate::error::{Error, Result};

/// Rejects unknown type names in a JSON schema that is being registered. Stored schemas are not checked again.
pub(super) fn check_json_types(schema: &Json) -> Result<()> {
    const TYPES: [&str; 7] = ["null", "boolean", "object", "array", "number", "integer", "string"];
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let mut listed = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter();
        match keyword.as_str() {
            "type" if !listed.all(|name| TYPES.iter().any(|known| name == known)) => {
                return Err(Error::invalid_schema(format!("unknown type: {value}")));
            }
            "properties" | "patternProperties" | "definitions" | "$defs" => {
                value.as_object().into_iter().flatten().try_for_each(|(_, inner)| check_json_types(inner))?
            }
            "items"
            | "prefixItems"
            | "additionalItems"
            | "additionalProperties"
            | "contains"
            | "not"
            | "if"
            | "then"
            | "else"
            | "anyOf"
            | "oneOf"
            | "allOf" => listed.try_for_each(check_json_types)?,
            _ => {}
        }
    }
    Ok(())
}
