//! Applies the clauses of CREATE TABLE or ALTER TABLE to a definition.

use std::collections::HashSet;

use super::{Change, NewColumn, Placement, is_same};
use crate::mysql_cdc::columns::decode;
use crate::mysql_cdc::schema_history::{ColumnDefinition, TableDefinition, UniqueKey};

/// A column with its index in the old table.
type Tracked = (Option<usize>, ColumnDefinition);

/// Returns the definition after the clauses, or `None` if they do not fit the old definition, or if servers differ in
/// what they do.
pub(super) fn alter(old: &TableDefinition, changes: &[Change]) -> Option<TableDefinition> {
    let (mut default, mut conversion) = (None, None);
    for change in changes {
        match change {
            Change::DefaultCharset(charset) => default = Some(charset),
            Change::ConvertTo(charset) => conversion = Some(charset),
            _ => {}
        }
    }

    let charset = default.or(conversion).unwrap_or(&old.charset).clone();

    // `tracked` has each column with its index in the old table, if it had one. `declared` has the columns that the
    // clauses define.
    let (mut tracked, declared) = columns(old, changes)?;
    for (_, column) in tracked.iter_mut().filter(|(_, column)| column.is_string()) {
        // CONVERT TO replaces the character set of every column except the binary ones. Otherwise a column keeps its
        // own, or gets the table's default.
        let new = column
            .charset
            .clone()
            .filter(|charset| conversion.is_none() || charset == "binary")
            .unwrap_or_else(|| conversion.unwrap_or(&charset).clone());
        let is_declared = declared.iter().any(|other| other.definition.name == column.name);
        let old_charset = column.charset.replace(new.clone()).filter(|_| !is_declared);

        // The server does not convert existing labels: it reads their bytes in the new character set.
        for label in column.labels.iter_mut().filter(|_| old_charset.as_ref() != Some(&new)) {
            // In a character set without characters beyond the Basic Multilingual Plane, such characters of a new
            // label become `?`.
            if is_declared
                && !matches!(&*new, "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" | "binary")
            {
                *label = label.replace(|letter| letter > '\u{ffff}', "?");
            }
            let bytes = encode(old_charset.as_ref().unwrap_or(&new), label)?;
            *label = match decode(&new, &bytes) {
                // A SELECT returns the invalid bytes too.
                Err(_) if new == "utf8mb4" => String::from_utf8_lossy(&bytes).into_owned(),
                text => text.ok()?.into_owned(),
            };
        }

        // Two labels that have become equal by a lossy conversion could no longer be told apart.
        let mut damaged = column.labels.iter().filter(|label| label.contains(char::REPLACEMENT_CHARACTER));
        let mut distinct = HashSet::new();
        if !damaged.all(|label| distinct.insert(label)) {
            return None;
        }
    }

    let (primary, unique_keys) = keys(old, changes, &tracked)?;
    let columns = tracked.into_iter().map(|(_, column)| {
        let key = primary.iter().position(|name| *name == column.name).map(|index| index as i32);
        ColumnDefinition { key, ..column }
    });
    Some(TableDefinition { columns: columns.collect(), charset, unique_keys })
}

/// Returns the new columns, and the declarations that took effect, or `None` if the clauses do not fit the old table.
/// As in the server, clauses name the columns of the old table, and columns are added or moved after all others have
/// been changed.
///
/// A column's origin is its index in the old table, or `None` for an added column.
fn columns<'a>(old: &TableDefinition, changes: &'a [Change]) -> Option<(Vec<Tracked>, Vec<&'a NewColumn>)> {
    let find = |name: &str| old.columns.iter().position(|column| is_same(&column.name, name));
    let mut kept: Vec<_> = old.columns.iter().cloned().map(Some).collect();
    let mut declared: Vec<(Option<usize>, &NewColumn)> = Vec::new();
    for change in changes {
        match change {
            Change::DropColumn { name, if_present: true }
            | Change::ReplaceColumn { name, if_present: true, .. }
            | Change::RenameColumn { name, if_present: true, .. }
                if find(name).is_none() => {}
            Change::AddColumn { column, if_absent: true }
                if find(&column.definition.name).is_some()
                    || declared
                        .iter()
                        .any(|(_, other)| is_same(&other.definition.name, &column.definition.name)) => {}
            Change::AddColumn { column, .. } => declared.push((None, column)),
            Change::DropColumn { name, .. } => drop(kept[find(name)?].take()?),
            Change::RenameColumn { name, to, .. } => kept[find(name)?].as_mut()?.name.clone_from(to),
            Change::ReplaceColumn { name, column, .. } => {
                kept[find(name)?].replace(column.definition.clone())?;
                declared.push((find(name), column));
            }
            _ => {}
        }
    }

    let mut columns: Vec<Tracked> =
        kept.into_iter().enumerate().filter_map(|(index, column)| Some((Some(index), column?))).collect();
    for (origin, column) in
        declared.iter().filter(|(origin, column)| origin.is_none() || column.placement.is_some())
    {
        // A column with FIRST or AFTER leaves its old place first. An added column has none to leave.
        columns.retain(|(other_origin, _)| origin.is_none() || other_origin != origin);
        let index = match &column.placement {
            None => columns.len(),
            Some(Placement::First) => 0,
            Some(Placement::After(name)) => {
                columns.iter().position(|(_, other)| is_same(&other.name, name))? + 1
            }
        };
        columns.insert(index, (*origin, column.definition.clone()));
    }

    let mut names = HashSet::new();
    let are_distinct = columns.iter().all(|(_, column)| names.insert(column.name.to_lowercase()));
    are_distinct.then(|| (columns, declared.into_iter().map(|(_, column)| column).collect()))
}

/// Returns the columns of the primary key, and the unique keys, or `None` for an unknown column or a second primary
/// key. `columns` are the new columns, each with its index in the old table.
fn keys(
    old: &TableDefinition,
    changes: &[Change],
    columns: &[Tracked],
) -> Option<(Vec<String>, Vec<UniqueKey>)> {
    // A key follows a renamed column, and passes to a new column with the name of a dropped one.
    let successor = |name: &String| {
        let is_successor = |(origin, column): &&Tracked| {
            is_same(origin.map_or(&column.name, |index| &old.columns[index].name), name)
        };
        columns.iter().find(is_successor).map(|(_, column)| column.name.clone())
    };
    let resolve = |names: &[String]| -> Option<Vec<String>> {
        let declared_name = |name: &String| {
            columns
                .iter()
                .map(|(_, column)| &column.name)
                .find(|column_name| is_same(column_name, name))
                .cloned()
        };
        names.iter().map(declared_name).collect()
    };
    let is_dropped = |key: &str| {
        changes.iter().any(|change| matches!(change, Change::DropKey(name) if is_same(name, key)))
    };

    let mut primary: Vec<_> =
        old.columns.iter().filter(|column| column.key.is_some() && !is_dropped("PRIMARY")).collect();
    primary.sort_by_key(|column| column.key);
    let mut primary: Vec<_> = primary.iter().filter_map(|column| successor(&column.name)).collect();

    let mut unique = Vec::new();
    for key in old.unique_keys.iter().filter(|key| !is_dropped(&key.name)) {
        let renamed = changes.iter().find_map(|change| match change {
            Change::RenameKey { name, to } if is_same(name, &key.name) => Some(to),
            _ => None,
        });
        let columns: Vec<_> = key.columns.iter().filter_map(successor).collect();

        // A key goes with its last column. A key whose columns are unknown, and so empty, stays.
        if !columns.is_empty() || key.columns.is_empty() {
            unique.push(UniqueKey {
                name: renamed.unwrap_or(&key.name).clone(),
                columns,
                is_partial: key.is_partial,
            });
        }
    }

    for change in changes {
        match change {
            Change::AddPrimaryKey(names) if primary.is_empty() => primary = resolve(names)?,
            Change::AddPrimaryKey(_) => return None,
            Change::AddUniqueKey(key) => {
                add_key(&mut unique, UniqueKey { columns: resolve(&key.columns)?, ..key.clone() })
            }
            // IF EXISTS or IF NOT EXISTS applies to the column's key separately, and refers to the old table's keys.
            Change::AddColumn { column, if_absent: true }
            | Change::ReplaceColumn { column, if_present: true, .. }
                if column.is_primary || column.is_unique =>
            {
                let name = &column.definition.name;
                let columns = resolve(std::slice::from_ref(name))?;
                if column.is_primary && primary.is_empty() && !old.has_primary_key() {
                    primary.clone_from(&columns);
                }

                // The key is marked as partial because it may not exist: a non-unique key of that name would have
                // prevented it.
                if column.is_unique && !old.unique_keys.iter().any(|key| is_same(&key.name, name)) {
                    add_key(&mut unique, UniqueKey { columns, is_partial: true, ..UniqueKey::default() });
                }
            }
            Change::AddColumn { column, .. } | Change::ReplaceColumn { column, .. } => {
                let columns = vec![column.definition.name.clone()];
                if column.is_primary && !std::mem::replace(&mut primary, columns.clone()).is_empty() {
                    return None;
                }
                if column.is_unique {
                    add_key(&mut unique, UniqueKey { columns, ..UniqueKey::default() });
                }
            }
            _ => {}
        }
    }
    Some((primary, unique))
}

/// Adds a key, unless its name is taken. A key without a name is named after its first column.
fn add_key(keys: &mut Vec<UniqueKey>, mut key: UniqueKey) {
    let is_free = |name: &String| !keys.iter().any(|other| is_same(&other.name, name));
    if key.name.is_empty() {
        let first = key.columns.first().map_or("functional_index", String::as_str);
        let numbered = (2..100).map(|number| format!("{first}_{number}"));
        key.name = std::iter::once(first.to_owned()).chain(numbered).find(is_free).unwrap_or_default();
    }
    if is_free(&key.name) {
        keys.push(key);
    }
}

/// Encodes text in a character set. Returns `None` unless the character set is known to have all characters of the
/// text.
fn encode(charset: &str, text: &str) -> Option<Vec<u8>> {
    match charset {
        _ if text.contains(char::REPLACEMENT_CHARACTER) => None,
        "utf8mb3" | "ucs2" if text.chars().any(|letter| letter > '\u{ffff}') => None,
        "utf8mb4" | "utf8mb3" | "binary" => Some(text.into()),
        "ucs2" | "utf16" => Some(text.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        "utf16le" | "utf32" => None,
        _ if text.is_ascii() => Some(text.into()),
        _ => {
            let (bytes, _, is_lossy) = encoding_rs::Encoding::for_label(charset.as_bytes())?.encode(text);
            (!is_lossy).then(|| bytes.into_owned())
        }
    }
}
