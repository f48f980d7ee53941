//! Finds the tokens and statements of standard SQL, without parsing them. The crate `standard_sql` parses the queries.

use std::ops::Range;

fn is_word_letter(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn word_length(text: &str) -> usize {
    text.find(|letter| !is_word_letter(letter)).unwrap_or(text.len())
}

/// Returns the length of the quoted text at the start of `text`, with its quotes, or `None` if it has no end.
fn quoted_length(text: &[u8], has_escapes: bool) -> Option<usize> {
    let mut at = 1;
    loop {
        at += match *text.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != text[0] => 1,
            byte if text.get(at + 1) == Some(&byte) => 2,
            _ => return Some(at + 1),
        };
    }
}

/// Returns the length of the block comment at the start of `text`, or `None` if it has no end. Comments can be nested.
fn comment_length(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        (at, depth) = match text.get(at..at + 2)? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Some(at)
}

/// Returns the ranges of the tokens: words, quoted texts, parameters and single symbols. A quote or comment without an
/// end is one token with all that follows.
pub fn tokens(sql: &str) -> impl Iterator<Item = Range<usize>> {
    let mut rest = sql;
    std::iter::from_fn(move || {
        loop {
            rest = rest.trim_start();
            rest = match rest.as_bytes() {
                [b'-', b'-', ..] => &rest[rest.find(['\n', '\r'])?..],
                text @ [b'/', b'*', ..] if let Some(length) = comment_length(text) => &rest[length..],
                _ => break,
            };
        }

        let (first, start) = (rest.chars().next()?, sql.len() - rest.len());

        // A length of `None` takes all the remaining text. A comment that is still here has no end.
        let length = match rest.as_bytes() {
            [b'/', b'*', ..] => None,
            text @ [b'\'' | b'"' | b'`', ..] => quoted_length(text, false),

            // In `E'…'`, a backslash escapes the next character.
            text @ [b'e' | b'E', b'\'', ..] => quoted_length(&text[1..], true).map(|length| length + 1),

            // `$tag$` opens a quoted text that ends at the same tag. Without the second `$`, the token is a parameter
            // such as `$1`.
            [b'$', ..] => match 1 + word_length(&rest[1..]) {
                name if rest[name..].starts_with('$') => {
                    rest[name + 1..].find(&rest[..=name]).map(|at| at + 2 * (name + 1))
                }
                name => Some(name),
            },
            _ if is_word_letter(first) => rest.find(|letter| !is_word_letter(letter) && letter != '$'),
            _ => Some(first.len_utf8()),
        };
        rest = &rest[length.unwrap_or(rest.len())..];
        Some(start..sql.len() - rest.len())
    })
}

/// The statements of a script, without their semicolons.
pub fn split(sql: &str) -> Vec<Range<usize>> {
    let (mut pieces, mut open) = (Vec::new(), None::<Range<usize>>);
    for token in tokens(sql) {
        match &sql[token.clone()] {
            ";" => pieces.extend(open.take()),
            _ => open.get_or_insert(token.clone()).end = token.end,
        }
    }
    pieces.extend(open);
    pieces
}

/// Whether a statement is a query, or EXPLAIN of one.
pub fn is_query(sql: &str) -> bool {
    let first = tokens(sql).map(|token| sql[token].to_lowercase()).find(|word| word != "explain");
    matches!(first.as_deref(), Some("select" | "with" | "values" | "("))
}

/// The first words of a statement, in lower case.
fn first_words(sql: &str) -> Vec<String> {
    tokens(sql).take(5).map(|token| sql[token].to_lowercase()).collect()
}

/// Whether a statement is `SHOW [MATERIALIZED] VIEWS`.
pub fn lists_views(sql: &str) -> bool {
    first_words(sql).iter().filter(|word| *word != ";").eq(["show", "views"]) || lists_materialized_views(sql)
}

/// Whether a statement is SHOW MATERIALIZED VIEWS.
pub fn lists_materialized_views(sql: &str) -> bool {
    first_words(sql).iter().filter(|word| *word != ";").eq(["show", "materialized", "views"])
}

/// Whether a statement creates, changes, refreshes or drops a view or a schema, or asks for an index.
pub fn is_definition(sql: &str) -> bool {
    let words = first_words(sql);
    matches!(
        words.iter().map(String::as_str).collect::<Vec<_>>()[..],
        ["create" | "alter" | "drop" | "refresh", "view" | "materialized" | "schema", ..]
            | ["create", "or", "replace", "view" | "materialized", ..]
            | ["create", "index", ..]
            | ["create", "unique" | "default", "index", ..]
            | ["comment", "on", ..]
    )
}

/// Whether a statement is SUBSCRIBE.
pub fn is_subscription(sql: &str) -> bool {
    first_words(sql).first().is_some_and(|word| word == "subscribe")
}

/// Whether a statement creates, changes, drops or writes a table, or is FLUSH. ksqlDB's dialect has some of these too.
pub fn is_table_statement(sql: &str) -> bool {
    let words = first_words(sql);
    matches!(
        words.iter().map(String::as_str).collect::<Vec<_>>()[..],
        ["create" | "alter" | "drop", "table", ..] | ["insert" | "update" | "delete" | "flush", ..]
    )
}

/// Whether a statement is a CREATE TABLE with columns, and without the WITH or AS that ksqlDB's dialect needs.
pub(crate) fn creates_own_table(sql: &str) -> bool {
    let mut depth = 0_i64;
    let mut outer_words = Vec::new();
    for word in tokens(sql).map(|token| sql[token].to_lowercase()) {
        let change = i64::from(word == "(") - i64::from(word == ")");
        if depth == 0 {
            outer_words.push(word);
        }
        depth += change;
    }

    let has = |word: &str| outer_words.iter().any(|own| own == word);
    outer_words.iter().take(2).eq(["create", "table"]) && has("(") && !has("with") && !has("as")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_in_a_quote_or_comment_ends_no_statement() {
        for first in
            ["a ';''' \";\"", r"a E'\';' '\'", "a $$;$$ $é$ $$; $é$ $1 b$c$", "a /* ; /* ; */ ; */ -- ;\n b"]
        {
            let script = format!(" {first};; next ';");
            let pieces: Vec<_> = split(&script).into_iter().map(|piece| &script[piece]).collect();
            assert_eq!(pieces, [first, "next ';"]);
        }
    }
}
