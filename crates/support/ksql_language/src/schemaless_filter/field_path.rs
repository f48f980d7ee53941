//! The path of one field, written as in a condition.

use ::formats::codec::json::members;

use super::{Column, Step, column, find};
use crate::syntax::parser::expression_with_paths;

/// A field of a JSON object, such as `id`, `customer.address.city` or `items[1].sku`.
#[derive(Clone, Debug)]
pub struct FieldPath {
    text: String,
    /// `None` if the text can only be a name, such as `Order number`.
    steps: Option<Vec<Step>>,
}

impl FieldPath {
    /// Parses a path. Text that is not a valid path is taken as the name of a top-level field.
    pub fn parse(text: &str) -> Self {
        let steps = match expression_with_paths(text).ok().and_then(|path| column(&path, &[])) {
            Some(Column::Value(steps)) => Some(steps),
            _ => None,
        };
        Self { text: text.to_owned(), steps }
    }

    /// Returns the field's JSON text. A top-level field that has the whole path as its name, in any letter case, comes first.
    pub fn find<'a>(&self, json: &'a str) -> Option<&'a str> {
        let members = members(json).ok()?;
        let plain = |name: &str| name.trim().to_lowercase();
        let exact = members.iter().find(|(name, _)| *name == self.text);
        match exact.or_else(|| members.iter().find(|(name, _)| plain(name) == plain(&self.text))) {
            Some((_, value)) => Some(value.get()),
            None => find(json, self.steps.as_ref()?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_name_comes_before_a_path() {
        let json = r#"{"a.b": 1, "a": {"b": 2, "from": {"x-y": 1.10}}, "Order number ": 3, "items": [{"sku": "s"}]}"#;
        for (path, expect) in [
            ("a.b", Some("1")),
            ("a->b", Some("2")),
            ("a.from.`x-y`", Some("1.10")),
            ("order number", Some("3")),
            ("items[1].sku", Some("\"s\"")),
            ("a.c", None),
            ("'", None),
            ("", None),
        ] {
            assert_eq!(FieldPath::parse(path).find(json), expect, "{path}");
        }
    }
}
