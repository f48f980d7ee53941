//! Compatibility checks for schema evolution.
//!
//! Backward: the new schema can read data written with the old one. Forward: the old schema can read data
//! written with the new one.

mod avro;
mod json;
mod protobuf;

use serde::{Deserialize, Serialize};

use schema::Schema;

/// A compatibility level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    /// Nothing is checked.
    None,
    /// The new schema can read data of the latest version.
    #[default]
    Backward,
    /// The new schema can read data of all versions.
    BackwardTransitive,
    /// The latest version can read data of the new schema.
    Forward,
    /// All versions can read data of the new schema.
    ForwardTransitive,
    /// Backward and forward compatible with the latest version.
    Full,
    /// Backward and forward compatible with all versions.
    FullTransitive,
}

impl Level {
    fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }

    /// Returns the versions that a new one is compared with. `older` is ordered oldest first.
    pub(crate) fn compared<T>(self, older: &[T]) -> &[T] {
        if self.is_transitive() { older } else { &older[older.len().saturating_sub(1)..] }
    }

    /// Returns whether the level checks backward compatibility, and whether it checks forward compatibility.
    fn directions(self) -> (bool, bool) {
        match self {
            Self::None => (false, false),
            Self::Backward | Self::BackwardTransitive => (true, false),
            Self::Forward | Self::ForwardTransitive => (false, true),
            Self::Full | Self::FullTransitive => (true, true),
        }
    }
}

/// Returns the incompatibilities of a new schema; empty if it is compatible. `older` is ordered oldest first.
pub(crate) fn check(level: Level, new: &Schema, older: &[&Schema]) -> Vec<String> {
    let (backward, forward) = level.directions();
    // Report the newest version first, because it is the most relevant.
    for old in level.compared(older).iter().rev() {
        let mut problems = Vec::new();
        if backward {
            problems.extend(reads(new, old));
        }
        if forward {
            problems.extend(reads(old, new));
        }
        if !problems.is_empty() {
            return problems;
        }
    }
    Vec::new()
}

/// Returns the reasons why `reader` cannot read data written with `writer`.
fn reads(reader: &Schema, writer: &Schema) -> Vec<String> {
    match (reader, writer) {
        (Schema::Avro(reader, new), Schema::Avro(writer, old)) => {
            // A referenced type keeps its name while the version behind it changes.
            let referenced =
                new.iter().filter_map(|new| Some((new, old.iter().find(|old| old.name() == new.name())?)));
            [(&**reader, &**writer)]
                .into_iter()
                .chain(referenced)
                .flat_map(|(new, old)| avro::reads(new, old))
                .collect()
        }
        (Schema::Protobuf(reader), Schema::Protobuf(writer)) => protobuf::reads(reader, writer),
        (Schema::Json(reader, new), Schema::Json(writer, old)) => json::reads((reader, new), (writer, old)),
        _ => vec!["Incompatible because of different schema type".to_owned()],
    }
}

#[cfg(test)]
mod recorded_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use schema::Kind;

    fn test(kind: Kind, level: Level, versions: &[&str], expect: bool) {
        let parse =
            |text: &&str| Schema::parse(kind, text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
        let all: Vec<Schema> = versions.iter().map(parse).collect();
        let (new, older) = all.split_last().unwrap();
        let found = check(level, new, &older.iter().collect::<Vec<_>>());
        assert_eq!(found.is_empty(), expect, "{level:?} {versions:?} {found:?}");
    }

    const V1: &str = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"}]}"#;
    const WITH_DEFAULT: &str = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"},{"name":"b","type":"int","default":1}]}"#;
    const WITHOUT_DEFAULT: &str =
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"},{"name":"b","type":"int"}]}"#;

    #[test]
    fn avro_fields_need_defaults_where_data_lacks_them() {
        let avro = |level, versions: &[&str], expect| test(Kind::Avro, level, versions, expect);
        avro(Level::Backward, &[V1, WITH_DEFAULT], true);
        avro(Level::Backward, &[V1, WITHOUT_DEFAULT], false);
        avro(Level::Forward, &[V1, WITHOUT_DEFAULT], true);
        avro(Level::Full, &[V1, WITHOUT_DEFAULT], false);
        avro(Level::None, &[V1, r#""int""#], true);
        avro(Level::Backward, &[V1, WITH_DEFAULT, WITHOUT_DEFAULT], true);
        avro(Level::BackwardTransitive, &[V1, WITH_DEFAULT, WITHOUT_DEFAULT], false);
        avro(Level::Backward, &[r#""int""#, r#""long""#], true);
        avro(Level::Forward, &[r#""int""#, r#""long""#], false);
        avro(Level::Backward, &[r#""int""#, r#"["null","int"]"#], true);
        avro(Level::Backward, &[r#"["null","int"]"#, r#""int""#], false);
        let decimal = |precision: u32, scale: u32| {
            format!(
                r#"["null",{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}]"#
            )
        };
        avro(Level::Full, &[&decimal(9, 2), &decimal(18, 2)], true);
        avro(Level::Backward, &[&decimal(9, 2), &decimal(18, 3)], false);
        let symbols = |symbols: &str| format!(r#"{{"type":"enum","name":"E","symbols":[{symbols}]}}"#);
        avro(Level::Backward, &[&symbols(r#""A""#), &symbols(r#""A","B""#)], true);
        avro(Level::Backward, &[&symbols(r#""A","B""#), &symbols(r#""A""#)], false);
    }

    #[test]
    fn an_avro_incompatibility_names_its_field_inside_a_union() {
        let envelope = |row: &str| {
            let text = format!(
                r#"{{"type":"record","name":"Envelope","fields":[{{"name":"before","type":["null",{row}]}}]}}"#
            );
            Schema::parse(Kind::Avro, &text, &[]).unwrap()
        };
        let check =
            |old: &str, new: &str, expect: &str| assert_eq!(reads(&envelope(new), &envelope(old)), [expect]);
        check(
            V1,
            WITHOUT_DEFAULT,
            "Field 'before.b' in reader schema must have a default value, because the writer lacks it",
        );
        check(
            V1,
            &V1.replace("string", "int"),
            "Field 'before.a': the reader's type int cannot read the writer's type string",
        );
        check(V1, r#""int""#, "Field 'before': the reader's union lacks the writer's type R");
        check(
            r#"{"type":"enum","name":"E","symbols":["A","B"]}"#,
            r#"{"type":"enum","name":"E","symbols":["A"]}"#,
            r#"Field 'before': the reader's enum has no default, and lacks the writer's symbols ["B"]"#,
        );
    }

    #[test]
    fn protobuf_fields_keep_their_kinds() {
        let proto = |fields: &str| format!("syntax = \"proto3\"; message M {{ {fields} }}");
        let check = |old: &str, new: &str, expect| {
            test(Kind::Protobuf, Level::Backward, &[&proto(old), &proto(new)], expect)
        };
        check("string a = 1;", "string a = 1; int32 b = 2;", true);
        check("string a = 1;", "", true);
        check("string a = 1;", "int32 a = 1;", false);
        check("int32 a = 1;", "int64 a = 1;", true);
        check("int32 a = 1;", "sint32 a = 1;", false);
        check("string a = 1; string b = 2;", "oneof x { string a = 1; string b = 2; }", false);
        check("oneof x { string a = 1; string b = 2; }", "oneof x { string a = 1; }", false);
        test(
            Kind::Protobuf,
            Level::Backward,
            &[&proto("string a = 1;"), "syntax = \"proto3\"; message N { string a = 1; }"],
            false,
        );
    }

    #[test]
    fn json_schemas_may_widen() {
        let check = |old: &str, new: &str, expect| test(Kind::Json, Level::Backward, &[old, new], expect);
        check(r#"{"type":"integer"}"#, r#"{"type":"number"}"#, true);
        check(r#"{"type":"number"}"#, r#"{"type":"integer"}"#, false);
        check(r#"{"type":"string","maxLength":5}"#, r#"{"type":"string"}"#, true);
        check(r#"{"type":"string"}"#, r#"{"type":"string","maxLength":5}"#, false);
        let object =
            |rest: &str| format!(r#"{{"type":"object","properties":{{"a":{{"type":"string"}}}}{rest}}}"#);
        check(&object(""), &object(r#","required":["a"]"#), false);
        check(&object(r#","required":["a"]"#), &object(""), true);
        check(r#"{"type":"object"}"#, &object(""), false);
        check(
            r#"{"type":"object","additionalProperties":false}"#,
            &object(r#","additionalProperties":false"#),
            true,
        );
        check(r#"{"enum":["a"]}"#, r#"{"enum":["a","b"]}"#, true);
        check(r#"{"enum":["a","b"]}"#, r#"{"enum":["a"]}"#, false);
    }
}
