//! Classifies the SQL statements of the binlog by their first words.

use super::lexer::{Dialect, Tokens, tokens};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    Begin,
    Commit,
    Savepoint(String),
    /// A rollback of the transaction, or to a savepoint. If something cannot be undone, the server logs the rollback
    /// after the rows that it undoes.
    Rollback(Option<String>),
    /// The commit of an XA transaction that was prepared earlier, with its id.
    XaCommit(String),
    XaRollback(String),
    /// A change that was logged as a statement, with the tables that it may change.
    Change(Vec<Name>),
    Truncate(Name),
    /// DDL for a table or, if `table` is empty, for a database.
    Ddl(Name),
    /// CREATE TABLE with rows that were not logged.
    CreateAsSelect(Name),
    /// A call of a stored function that changed rows without logging them, with the function's name.
    FunctionCall(Name),
    /// A statement that changes neither rows nor the definition of a table.
    Other,
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) database: String,
    pub(super) table: String,
}

/// The most tokens that are read of an INSERT. Its table comes within these, and splitting a long INSERT is costly.
const INSERT_TOKENS_MAX: usize = 100;

fn table(mut input: Tokens<'_>, database: &str) -> Option<Name> {
    while input.accept("LOW_PRIORITY|HIGH_PRIORITY|DELAYED|IGNORE|INTO|FROM|TABLE|IF|NOT|EXISTS|(") {}
    input.table_name(database).map(|(database, table)| Name { database, table })
}

/// Classifies a statement. `database` is the session's default database.
pub(super) fn classify(sql: &str, database: &str, dialect: Dialect) -> Statement {
    // The server generates these statements, so they have one spelling.
    if sql == "BEGIN" {
        return Statement::Begin;
    } else if let Some(id) = sql.strip_prefix("XA COMMIT ") {
        return Statement::XaCommit(id.to_owned());
    } else if let Some(id) = sql.strip_prefix("XA ROLLBACK ") {
        return Statement::XaRollback(id.to_owned());
    }

    // Only the start of an insert is needed for its table. `skip_settings` skips MariaDB's `SET STATEMENT … FOR`.
    let is_insert = tokens(sql, dialect).next().is_some_and(|verb| verb.is("INSERT|REPLACE"));
    let all: Vec<_> =
        tokens(sql, dialect).take(if is_insert { INSERT_TOKENS_MAX } else { usize::MAX }).collect();
    let mut input = Tokens(&all);
    input.skip_settings();
    let Some(verb) = input.value() else { return Statement::Unknown };

    let last = || all.last().map(|name| name.text.to_lowercase());
    let statement = match &*verb.to_ascii_uppercase() {
        "BEGIN" | "START" => Some(Statement::Begin),
        "XA" if input.starts_with("START|BEGIN") => Some(Statement::Begin),
        "SAVEPOINT" => last().map(Statement::Savepoint),
        "ROLLBACK" => Some(Statement::Rollback(last().filter(|_| input.starts_with("TO")))),
        "COMMIT" => Some(Statement::Commit),
        "INSERT" | "REPLACE" => table(input, database).map(|name| Statement::Change(vec![name])),
        "LOAD" => input
            .skip_past("INTO TABLE")
            .and_then(|()| table(input, database))
            .map(|name| Statement::Change(vec![name])),
        "UPDATE" | "DELETE" | "WITH" => Some(Statement::Change(joined_tables(input, database))),

        // The server logs these statements only for a call of a stored function that changes data.
        "SELECT" | "DO" => table(input, database).map(Statement::FunctionCall),
        "TRUNCATE" => table(input, database).map(Statement::Truncate),
        "CREATE" | "ALTER" | "DROP" | "RENAME" => ddl(input, database),
        "XA" | "GRANT" | "REVOKE" | "SET" | "FLUSH" | "ANALYZE" | "OPTIMIZE" | "REPAIR" | "RELEASE" => {
            Some(Statement::Other)
        }
        _ => None,
    };
    statement.unwrap_or(Statement::Unknown)
}

/// Returns the tables before the SET or WHERE clause.
fn joined_tables(mut input: Tokens<'_>, database: &str) -> Vec<Name> {
    let (mut names, mut depth) = (Vec::from_iter(table(input, database)), 0_i64);
    while let Some(token) = input.0.split_off_first().filter(|token| depth > 0 || !token.is("SET|WHERE")) {
        depth += i64::from(token.is("(")) - i64::from(token.is(")"));
        if token.is(",|JOIN|STRAIGHT_JOIN|FROM|USING|UPDATE") {
            names.extend(table(input, database));
        }
    }
    names
}

fn ddl(mut input: Tokens<'_>, database: &str) -> Option<Statement> {
    const OTHER_OBJECTS: &[&str] = &[
        "TEMPORARY|USER|ROLE|VIEW|ALGORITHM|DEFINER|SQL|TRIGGER|FUNCTION|AGGREGATE|PROCEDURE|PACKAGE|EVENT",
        "SERVER|TABLESPACE|UNDO|LOGFILE|INSTANCE|REFERENCE|LIBRARY",
    ];
    while input.accept("OR|REPLACE|ONLINE|IGNORE|UNIQUE|FULLTEXT|SPATIAL|VECTOR") {}
    if input.accept("TABLE|TABLES|SEQUENCE") {
        let has_query = input.0.windows(2).any(|pair| !pair[0].is(".") && pair[1].is("SELECT"));
        table(input, database).map(if has_query { Statement::CreateAsSelect } else { Statement::Ddl })
    } else if input.accept("INDEX") {
        input.skip_past("ON")?;
        table(input, database).map(Statement::Ddl)
    } else if input.accept("DATABASE|SCHEMA") {
        // The event of such a statement has the database that it names as its default.
        Some(Statement::Ddl(Name { database: database.to_owned(), table: String::new() }))
    } else {
        input.accept_any(OTHER_OBJECTS).then_some(Statement::Other)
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
            ("'", Statement::Unknown),
            ("--\n-- Move b\n--\talter\nalter table t drop b", Statement::Ddl(name("db", "t"))),
            ("LOAD DATA INFILE 'f' INTO TABLE x.t", Statement::Change(vec![name("x", "t")])),
        ] {
            assert_eq!(classify(sql, "db", Dialect::default()), expected, "{sql}");
        }
    }
}
