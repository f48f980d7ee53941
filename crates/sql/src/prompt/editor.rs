//! The line editor: multi-line statements up to a semicolon, with history and completion.

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{Context, Helper};

use crate::functions::{CATEGORIES, LAMBDAS};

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

/// Words that stand alone on a line.
const COMMANDS: &[&str] =
    &["exit", "quit", "help", "clear", "version", "dialect", "output", "server", "run script"];

#[derive(Default)]
struct Known(Vec<String>);

impl Helper for Known {}
impl Highlighter for Known {}

impl Hinter for Known {
    type Hint = String;
}

/// Whether the text is a command, or a statement with its end.
fn is_complete(text: &str) -> bool {
    use crate::syntax::lexer::{Token, tokens};
    let text = text.trim();
    let first = text.to_lowercase();
    // An open string or comment needs more input. Any other mistake is reported when the statement runs.
    let ends = match tokens(text) {
        Ok(tokens) => tokens
            .iter()
            .rfind(|placed| placed.token != Token::End)
            .is_none_or(|last| last.token == Token::Symbol(";")),
        Err(error) => text.ends_with(';') && !error.message.contains("no end"),
    };
    ends || COMMANDS.iter().any(|command| first == *command || first.starts_with(&format!("{command} ")))
}

impl Validator for Known {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(if is_complete(context.input()) {
            ValidationResult::Valid(None)
        } else {
            ValidationResult::Incomplete
        })
    }
}

/// Where the word before the cursor begins, and what it could become.
fn completions(known: &[String], line: &str) -> (usize, Vec<String>) {
    let start = line.trim_end_matches(|c: char| c.is_alphanumeric() || c == '_').len();
    let begun = line[start..].to_uppercase();
    if begun.is_empty() {
        return (start, Vec::new());
    }
    // Prefer the continuation of a multi-word keyword.
    let before = line[..start].split_whitespace().last().unwrap_or_default();
    let pairs = WORDS.iter().filter_map(|words| words.split_once(' '));
    let rests = pairs.filter(|(first, rest)| first.eq_ignore_ascii_case(before) && rest.starts_with(&begun));
    let rests: Vec<String> = rests.map(|(_, rest)| rest.to_owned()).collect();
    let functions = CATEGORIES.iter().flat_map(|(_, all)| all.iter().map(|one| one.name));
    let all = known.iter().map(String::as_str).chain(WORDS.iter().copied()).chain(functions);
    let all = all.chain(LAMBDAS.iter().map(|(name, ..)| *name));
    let mut found: Vec<String> =
        all.filter(|word| word.to_uppercase().starts_with(&begun)).map(str::to_owned).collect();
    found.sort();
    found.dedup();
    found.retain(|word| !rests.contains(word));
    (start, [rests, found].concat())
}

impl Completer for Known {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(completions(&self.0, &line[..at]))
    }
}

pub(super) struct Editor(rustyline::Editor<Known, FileHistory>);

fn history() -> Option<std::path::PathBuf> {
    std::env::var_os("HOME").map(|home| std::path::Path::new(&home).join(".ottla_sql_history"))
}

impl Editor {
    pub(super) fn open(names: Vec<String>) -> Result<Self, ReadlineError> {
        let mut editor = rustyline::Editor::new()?;
        editor.set_helper(Some(Known(names)));
        if let Some(file) = history() {
            let _ = editor.load_history(&file);
        }
        Ok(Self(editor))
    }

    pub(super) fn learn(&mut self, names: Vec<String>) {
        self.0.set_helper(Some(Known(names)));
    }

    /// Returns the next input, or `None` at EOF.
    pub(super) fn line(&mut self) -> Option<String> {
        match self.0.readline("sql> ") {
            Ok(line) => {
                let _ = self.0.add_history_entry(line.trim());
                if let Some(file) = history() {
                    let _ = self.0.save_history(&file);
                }
                Some(line)
            }
            // Ctrl-C discards the current input.
            Err(ReadlineError::Interrupted) => Some(String::new()),
            Err(_) => None,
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
