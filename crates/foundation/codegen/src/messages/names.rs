//! Rust identifiers and version conditions for generated code.

use super::model::{Message, Struct, Versions};

/// Converts `TopicId` to `topic_id`. Rust keywords get `r#`.
pub(crate) fn snake(name: &str) -> String {
    // In "KRaft", the inner capital is not a word boundary.
    let name = name.replace("KRaft", "Kraft");
    let mut snake = String::with_capacity(name.len() + 4);
    for (index, letter) in name.chars().enumerate() {
        if letter.is_ascii_uppercase() && index > 0 {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    match snake.as_str() {
        "type" | "match" | "move" | "ref" | "use" | "where" | "loop" | "enum" => format!("r#{snake}"),
        _ => snake,
    }
}

/// Returns the condition that selects `versions` within `context`, or `None` if it always holds.
pub(crate) fn within(versions: Versions, context: Versions) -> Option<String> {
    let from = versions.0 > context.0;
    let to = versions.1 < context.1;
    match (from, to) {
        (false, false) => None,
        _ if versions.0 == versions.1 => Some(format!("v == {}", versions.0)),
        (true, false) => Some(format!("v >= {}", versions.0)),
        (false, true) => Some(format!("v <= {}", versions.1)),
        (true, true) => Some(format!("({}..={}).contains(&v)", versions.0, versions.1)),
    }
}

/// Returns an expression for whether the struct uses the compact form: `true`, `false`, or the local variable `flex`.
pub(crate) fn flexible(message: &Message, definition: &Struct) -> &'static str {
    match message.flexible {
        None => "false",
        Some(first) if first <= definition.versions.0 => "true",
        Some(first) if first > definition.versions.1 => "false",
        Some(_) => "flex",
    }
}

/// Returns the statement `let flex = …;` if [`flexible`] refers to that variable, and otherwise nothing.
pub(crate) fn flexible_local(message: &Message, definition: &Struct) -> String {
    match (flexible(message, definition), message.flexible) {
        ("flex", Some(first)) => format!("        let flex = v >= {first};\n"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_snakes() {
        let check = |name: &str, expect: &str| assert_eq!(snake(name), expect);
        check("TopicId", "topic_id");
        check("commitTimestamp", "commit_timestamp");
        check("KRaftVersionFeature", "kraft_version_feature");
        check("Type", "r#type");
    }

    #[test]
    fn conditions_are_the_shortest() {
        let check = |versions: (i16, i16), expect: Option<&str>| {
            assert_eq!(within(Versions(versions.0, versions.1), Versions(3, 9)).as_deref(), expect);
        };
        check((3, 9), None);
        check((4, 9), Some("v >= 4"));
        check((3, 4), Some("v <= 4"));
        check((4, 4), Some("v == 4"));
        check((4, 5), Some("(4..=5).contains(&v)"));
    }
}
