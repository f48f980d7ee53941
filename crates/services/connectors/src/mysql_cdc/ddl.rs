//! Applies DDL statements to table definitions. A definition becomes unknown if a statement about it is not fully understood.

use std::collections::HashSet;
use std::sync::Arc;

use super::schema_history::{ColumnDefinition, Definitions, TableDefinition, TableName};
use super::statement::{Token, skip, table_name, tokens, without_settings};

const BINARY_TYPES: &[&str] = &[
    "BINARY",
    "VARBINARY",
    "TINYBLOB",
    "BLOB",
    "MEDIUMBLOB",
    "LONGBLOB",
    "UUID",
    "INET4",
    "INET6",
    "VECTOR",
];
const TEXT_TYPES: &[&str] =
    &["CHAR", "CHARACTER", "VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT", "LONG", "ENUM", "SET"];
/// The first words of items that are not columns and do not affect the key.
const INDEXES: &[&str] = &["INDEX", "KEY", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK", "PARTITION"];
/// The first words of ALTER TABLE clauses that change no column.
const OPTIONS: &[&str] = &[
    "ALGORITHM",
    "ALTER",
    "AUTO_INCREMENT",
    "AVG_ROW_LENGTH",
    "CHARACTER",
    "CHARSET",
    "CHECKSUM",
    "COALESCE",
    "COLLATE",
    "COMMENT",
    "COMPRESSION",
    "DEFAULT",
    "DISABLE",
    "DISCARD",
    "ENABLE",
    "ENCRYPTION",
    "ENGINE",
    "EXCHANGE",
    "FORCE",
    "IMPORT",
    "KEY_BLOCK_SIZE",
    "LOCK",
    "MAX_ROWS",
    "PARTITION",
    "REBUILD",
    "REMOVE",
    "REORGANIZE",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
    "TABLESPACE",
    "TRUNCATE",
];
const CONDITION: &[&str] = &["IF", "NOT", "EXISTS"];

/// The words of a statement and its default database, in lower case.
pub(super) struct Mentions {
    words: HashSet<String>,
    /// Whether some text could not be decoded, and so may be any name that is not ASCII.
    is_garbled: bool,
}

impl Mentions {
    pub(super) fn of(tokens: &[Token], database: &str) -> Self {
        let words: HashSet<_> =
            tokens.iter().map(|token| &*token.text).chain([database]).map(str::to_lowercase).collect();
        Self { is_garbled: words.iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER)), words }
    }

    pub(super) fn may_name(&self, (database, table): &TableName) -> bool {
        [table, database]
            .iter()
            .all(|name| self.words.contains(&name.to_lowercase()) || self.is_garbled && !name.is_ascii())
    }
}

/// Applies a statement that `classify` calls DDL. `database` is the session's default.
pub(super) fn apply(definitions: &mut Definitions, sql: &str, database: &str) {
    let all = tokens(sql, usize::MAX);
    let is_readable =
        !sql.contains("/*M!") && !all.iter().any(|token| token.text.contains(char::REPLACEMENT_CHARACTER));
    if !is_readable || statement(definitions, without_settings(&all), database).is_none() {
        let mentions = Mentions::of(&all, database);
        for (name, table) in &mut definitions.tables {
            table.take_if(|_| mentions.may_name(name));
        }
        let before_names =
            (0..all.len()).filter(|index| all[*index].is(&["TABLE", "EXISTS", "RENAME", "TO", "AS"]));
        let names = before_names.filter_map(|index| table_name(&all[index + 1..], database));
        definitions.tables.extend(names.map(|(name, _)| (name, None)));
    }
}

fn statement(definitions: &mut Definitions, tokens: &[Token], database: &str) -> Option<()> {
    let (verb, rest) = tokens.split_first()?;
    let is_unique = rest.iter().take(3).any(|token| token.is(&["UNIQUE"]));
    let (object, rest) =
        skip(rest, &["OR", "REPLACE", "ONLINE", "IGNORE", "UNIQUE", "FULLTEXT", "SPATIAL"]).split_first()?;
    let (is_conditional, rest) = (starts(rest, &["IF"]), skip(rest, CONDITION));
    match (&*verb.text.to_ascii_uppercase(), &*object.text.to_ascii_uppercase()) {
        (verb, "DATABASE" | "SCHEMA") => {
            if verb == "DROP" {
                definitions.tables.retain(|(own, _), _| own != database);
                definitions.charsets.remove(database);
            } else if !(is_conditional && definitions.charsets.contains_key(database)) {
                let charset = charset(rest)
                    .or_else(|| definitions.charsets.get("").filter(|_| verb == "CREATE").cloned());
                definitions.charsets.extend(charset.map(|charset| (database.to_owned(), charset)));
            }
        }
        ("CREATE", "TABLE") => {
            let (name, rest) = table_name(rest, database)?;
            // IF NOT EXISTS is logged even if it has no effect.
            if is_conditional && definitions.tables.keys().any(|other| is_same_table(other, &name)) {
                definitions.tables.entry(name).or_default();
            } else {
                let table = create(definitions, &name.0, rest, database);
                put(definitions, name, table);
            }
        }
        ("ALTER", "TABLE") => {
            let (name, rest) = table_name(rest, database)?;
            let table = take(definitions, &name).and_then(|table| alter(&table, rest));
            let is_rename = |clause: &&[Token]| {
                starts(clause, &["RENAME"]) && !starts(&clause[1..], &["COLUMN", "INDEX", "KEY"])
            };
            let name = match items(rest).into_iter().rfind(is_rename) {
                Some(clause) => table_name(skip(&clause[1..], &["TO", "AS"]), database)?.0,
                None => name,
            };
            put(definitions, name, table);
        }
        ("RENAME", "TABLE" | "TABLES") => {
            for pair in items(rest) {
                let (from, rest) = table_name(pair, database)?;
                let (to, _) =
                    table_name(rest.split_first().filter(|(word, _)| word.is(&["TO"]))?.1, database)?;
                let table = take(definitions, &from);
                put(definitions, to, table);
            }
        }
        ("DROP", "TABLE" | "TABLES") => {
            for item in items(rest) {
                take(definitions, &table_name(item, database)?.0);
            }
        }
        (_, "INDEX") => {
            let on = rest.iter().position(|token| token.is(&["ON"]))?;
            let name = table_name(&rest[on + 1..], database)?.0;
            let table = take(definitions, &name).filter(|_| !rest[0].text.eq_ignore_ascii_case("PRIMARY"));
            let table = table.map(|table| TableDefinition {
                has_unique_keys: table.has_unique_keys || is_unique,
                ..table
            });
            put(definitions, name, table);
        }
        _ => return None,
    }
    Some(())
}

/// Removes a table. Those whose names differ only in letter case become unknown, because some servers treat them as the same table.
fn take(definitions: &mut Definitions, name: &TableName) -> Option<TableDefinition> {
    let table = definitions.tables.remove(name);
    for (other, definition) in &mut definitions.tables {
        definition.take_if(|_| is_same_table(other, name));
    }
    table.flatten().map(Arc::unwrap_or_clone)
}

fn put(definitions: &mut Definitions, name: TableName, table: Option<TableDefinition>) {
    take(definitions, &name);
    definitions.tables.insert(name, table.map(Arc::new));
}

fn is_same_table(one: &TableName, other: &TableName) -> bool {
    is_same(&one.1, &other.1) && is_same(&one.0, &other.0)
}

fn is_same(one: &str, other: &str) -> bool {
    one.chars().flat_map(char::to_lowercase).eq(other.chars().flat_map(char::to_lowercase))
}

fn starts(tokens: &[Token], words: &[&str]) -> bool {
    tokens.first().is_some_and(|token| token.is(words))
}

/// The tokens outside parentheses, with their indexes.
fn outer(tokens: &[Token]) -> impl Iterator<Item = (usize, &Token)> {
    let mut depth = 0_i32;
    tokens.iter().enumerate().filter(move |(_, token)| {
        depth += i32::from(token.is(&["("])) - i32::from(token.is(&[")"]));
        depth == 0
    })
}

/// Splits at the commas outside parentheses.
fn items(tokens: &[Token]) -> Vec<&[Token]> {
    let ends =
        outer(tokens).filter(|(_, token)| token.is(&[","])).map(|(index, _)| index).chain([tokens.len()]);
    let mut start = 0;
    ends.map(|end| &tokens[std::mem::replace(&mut start, end + 1)..end])
        .filter(|item| !item.is_empty())
        .collect()
}

/// Splits `( … ) rest` into what is inside and the rest.
fn parenthesized(tokens: &[Token]) -> Option<(&[Token], &[Token])> {
    let (end, _) = outer(tokens).next().filter(|_| starts(tokens, &["("]))?;
    Some((&tokens[1..end], &tokens[end + 1..]))
}

/// The character set that options or attributes name, directly or by a collation.
fn charset(tokens: &[Token]) -> Option<String> {
    let after =
        |index: usize| skip(&tokens[index + 1..], &["SET", "="]).first().map(|name| name.text.to_lowercase());
    let is_charset = |(index, token): &(usize, &Token)| {
        token.is(&["CHARSET"]) || token.is(&["CHARACTER", "CHAR"]) && starts(&tokens[index + 1..], &["SET"])
    };
    outer(tokens).find(is_charset).and_then(|(index, _)| after(index)).or_else(|| {
        let collation = after(outer(tokens).find(|(_, token)| token.is(&["COLLATE"]))?.0)?;
        // MariaDB's uca1400 collations belong to any Unicode character set.
        collation.split('_').next().filter(|name| !name.starts_with("uca")).map(str::to_owned)
    })
}

fn create(
    definitions: &Definitions,
    own_database: &str,
    tokens: &[Token],
    database: &str,
) -> Option<TableDefinition> {
    let (inside, options) = parenthesized(tokens).unwrap_or((tokens, &[]));
    if starts(inside, &["LIKE"]) {
        return definitions.tables.get(&table_name(&inside[1..], database)?.0)?.as_deref().cloned();
    }
    if !starts(tokens, &["("]) || options.iter().any(|token| token.is(&["SELECT", "VERSIONING"])) {
        return None;
    }
    let charset = charset(options).or_else(|| definitions.charsets.get(own_database).cloned())?;
    let (mut table, mut key) = (TableDefinition { charset, ..TableDefinition::default() }, None);
    for item in items(inside) {
        let added = add(&mut table, &mut key, item)?;
        table.columns.extend(added.map(|(column, _)| column));
    }
    Some(finish(table, key))
}

/// Where a column goes.
enum Place<'a> {
    Unchanged,
    First,
    After(&'a str),
}

/// Reads an item of CREATE TABLE or of ADD. It returns a column, or notes a key.
fn add<'a>(
    table: &mut TableDefinition,
    key: &mut Option<Vec<String>>,
    item: &'a [Token],
) -> Option<Option<(ColumnDefinition, Place<'a>)>> {
    let kinds = ["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"];
    let item = if starts(item, &["CONSTRAINT"]) {
        &item[item.iter().position(|token| token.is(&kinds))?..]
    } else {
        item
    };
    if starts(item, &["PRIMARY"]) {
        let (parts, _) = parenthesized(&item[item.iter().position(|token| token.is(&["("]))?..])?;
        *key = Some(items(parts).iter().map(|part| part[0].text.clone()).collect());
    } else if starts(item, &["UNIQUE"]) {
        table.has_unique_keys = true;
    } else if starts(item, &["PERIOD", "SYSTEM", "VECTOR"])
        && starts(&item[1..], &["FOR", "VERSIONING", "INDEX", "KEY", "("])
    {
        return None;
    } else if !starts(item, INDEXES) {
        return column(table, key, item).map(Some);
    }
    Some(None)
}

/// Reads `name type attributes`.
fn column<'a>(
    table: &mut TableDefinition,
    key: &mut Option<Vec<String>>,
    tokens: &'a [Token],
) -> Option<(ColumnDefinition, Place<'a>)> {
    let (tokens, place) = match tokens {
        [rest @ .., word] if word.is(&["FIRST"]) => (rest, Place::First),
        [rest @ .., word, name] if word.is(&["AFTER"]) && rest.len() > 1 => (rest, Place::After(&name.text)),
        _ => (tokens, Place::Unchanged),
    };
    let [name, kind, attributes @ ..] = tokens else { return None };
    let end = attributes.iter().position(|token| token.is(&["REFERENCES"])).unwrap_or(attributes.len());
    let attributes = &attributes[..end];
    let has = |words: &[&str]| outer(attributes).any(|(_, token)| token.is(words));
    if has(&["VERSIONING"]) {
        return None;
    }
    let is_unique = has(&["UNIQUE"]) || has(&["SERIAL"]) || kind.is(&["SERIAL"]);
    table.has_unique_keys |= is_unique;
    if has(&["PRIMARY"]) || has(&["KEY"]) && !is_unique {
        *key = Some(vec![name.text.clone()]);
    }
    let charset = match () {
        () if kind.is(BINARY_TYPES) || has(&["VARBINARY", "BYTE"]) => Some("binary".to_owned()),
        () if kind.is(&["NATIONAL", "NCHAR", "NVARCHAR"]) => Some("utf8mb3".to_owned()),
        () if kind.is(&["JSON"]) => Some("utf8mb4".to_owned()),
        () if !kind.is(TEXT_TYPES) => None,
        () => charset(attributes)
            .or_else(|| has(&["ASCII"]).then(|| "latin1".to_owned()))
            .or_else(|| has(&["UNICODE"]).then(|| "ucs2".to_owned()))
            .or_else(|| Some(table.charset.clone())),
    };
    let label = |item: &&[Token]| match item {
        [label] if label.is_quoted => Some(label.text.trim_end_matches(' ').to_owned()),
        _ => None,
    };
    let labels = if kind.is(&["ENUM", "SET"]) {
        items(parenthesized(attributes)?.0).iter().map(label).collect::<Option<_>>()?
    } else {
        Vec::new()
    };
    let is_unsigned = has(&["UNSIGNED", "ZEROFILL"]) || kind.is(&["SERIAL"]);
    let column = ColumnDefinition {
        name: name.text.clone(),
        is_unsigned,
        is_point: kind.is(&["POINT"]),
        charset,
        labels,
        key: None,
    };
    Some((column, place))
}

/// Sets the primary key, if the statement has declared one.
fn finish(mut table: TableDefinition, key: Option<Vec<String>>) -> TableDefinition {
    if let Some(names) = key {
        for column in &mut table.columns {
            column.key = names.iter().position(|name| is_same(name, &column.name)).map(|place| place as i32);
        }
    }
    table.has_primary_key = table.columns.iter().any(|column| column.key.is_some());
    table
}

/// As in the server, clauses name the columns of the old table, and columns are added or moved after all others have been changed.
fn alter(old: &TableDefinition, tokens: &[Token]) -> Option<TableDefinition> {
    let order = outer(tokens).find(|(_, token)| token.is(&["ORDER"]));
    let clauses = items(&tokens[..order.map_or(tokens.len(), |(index, _)| index)]);
    let mut table = TableDefinition { columns: Vec::new(), ..old.clone() };
    let conversion = clauses.iter().find(|clause| starts(clause, &["CONVERT"]));
    for clause in clauses
        .iter()
        .filter(|clause| starts(clause, OPTIONS) && !starts(clause, &["ALTER"]))
        .chain(conversion)
    {
        table.charset = charset(clause).unwrap_or(table.charset);
    }
    let mut kept: Vec<_> = old.columns.iter().cloned().map(Some).collect();
    let (mut placed, mut key) = (Vec::new(), None);
    let find = |name: &Token| old.columns.iter().position(|column| is_same(&column.name, &name.text));
    for clause in &clauses {
        let (verb, rest) = clause.split_first()?;
        let (is_column, rest) = (starts(rest, &["COLUMN"]), skip(rest, &["COLUMN"]));
        let (is_conditional, rest) = (starts(rest, &["IF"]), skip(rest, CONDITION));
        match &*verb.text.to_ascii_uppercase() {
            "ADD" => {
                for item in parenthesized(rest).map_or_else(|| vec![rest], |(inside, _)| items(inside)) {
                    if !(is_conditional && find(item.first()?).is_some()) {
                        placed.extend(add(&mut table, &mut key, item)?);
                    }
                }
            }
            "DROP" if !is_column && starts(rest, &[INDEXES, &["PRIMARY", "CONSTRAINT"]].concat()) => {
                if rest.iter().any(|token| token.text.eq_ignore_ascii_case("PRIMARY")) {
                    key.get_or_insert_default();
                }
            }
            "DROP" | "MODIFY" | "CHANGE" if is_conditional && find(rest.first()?).is_none() => {}
            "DROP" => kept[find(rest.first()?)?] = None,
            word @ ("MODIFY" | "CHANGE") => {
                let index = find(rest.first()?)?;
                let (mut changed, place) =
                    column(&mut table, &mut key, &rest[usize::from(word == "CHANGE")..])?;
                changed.key = old.columns[index].key;
                kept[index] = None;
                match place {
                    Place::Unchanged => kept[index] = Some(changed),
                    place => placed.push((changed, place)),
                }
            }
            "RENAME" if is_column => kept[find(rest.first()?)?].as_mut()?.name.clone_from(&rest.get(2)?.text),
            "RENAME" => {}
            "CONVERT" if starts(rest, &["TO"]) => {}
            _ if verb.is(OPTIONS) => {}
            _ => return None,
        }
    }
    table.columns = kept.into_iter().flatten().collect();
    for (column, place) in placed {
        let index = match place {
            Place::Unchanged => table.columns.len(),
            Place::First => 0,
            Place::After(name) => table.columns.iter().position(|other| is_same(&other.name, name))? + 1,
        };
        table.columns.insert(index, column);
    }
    let texts = table.columns.iter_mut().filter_map(|column| column.charset.as_mut());
    for charset in texts.filter(|charset| conversion.is_some() && *charset != "binary") {
        charset.clone_from(&table.charset);
    }
    Some(finish(table, key)).filter(|table| table.charset != "default")
}
