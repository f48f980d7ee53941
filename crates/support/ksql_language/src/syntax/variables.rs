//! Substitution of `${name}` variables before parsing.

use std::collections::BTreeMap;

use super::parser::statements;
use super::statement::Statement;
use crate::error::{Error, Result};

/// The most bytes that variables and parameters may add to a text. Without a limit, each definition could double the
/// size of a variable.
pub(super) const EXPANSION_MAX: usize = 2 << 20;

pub(super) fn too_large() -> Error {
    Error::statement(format!("Variables and parameters can add at most {EXPANSION_MAX} bytes to a request."))
}

/// Substitutes variables. A definition applies to the statements after it.
pub fn substitute(sql: &str, variables: &BTreeMap<String, String>) -> Result<String> {
    if !sql.contains("${") {
        return Ok(sql.to_owned());
    }

    let mut bytes_left = EXPANSION_MAX;
    let (mut variables, mut out, mut rest) = (variables.clone(), String::new(), sql);
    while !rest.is_empty() {
        let (first, others) = rest.split_at(first_end(rest));
        let first = replaced(first, &variables, &mut bytes_left)?;
        match statements(&first).ok().and_then(|mut all| all.pop()).map(|parsed| parsed.statement) {
            Some(Statement::Define { name, value }) => drop(variables.insert(name, value)),
            Some(Statement::Undefine(name)) => drop(variables.remove(&name)),
            _ => {}
        }
        out.push_str(&first);
        rest = others;
    }
    Ok(out)
}

/// Returns the text that [`substitute`] turns into this statement when there are no variables.
pub fn escape(statement: &str) -> String {
    let (mut out, mut rest) = (String::new(), statement);
    while let Some(at) = rest.find("${")
        && let Some(length) = rest[at..].find('}')
    {
        out.extend([&rest[..at], "$", &rest[at..=at + length]]);
        rest = &rest[at + length + 1..];
    }
    out + rest
}

/// Returns the end of the first statement: after the first semicolon outside quotes and comments.
fn first_end(sql: &str) -> usize {
    const DELIMITERS: [(&str, &str); 5] = [("'", "'"), ("\"", "\""), ("`", "`"), ("--", "\n"), ("/*", "*/")];
    let mut rest = sql;
    while let Some(letter) = rest.chars().next() {
        rest = match DELIMITERS.iter().find(|(open, _)| rest.starts_with(open)) {
            Some((open, close)) => rest[open.len()..].split_once(close).map_or("", |(_, behind)| behind),
            None => &rest[letter.len_utf8()..],
        };
        if letter == ';' {
            break;
        }
    }
    sql.len() - rest.len()
}

/// Substitutes known variables and leaves others unchanged. `$${name}` is a literal `${name}`.
fn replaced(sql: &str, variables: &BTreeMap<String, String>, bytes_left: &mut usize) -> Result<String> {
    let mut out = String::with_capacity(sql.len());
    let mut rest = sql;
    while let Some(at) = rest.find("${") {
        let end = rest[at..].find('}').map(|end| at + end);
        let Some(end) = end else { break };
        let name = &rest[at + 2..end];
        let value =
            variables.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        if rest[..at].ends_with('$') {
            out.push_str(&rest[..at - 1]);
            out.push_str(&rest[at..=end]);
        } else {
            *bytes_left = bytes_left.checked_sub(value.map_or(0, String::len)).ok_or_else(too_large)?;
            out.push_str(&rest[..at]);
            out.push_str(value.map_or(&rest[at..=end], |value| value));
        }
        rest = &rest[end + 1..];
    }
    Ok(out + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_names_are_replaced() {
        let variables = BTreeMap::from([("topic".to_owned(), "orders".to_owned())]);
        let check = |sql: &str, expect: &str| assert_eq!(substitute(sql, &variables).unwrap(), expect);
        check("PRINT ${topic} LIMIT 1;", "PRINT orders LIMIT 1;");
        check("'${TOPIC}-${other}'", "'orders-${other}'");
        check("DEFINE a = 'x;'; -- it's\n${a} ${topic};", "DEFINE a = 'x;'; -- it's\nx; orders;");
        check("${topic}; UNDEFINE topic; ${topic}", "orders; UNDEFINE topic; ${topic}");
        check("$${topic} ${open", "${topic} ${open");
    }

    #[test]
    fn an_escaped_statement_is_substituted_back_to_itself() {
        let mut random = testkit::Random::seeded();
        for _ in 0..2000 {
            let name: String =
                (0..random.below(9)).map(|_| *random.pick(&["$", "{", "}", "${", "a", ";"])).collect();
            let statement = format!("DROP STREAM `{name}`;");
            assert_eq!(substitute(&escape(&statement), &BTreeMap::new()).unwrap(), statement);
        }
    }
}
