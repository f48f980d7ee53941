//! Classifies the SQL statements of the binlog by their first words.

use super::schema_history::TableName;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    Begin,
    Commit,
    Savepoint(String),
    /// Of the transaction, or to a savepoint. The server logs it, after the rows that it undoes, if something cannot be undone.
    Rollback(Option<String>),
    /// Of a transaction that was prepared earlier.
    XaRollback,
    /// A change that was logged as a statement, with the tables that it may change.
    Change(Vec<Name>),
    Truncate(Name),
    /// DDL for a table or, if `table` is empty, for a database.
    Ddl(Name),
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) database: String,
    pub(super) table: String,
}

/// No statement needs more for its first table, and long ones are costly.
const TOKENS_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

impl Token {
    pub(super) fn is(&self, words: &[&str]) -> bool {
        !self.is_quoted && words.iter().any(|word| self.text.eq_ignore_ascii_case(word))
    }
}

/// Returns at most `limit` tokens.
pub(super) fn tokens(mut rest: &str, limit: usize) -> Vec<Token> {
    let (mut tokens, is_word) = (Vec::new(), |one: char| one.is_alphanumeric() || one == '_' || one == '$');
    while let Some(first) = rest.chars().next().filter(|_| tokens.len() < limit) {
        let after = |end: &str| rest.split_once(end).map_or("", |(_, rest)| rest);
        rest = match first {
            _ if first.is_whitespace() => rest.trim_start(),
            // The server executes the text of `/*!80000 … */`.
            _ if rest.starts_with("/*!") => rest[3..].trim_start_matches(|one: char| one.is_ascii_digit()),
            _ if rest.starts_with("/*") || rest.starts_with("*/") => after("*/"),
            _ if first == '#' || rest.starts_with("-- ") => after("\n"),
            '`' | '"' | '\'' => {
                let (text, tail) = quoted(&rest[1..], first);
                tokens.push(Token { text, is_quoted: true });
                tail
            }
            _ => {
                let length = if is_word(first) {
                    rest.find(|one| !is_word(one)).unwrap_or(rest.len())
                } else {
                    first.len_utf8()
                };
                tokens.push(Token { text: rest[..length].to_owned(), is_quoted: false });
                &rest[length..]
            }
        };
    }
    tokens
}

/// Reads up to the closing quote, and returns the text and what follows it.
fn quoted(text: &str, quote: char) -> (String, &str) {
    let (mut input, mut content) = (text.chars(), String::new());
    while let Some(next) = input.next() {
        if next == quote && !input.as_str().starts_with(quote) {
            break;
        }
        let is_escape = next == '\\' && quote != '`';
        match if next == quote || is_escape { input.next() } else { Some(next) } {
            Some('n') if is_escape => content.push('\n'),
            Some('r') if is_escape => content.push('\r'),
            Some('t') if is_escape => content.push('\t'),
            Some('0') if is_escape => content.push('\0'),
            Some(wildcard @ ('%' | '_')) if is_escape => content.extend([next, wildcard]),
            other => content.extend(other),
        }
    }
    (content, input.as_str())
}

/// Skips MariaDB's `SET STATEMENT … FOR`.
pub(super) fn without_settings(tokens: &[Token]) -> &[Token] {
    match tokens {
        [set, statement, ..] if set.is(&["SET"]) && statement.is(&["STATEMENT"]) => {
            tokens.iter().position(|token| token.is(&["FOR"])).map_or(&[][..], |index| &tokens[index + 1..])
        }
        all => all,
    }
}

pub(super) fn skip<'a>(tokens: &'a [Token], words: &[&str]) -> &'a [Token] {
    &tokens[tokens.iter().take_while(|token| token.is(words)).count()..]
}

/// The table that the tokens start with, and the tokens after it.
pub(super) fn table_name<'a>(tokens: &'a [Token], database: &str) -> Option<(TableName, &'a [Token])> {
    match tokens {
        [database, dot, table, rest @ ..] if dot.is(&["."]) => {
            Some(((database.text.clone(), table.text.clone()), rest))
        }
        [table, rest @ ..] => Some(((database.to_owned(), table.text.clone()), rest)),
        [] => None,
    }
}

fn table(tokens: &[Token], database: &str) -> Option<Name> {
    table_name(tokens, database).map(|((database, table), _)| Name { database, table })
}

/// `database` is the session's default.
pub(super) fn classify(sql: &str, database: &str) -> Statement {
    const MODIFIERS: [&str; 8] =
        ["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK", "IGNORE", "INTO", "FROM", "TABLE"];
    let all = tokens(sql, TOKENS_MAX);
    let Some((verb, rest)) = without_settings(&all).split_first() else { return Statement::Other };
    let second_is = |words| rest.first().is_some_and(|token| token.is(words));
    let target = || table(skip(rest, &MODIFIERS), database);
    let statement = match &*verb.text.to_ascii_uppercase() {
        "BEGIN" | "START" => Some(Statement::Begin),
        "XA" if second_is(&["START", "BEGIN"]) => Some(Statement::Begin),
        "XA" if second_is(&["ROLLBACK"]) => Some(Statement::XaRollback),
        "XA" if second_is(&["COMMIT"]) => Some(Statement::Commit),
        "SAVEPOINT" => rest.last().map(|name| Statement::Savepoint(name.text.to_lowercase())),
        "ROLLBACK" => Some(Statement::Rollback(
            rest.last().filter(|_| second_is(&["TO"])).map(|name| name.text.to_lowercase()),
        )),
        "COMMIT" => Some(Statement::Commit),
        "INSERT" | "REPLACE" => target().map(|name| Statement::Change(vec![name])),
        "UPDATE" | "DELETE" | "WITH" => {
            let head = rest.split(|token| token.is(&["SET", "WHERE"])).next().unwrap_or_default();
            let joined =
                (0..head.len()).filter(|index| head[*index].is(&[",", "JOIN", "FROM", "USING", "UPDATE"]));
            Some(Statement::Change(
                target()
                    .into_iter()
                    .chain(joined.filter_map(|index| table(&head[index + 1..], database)))
                    .collect(),
            ))
        }
        "TRUNCATE" => target().map(Statement::Truncate),
        "CREATE" | "ALTER" | "DROP" | "RENAME" => {
            ddl(skip(rest, &["OR", "REPLACE", "ONLINE", "IGNORE", "UNIQUE", "FULLTEXT", "SPATIAL"]), database)
                .map(Statement::Ddl)
        }
        _ => None,
    };
    statement.unwrap_or(Statement::Other)
}

fn ddl(tokens: &[Token], database: &str) -> Option<Name> {
    let (object, rest) = tokens.split_first()?;
    let rest = skip(rest, &["IF", "NOT", "EXISTS"]);
    match &*object.text.to_ascii_uppercase() {
        "TABLE" | "TABLES" => table(rest, database),
        "INDEX" => table(&rest[rest.iter().position(|token| token.is(&["ON"]))? + 1..], database),
        // The event of such a statement has the database that it names as its default.
        "DATABASE" | "SCHEMA" => Some(Name { database: database.to_owned(), table: String::new() }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_classified_with_their_tables() {
        let name =
            |database: &str, table: &str| Name { database: database.to_owned(), table: table.to_owned() };
        for (sql, expected) in [
            ("BEGIN", Statement::Begin),
            ("XA START X'61',X'',1", Statement::Begin),
            ("XA END X'61',X'',1", Statement::Other),
            ("ROLLBACK TO `a`", Statement::Rollback(Some("a".to_owned()))),
            ("/* app */ insert ignore into `a``b`.t values (1)", Statement::Change(vec![name("a`b", "t")])),
            (
                "SET STATEMENT max_statement_time=60 FOR INSERT INTO mysql.beat VALUES (1)",
                Statement::Change(vec![name("mysql", "beat")]),
            ),
            (
                "UPDATE a JOIN x.b ON a.id = b.id SET b.n = 1, m = 2",
                Statement::Change(vec![name("db", "a"), name("x", "b")]),
            ),
            ("TRUNCATE TABLE größe", Statement::Truncate(name("db", "größe"))),
            ("-- note\nDROP TABLE IF EXISTS `t` /* generated by server */", Statement::Ddl(name("db", "t"))),
            ("/*!40000 ALTER TABLE `t` DISABLE KEYS */", Statement::Ddl(name("db", "t"))),
            ("CREATE UNIQUE INDEX i ON x.t (a)", Statement::Ddl(name("x", "t"))),
            ("CREATE USER 'u' IDENTIFIED BY 'secret'", Statement::Other),
            ("'", Statement::Other),
        ] {
            assert_eq!(classify(sql, "db"), expected, "{sql}");
        }
    }
}
