//! The line editor: multi-line statements up to a semicolon, with history and completion.

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{Context, Helper};

use crate::functions::{CATEGORIES, LAMBDAS};

/// The keywords and phrases that the editor completes.
const WORDS: &[&str] = &[
    "SELECT",
    "FROM",
    "WHERE",
    "GROUP BY",
    "HAVING",
    "PARTITION BY",
    "EMIT CHANGES",
    "EMIT FINAL",
    "LIMIT",
    "CREATE STREAM",
    "CREATE TABLE",
    "CREATE OR REPLACE",
    "CREATE TYPE",
    "WITH",
    "KAFKA_TOPIC",
    "VALUE_FORMAT",
    "KEY_FORMAT",
    "PARTITIONS",
    "PRIMARY KEY",
    "INSERT INTO",
    "VALUES",
    "SHOW TOPICS",
    "SHOW STREAMS",
    "SHOW TABLES",
    "SHOW QUERIES",
    "SHOW FUNCTIONS",
    "SHOW PROPERTIES",
    "DESCRIBE",
    "EXPLAIN",
    "PRINT",
    "FROM BEGINNING",
    "TERMINATE",
    "PAUSE",
    "RESUME",
    "DROP STREAM",
    "DROP TABLE",
    "DELETE TOPIC",
    "WINDOW TUMBLING",
    "WINDOW HOPPING",
    "WINDOW SESSION",
    "SIZE",
    "ADVANCE BY",
    "GRACE PERIOD",
    "JOIN",
    "LEFT JOIN",
    "WITHIN",
    "SECONDS",
    "MINUTES",
    "HOURS",
    "DAYS",
    "SET 'auto.offset.reset' = 'earliest';",
    "COUNT",
    "SUM",
    "AVG",
    "MIN",
    "MAX",
    "LATEST_BY_OFFSET",
    "STRING",
    "INTEGER",
    "BIGINT",
    "DOUBLE",
    "BOOLEAN",
    "DECIMAL",
    "ARRAY",
    "MAP",
    "STRUCT",
    "TIMESTAMP",
];

/// The commands of the prompt, which need no semicolon.
const COMMANDS: &[&str] =
    &["exit", "quit", "help", "clear", "version", "dialect", "output", "server", "run script"];

/// Completes and validates input. Holds the names of the server's streams, tables and columns.
#[derive(Default)]
struct SqlHelper(Vec<String>);

impl Helper for SqlHelper {}
impl Highlighter for SqlHelper {}

impl Hinter for SqlHelper {
    type Hint = String;
}

/// Whether the text is a command of the prompt, or ends with the semicolon of a statement.
fn is_complete(text: &str) -> bool {
    use crate::syntax::lexer::{Token, tokens};
    let text = text.trim();
    let lower_case = text.to_lowercase();
    // An open string or comment needs more input. Any other mistake is reported when the statement runs.
    let ends = match tokens(text) {
        Ok(tokens) => tokens
            .iter()
            .rfind(|placed| placed.token != Token::End)
            .is_none_or(|last| last.token == Token::Symbol(";")),
        Err(error) => text.ends_with(';') && !error.message.contains("no end"),
    };
    ends || COMMANDS
        .iter()
        .any(|command| lower_case == *command || lower_case.starts_with(&format!("{command} ")))
}

impl Validator for SqlHelper {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(if is_complete(context.input()) {
            ValidationResult::Valid(None)
        } else {
            ValidationResult::Incomplete
        })
    }
}

/// Returns where the word at the end of `line` begins, and the candidates for completing it.
fn completions(known: &[String], line: &str) -> (usize, Vec<String>) {
    let start = line.trim_end_matches(|c: char| c.is_alphanumeric() || c == '_').len();
    let prefix = line[start..].to_uppercase();
    if prefix.is_empty() {
        return (start, Vec::new());
    }

    // After the first word of a phrase such as GROUP BY, the rest of that phrase is offered first.
    let before = line[..start].split_whitespace().last().unwrap_or_default();
    let pairs = WORDS.iter().filter_map(|words| words.split_once(' '));
    let continuations =
        pairs.filter(|(first, rest)| first.eq_ignore_ascii_case(before) && rest.starts_with(&prefix));
    let continuations: Vec<String> = continuations.map(|(_, rest)| rest.to_owned()).collect();

    let functions = CATEGORIES.iter().flat_map(|(_, all)| all.iter().map(|function| function.name));
    let all = known.iter().map(String::as_str).chain(WORDS.iter().copied()).chain(functions);
    let all = all.chain(LAMBDAS.iter().map(|(name, ..)| *name));
    let mut found: Vec<String> =
        all.filter(|word| word.to_uppercase().starts_with(&prefix)).map(str::to_owned).collect();
    found.sort();
    found.dedup();
    found.retain(|word| !continuations.contains(word));
    (start, [continuations, found].concat())
}

impl Completer for SqlHelper {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(completions(&self.0, &line[..at]))
    }
}

pub(super) struct Editor(rustyline::Editor<SqlHelper, FileHistory>);

fn history() -> Option<std::path::PathBuf> {
    std::env::var_os("HOME").map(|home| std::path::Path::new(&home).join(".ottla_sql_history"))
}

impl Editor {
    pub(super) fn open(names: Vec<String>) -> Result<Self, ReadlineError> {
        let mut editor = rustyline::Editor::new()?;
        editor.set_helper(Some(SqlHelper(names)));
        if let Some(file) = history() {
            let _ = editor.load_history(&file);
        }
        Ok(Self(editor))
    }

    /// Replaces the names that the editor completes.
    pub(super) fn learn(&mut self, names: Vec<String>) {
        self.0.set_helper(Some(SqlHelper(names)));
    }

    /// Returns the next input, or `None` at EOF. Input that is not UTF-8 is an error.
    pub(super) fn line(&mut self) -> Result<Option<String>, ReadlineError> {
        match self.0.readline("sql> ") {
            Ok(line) => {
                let _ = self.0.add_history_entry(line.trim());
                if let Some(file) = history() {
                    let _ = self.0.save_history(&file);
                }
                Ok(Some(line))
            }
            // Ctrl-C discards the current input.
            Err(ReadlineError::Interrupted) => Ok(Some(String::new())),
            Err(ReadlineError::Eof) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_end_with_a_semicolon_and_words_are_completed() {
        for (text, expect) in [
            ("SELECT *", false),
            ("SELECT *\nFROM s;", true),
            ("exit", true),
            ("run script a.sql", true),
            ("", true),
        ] {
            assert_eq!(is_complete(text), expect, "{text}");
        }
        let known = ["SALES".to_owned()];
        assert_eq!(completions(&known, "SELECT * FROM sal"), (14, known.to_vec()));
        assert_eq!(completions(&known, "SELECT json_a").1, ["JSON_ARRAY_CONTAINS", "JSON_ARRAY_LENGTH"]);
        assert_eq!(completions(&known, "show stre").1, ["STREAMS"]);
        assert_eq!(completions(&known, "'€sal").1, known);
        assert_eq!(completions(&known, "SELECT ").1, Vec::<String>::new());
    }

    #[test]
    fn only_a_semicolon_outside_comments_and_strings_ends_a_statement() {
        assert!(is_complete("SHOW STREAMS; -- it's a comment"));
        assert!(!is_complete("SHOW STREAMS -- later;") && !is_complete("SELECT 'a;"));
    }
}
