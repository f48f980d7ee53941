//! The grammar of DDL statements about tables and databases. Only parentheses that cannot define a column are skipped:
//! expressions and partition definitions.
//!
//! Invariant: [`parse`] returns a statement only if it has consumed every token.

use super::column_parser::{charset_clause, column, references};
use super::{Change, Ddl};
use crate::mysql_cdc::lexer::{Dialect, Tokens};
use crate::mysql_cdc::schema_history::UniqueKey;

/// Options with a value that affects no column.
const OPTIONS: &[&str] = &[
    "ALGORITHM|LOCK|AUTO_INCREMENT|AUTOEXTEND_SIZE|AVG_ROW_LENGTH|CHECKSUM|TABLE_CHECKSUM|COMMENT|COMPRESSION",
    "CONNECTION|DELAY_KEY_WRITE|ENCRYPTION|ENGINE|ENGINE_ATTRIBUTE|INSERT_METHOD|KEY_BLOCK_SIZE|MAX_ROWS|MIN_ROWS",
    "PACK_KEYS|PASSWORD|ROW_FORMAT|SECONDARY_ENGINE|SECONDARY_ENGINE_ATTRIBUTE|STATS_AUTO_RECALC|STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES|TABLESPACE|STORAGE|PAGE_CHECKSUM|PAGE_COMPRESSED|PAGE_COMPRESSION_LEVEL|TRANSACTIONAL",
    "ENCRYPTED|ENCRYPTION_KEY_ID|PARTITIONS|SUBPARTITIONS",
    "DATA|INDEX DIRECTORY",
    "READ ONLY",
];

/// Parses one statement. `database` is the session's default database.
pub(super) fn parse(mut input: Tokens<'_>, database: &str, dialect: Dialect) -> Option<Ddl> {
    input.skip_settings();
    let ddl = statement(&mut input, database, dialect)?;
    input.accept(";");
    input.0.is_empty().then_some(ddl)
}

/// Reads one statement, or returns `None` if it does not parse. `database` is the session's default database.
///
/// In a phrase, `|` separates the choices for one word. `accept` consumes a phrase if it follows, and `require` fails
/// if it does not. `lock_timeout` skips MariaDB's `NOWAIT` or `WAIT n`.
fn statement(input: &mut Tokens<'_>, database: &str, dialect: Dialect) -> Option<Ddl> {
    if input.accept_any(&["CREATE OR REPLACE", "CREATE"]) {
        create(input, database, dialect)
    } else if input.accept("ALTER DATABASE|SCHEMA") {
        let is_unnamed = input.starts_with("DEFAULT|CHARACTER|COLLATE|READ");
        let name = if is_unnamed { database.to_owned() } else { input.identifier()? };
        Some(Ddl::AlterDatabase { name, changes: options(input)? })
    } else if input.accept("ALTER") {
        while input.accept("ONLINE|IGNORE") {}
        input.require("TABLE")?;
        input.accept("IF EXISTS");
        let (name, mut changes) = (input.table_name(database)?, Vec::new());
        lock_timeout(input);
        while !input.0.is_empty() && !input.starts_with(";") {
            changes.extend(alter_clause(input, database, dialect)?);
            input.accept(",");
        }
        Some(Ddl::AlterTable { name, changes })
    } else if input.accept("RENAME TABLE|TABLES") {
        let pair = |input: &mut Tokens<'_>| {
            let from = input.table_name(database)?;
            lock_timeout(input);
            input.require("TO")?;
            Some((from, input.table_name(database)?))
        };
        input.list(pair).map(Ddl::RenameTables)
    } else if input.accept("DROP TABLE|TABLES|SEQUENCE") {
        input.accept("IF EXISTS");
        let names = input.list(|input| input.table_name(database))?;
        lock_timeout(input);
        input.accept("RESTRICT|CASCADE");
        Some(Ddl::DropTables(names))
    } else if input.accept("DROP INDEX") {
        input.accept("IF EXISTS");
        let changes = vec![Change::DropKey(input.identifier()?)];
        input.require("ON")?;
        let name = input.table_name(database)?;
        lock_timeout(input);
        options(input).map(|_| Ddl::AlterTable { name, changes })
    } else {
        input.require("DROP DATABASE|SCHEMA")?;
        input.accept("IF EXISTS");
        input.identifier().map(Ddl::DropDatabase)
    }
}

/// Reads the rest of a statement that begins with CREATE: a database, a sequence, a table or an index.
fn create(input: &mut Tokens<'_>, database: &str, dialect: Dialect) -> Option<Ddl> {
    if input.accept("DATABASE|SCHEMA") {
        let if_absent = input.accept("IF NOT EXISTS");
        return Some(Ddl::CreateDatabase { name: input.identifier()?, if_absent, changes: options(input)? });
    }

    // A sequence of MariaDB counts as a table without columns, so its options are skipped.
    if input.accept("SEQUENCE") {
        let (if_absent, name) = (input.accept("IF NOT EXISTS"), input.table_name(database)?);
        while input.value().is_some() || input.accept("=|-|+") {}
        return Some(Ddl::CreateTable { name, if_absent, like: None, changes: Vec::new() });
    }

    if input.accept("TABLE") {
        let (if_absent, name) = (input.accept("IF NOT EXISTS"), input.table_name(database)?);
        if input.accept_any(&["LIKE", "( LIKE"]) {
            let like = Some(input.table_name(database)?);
            input.accept(")");
            return Some(Ddl::CreateTable { name, if_absent, like, changes: Vec::new() });
        }

        // `false` says that the columns have no IF NOT EXISTS.
        let mut changes = input.parenthesized_list(|input| element(input, false, dialect))?.concat();
        changes.extend(options(input)?);

        // MySQL appends these words to the CREATE TABLE that it logs for CREATE TABLE … SELECT.
        input.accept("START TRANSACTION");
        return Some(Ddl::CreateTable { name, if_absent, like: None, changes });
    }

    let is_unique = input.accept("UNIQUE");
    input.accept("FULLTEXT|SPATIAL|VECTOR");
    input.require("INDEX")?;
    let head = key_head(input)?;
    input.require("ON")?;
    let (name, key) = (input.table_name(database)?, key_parts(input, head)?);
    options(input)?;

    // Only unique keys are tracked, so any other index changes nothing.
    Some(Ddl::AlterTable {
        name,
        changes: is_unique.then_some(Change::AddUniqueKey(key)).into_iter().collect(),
    })
}

/// Skips MariaDB's `NOWAIT` or `WAIT n`.
fn lock_timeout(input: &mut Tokens<'_>) {
    if !input.accept("NOWAIT") && input.accept("WAIT") {
        input.value();
    }
}

/// Reads any number of options of a table or a database, including its partitioning.
fn options(input: &mut Tokens<'_>) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    loop {
        let before = *input;
        input.accept(",");
        input.accept("DEFAULT");
        if let Some(charset) = charset_clause(input) {
            changes.extend(charset.map(Change::DefaultCharset));
        } else if input.accept("PARTITION|SUBPARTITION BY") {
            input.accept("LINEAR");
            input.require("HASH|KEY|RANGE|LIST")?;
            input.accept_any(&["COLUMNS", "ALGORITHM = 1|2"]);
            input.group()?;
        } else if input.accept_any(OPTIONS) {
            input.accept("=");
            input.value()?;
        } else if input.starts_with("( PARTITION") {
            input.group()?;
        } else {
            *input = before;
            return Some(changes);
        }
    }
}

/// Reads a column, an index or a constraint. `if_absent` tells whether IF NOT EXISTS preceded it. The result is empty
/// for an element that is neither a column nor a primary or unique key.
fn element(input: &mut Tokens<'_>, if_absent: bool, dialect: Dialect) -> Option<Vec<Change>> {
    let mut symbol = String::new();
    if input.accept_any(&["CONSTRAINT IF NOT EXISTS", "CONSTRAINT"])
        && !input.starts_with("PRIMARY|UNIQUE|FOREIGN|CHECK")
    {
        symbol = input.identifier()?;
    }
    let mut key = |input: &mut Tokens<'_>| {
        let mut head = key_head(input)?;
        if head.name.is_empty() {
            head.name = std::mem::take(&mut symbol);
        }
        key_parts(input, head)
    };

    // `PRIMARY KEY IF NOT EXISTS` is not parsed, which makes the table's definition unknown.
    if input.starts_with("PRIMARY KEY IF") {
        return None;
    } else if input.accept("PRIMARY KEY") {
        return Some(vec![Change::AddPrimaryKey(key(input)?.columns)]);
    } else if input.accept_any(&["UNIQUE INDEX|KEY", "UNIQUE"]) {
        return Some(vec![Change::AddUniqueKey(key(input)?)]);
    } else if input.accept_any(&["FULLTEXT|SPATIAL|VECTOR INDEX|KEY", "FULLTEXT|SPATIAL|INDEX|KEY"]) {
        key(input)?;
    } else if input.accept("FOREIGN KEY") {
        key(input)?;
        references(input)?;
    } else if input.accept("CHECK") {
        input.group()?;
        input.accept_any(&["NOT ENFORCED", "ENFORCED"]);
    } else {
        return Some(vec![Change::AddColumn { column: column(input, dialect)?, if_absent }]);
    }
    Some(Vec::new())
}

/// Reads what precedes the columns of a key. The key's name may be empty.
fn key_head(input: &mut Tokens<'_>) -> Option<UniqueKey> {
    let is_partial = input.accept("IF NOT EXISTS");
    let name = if input.starts_with("(|USING") { String::new() } else { input.identifier()? };
    input.accept("USING|TYPE BTREE|HASH|RTREE");
    Some(UniqueKey { name, columns: Vec::new(), is_partial })
}

/// Reads the columns and the options of a key.
fn key_parts(input: &mut Tokens<'_>, head: UniqueKey) -> Option<UniqueKey> {
    let UniqueKey { name, mut is_partial, .. } = head;
    let parts = input.parenthesized_list(|input| {
        let column = input.identifier();
        is_partial |= input.group().is_some();
        input.accept("ASC|DESC");
        Some(column)
    })?;

    lock_timeout(input);
    loop {
        if input.accept_any(&["KEY_BLOCK_SIZE|USING|TYPE|COMMENT|ENGINE_ATTRIBUTE", "WITH PARSER"]) {
            input.accept("=");
            input.value()?;
        } else if !input.accept_any(&["VISIBLE|INVISIBLE|IGNORED", "NOT IGNORED"]) {
            return Some(UniqueKey { name, columns: parts.into_iter().flatten().collect(), is_partial });
        }
    }
}

/// Reads one clause of ALTER TABLE.
fn alter_clause(input: &mut Tokens<'_>, database: &str, dialect: Dialect) -> Option<Vec<Change>> {
    let mut ahead = *input;
    if neutral_clause(&mut ahead).is_some() {
        *input = ahead;
        return Some(Vec::new());
    }

    let keeps_name = input.starts_with("MODIFY");
    let change = if input.accept_any(&["ADD COLUMN", "ADD"]) {
        let if_absent = input.accept("IF NOT EXISTS");
        let element = |input: &mut Tokens<'_>| element(input, if_absent, dialect);
        return if input.starts_with("(") {
            Some(input.parenthesized_list(element)?.concat())
        } else {
            element(input)
        };
    } else if input.accept("DROP PRIMARY KEY") {
        Change::DropKey("PRIMARY".to_owned())
    } else if input.accept("DROP INDEX|KEY|CONSTRAINT") {
        input.accept("IF EXISTS");
        Change::DropKey(input.identifier()?)
    } else if input.accept_any(&["DROP COLUMN", "DROP"]) {
        let change = Change::DropColumn { if_present: input.accept("IF EXISTS"), name: input.identifier()? };
        input.accept("RESTRICT|CASCADE");
        change
    } else if input.accept_any(&["MODIFY|CHANGE COLUMN", "MODIFY|CHANGE"]) {
        let if_present = input.accept("IF EXISTS");

        // MODIFY has the name only once, so it is read from a copy of the tokens, and again with the definition.
        let name = if keeps_name { Tokens(input.0).identifier()? } else { input.identifier()? };
        Change::ReplaceColumn { name, column: column(input, dialect)?, if_present }
    } else if input.accept("RENAME COLUMN") {
        let (if_present, name) = (input.accept("IF EXISTS"), input.identifier()?);
        input.require("TO")?;
        Change::RenameColumn { name, to: input.identifier()?, if_present }
    } else if input.accept("RENAME INDEX|KEY") {
        let name = input.identifier()?;
        input.require("TO")?;
        Change::RenameKey { name, to: input.identifier()? }
    } else if input.accept_any(&["RENAME TO|AS|=", "RENAME"]) {
        Change::RenameTable(input.table_name(database)?)
    } else if input.accept("CONVERT TO") {
        Change::ConvertTo(charset_clause(input)??)
    } else {
        // Anything else must be table options, of which at least one token has to be consumed.
        let length = input.0.len();
        return options(input).filter(|_| input.0.len() < length);
    };
    Some(vec![change])
}

/// Reads a clause of ALTER TABLE that changes no column and no unique key.
fn neutral_clause(input: &mut Tokens<'_>) -> Option<()> {
    const PARTITIONS: &str =
        "ADD|DROP|DISCARD|IMPORT|TRUNCATE|COALESCE|REORGANIZE|ANALYZE|OPTIMIZE|REBUILD|REPAIR PARTITION";
    if input.accept(PARTITIONS) {
        input.accept_any(&["IF EXISTS", "IF NOT EXISTS", "PARTITIONS"]);
        input.list(Tokens::identifier);
        input.accept("INTO|TABLESPACE");
        input.group();
    } else if input.accept("EXCHANGE PARTITION") {
        input.identifier()?;
        input.require("WITH TABLE")?;
        input.table_name("")?;
    } else if input.accept_any(&["DROP FOREIGN KEY", "DROP CHECK", "ALTER INDEX|KEY|CHECK|CONSTRAINT"]) {
        input.accept("IF EXISTS");
        input.identifier()?;
        input.accept_any(&["VISIBLE|INVISIBLE|IGNORED|ENFORCED", "NOT IGNORED|ENFORCED"]);
    } else if input.accept_any(&["ALTER COLUMN", "ALTER"]) {
        input.accept("IF EXISTS");
        input.identifier()?;
        if !input.accept_any(&["DROP DEFAULT", "SET VISIBLE|INVISIBLE"]) {
            input.require("SET DEFAULT")?;
            super::column_parser::default_value(input)?;
        }
    } else if input.accept("ORDER BY") {
        input.list(|input| input.identifier().map(|_| input.accept("ASC|DESC")))?;
    } else {
        let others = [
            "FORCE",
            "ENABLE|DISABLE KEYS",
            "DISCARD|IMPORT TABLESPACE",
            "WITH|WITHOUT VALIDATION",
            "REMOVE PARTITIONING",
        ];
        return input.accept_any(&others).then_some(());
    }
    Some(())
}
