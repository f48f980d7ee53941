//! Field paths (KIP-821): a single name or, with `field.syntax.version=V2`, dotted names. Backticks quote a
//! name that contains dots.

use crate::config::{ConfigKey, Importance, Type, Validator};
use crate::data::{Kind, SchemaRef, Value};
use crate::error::{Error, Result};

/// Selects the path syntax.
pub(super) const SYNTAX: ConfigKey = ConfigKey::new(
    "field.syntax.version",
    Type::String,
    Importance::High,
    "Field path syntax: V1 treats the whole text as one name; in V2, dots select nested fields of structs and \
     maps, and backticks quote a name that contains dots.",
)
.default("V1")
.validator(Validator::OneOf(&["V1", "V2"]));

/// Field names, outermost first. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FieldPath(Vec<String>);

impl FieldPath {
    /// Parses a path. `syntax` is the value of `field.syntax.version`: unless that is `V2`, the whole text is one
    /// name.
    ///
    /// # Errors
    /// An unmatched backtick.
    pub(super) fn parse(text: &str, syntax: &str) -> Result<Self> {
        if syntax != "V2" {
            return Ok(Self(vec![text.to_owned()]));
        }
        let wrong = || {
            Error::config(format!("Incomplete backtick pair in path: [{text}], consider adding a backslash"))
        };

        let mut steps = Vec::new();
        let mut rest = text;
        loop {
            let (step, after) = match rest.strip_prefix('`') {
                Some(quoted) => {
                    // A backtick closes the name only if it is not escaped, and a dot or the end follows.
                    let end = quoted.match_indices('`').map(|(at, _)| at).find(|at| {
                        !quoted[..*at].ends_with('\\')
                            && matches!(quoted.as_bytes().get(at + 1), None | Some(b'.'))
                    });
                    let end = end.ok_or_else(wrong)?;
                    (quoted[..end].replace("\\`", "`"), &quoted[end + 1..])
                }
                None => {
                    let end = rest.find('.').unwrap_or(rest.len());
                    (rest[..end].to_owned(), &rest[end..])
                }
            };
            steps.push(step);
            match after.strip_prefix('.') {
                Some(next) => rest = next,
                None => return Ok(Self(steps)),
            }
        }
    }

    /// Returns the schema at this path within `schema`.
    pub(super) fn schema(&self, schema: &SchemaRef) -> Option<SchemaRef> {
        self.0.iter().try_fold(schema.clone(), |schema, step| match &schema.kind {
            Kind::Map(_, values) => Some(values.clone()),
            _ => schema.fields().get(step).cloned(),
        })
    }

    /// Returns the value at this path within `value`.
    pub(super) fn value<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(value, |value, step| value.field(step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_lead_on_and_backticks_protect() {
        let check = |text: &str, expect: &[&str]| {
            assert_eq!(FieldPath::parse(text, "V2").unwrap().0, expect, "{text}");
        };
        check("a", &["a"]);
        check("a.b", &["a", "b"]);
        check("`a.b`.c", &["a.b", "c"]);
        check("a.`b.c`", &["a", "b.c"]);
        check("a`b.c", &["a`b", "c"]);
        assert!(FieldPath::parse("`a.b", "V2").is_err());
        assert_eq!(FieldPath::parse("a.b", "V1").unwrap().0, ["a.b"]);
    }
}
