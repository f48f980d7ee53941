//! The GUID of a schema, which serializers put into a record's header in place of its id.
//!
//! The GUID is the MD5 hash of the schema's contents. Invariant: the computation never changes, because stored records
//! refer to GUIDs.

use md5::{Digest, Md5};
use schema::Definition;
use serde_json::Value as Json;

use crate::topic_records::Contract;

const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];

pub(crate) fn guid(definition: &Definition, contract: &Contract) -> String {
    let mut hash = Md5::new();
    hash.update(&definition.schema);
    for reference in &definition.references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }

    if !contract.metadata.is_null() {
        hash.update([1]);
        ["tags", "properties", "sensitive"]
            .iter()
            .for_each(|name| update(&mut hash, &contract.metadata[name]));
    }
    if !contract.rules.is_null() {
        hash.update([1]);
        let phases =
            ["migrationRules", "domainRules", "encodingRules"].map(|name| contract.rules[name].as_array());
        for rule in phases.into_iter().flatten().flatten() {
            RULE_FIELDS.iter().for_each(|name| update(&mut hash, &rule[name]));
        }
    }

    let hex = format!("{:032x}", u128::from_be_bytes(hash.finalize().into()));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Adds a JSON value to the hash. Maps and sets are hashed in sorted order.
fn update(hash: &mut Md5, value: &Json) {
    match value {
        Json::Null | Json::Bool(false) => {}
        Json::Bool(true) => hash.update([1]),
        Json::Number(number) => hash.update(number.to_string()),
        Json::String(text) => hash.update(text),
        Json::Array(items) => {
            let mut items: Vec<_> = items.iter().collect();
            items.sort_by_key(|item| item.as_str());
            items.into_iter().for_each(|item| update(hash, item));
        }
        Json::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            for (name, value) in members {
                hash.update(name);
                update(hash, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn guids_do_not_change() {
        let schema =
            r#"{"type":"record","name":"myrecord","fields":[{"type":"string","default":null,"name":"f"}]}"#;
        let definition = Definition { schema: schema.to_owned(), ..Definition::default() };
        assert_eq!(guid(&definition, &Contract::default()), "1d20cbb9-e5e3-5e97-54e7-da170b6e5ddb");
        let rules =
            json!({"migrationRules": [{"mode": "WRITEREAD", "kind": "TRANSFORM", "disabled": false}]});
        let contract = Contract { metadata: json!({}), rules };
        assert_eq!(guid(&definition, &contract), "16f1eca5-ebf9-22b3-da80-212f8fa7342e");
    }
}
