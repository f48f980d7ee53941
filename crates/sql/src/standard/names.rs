//! The names and types that standard SQL shows. ksqlDB folds names to upper case, and PostgreSQL to lower case. This
//! module does no I/O.

use std::collections::BTreeSet;

use standard_sql::Statement;

use crate::data::schema::is_window_bound;
use crate::data::types::{Field, SqlType};
use crate::ksql::catalog::Source;
use crate::ksql::streaming_query::{Columns, Part};

/// Folds a name in upper case to lower case, unless the lower-case name is taken. Any other name was quoted, and stays
/// as it is.
pub(crate) fn folded(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let lower = name.to_lowercase();
    if lower.to_uppercase() == name && !is_taken(&lower) { lower } else { name.to_owned() }
}

fn folded_fields(fields: &[Field]) -> Vec<Field> {
    let names: BTreeSet<&str> = fields.iter().map(|field| &*field.name).collect();
    let fold = |field: &Field| Field {
        name: folded(&field.name, |name| names.contains(name)),
        kind: folded_type(&field.kind),
    };
    fields.iter().map(fold).collect()
}

pub(crate) fn folded_type(kind: &SqlType) -> SqlType {
    match kind {
        SqlType::Array(item) => SqlType::array(folded_type(item)),
        SqlType::Map(key, value) => SqlType::map(folded_type(key), folded_type(value)),
        SqlType::Struct(fields) => SqlType::Struct(folded_fields(fields).into()),
        other => other.clone(),
    }
}

/// The columns of a source, keys first, and the slot of each in the rows of a scan.
pub(crate) fn columns(source: &Source, system: &[&str]) -> (Vec<Field>, Vec<usize>) {
    let scope = Columns::of(source, &source.name).1.0;

    // The order is keys, window bounds, values, and then the system columns that are named in `system`.
    let rank = |slot: &usize| match (scope[*slot].part, &*scope[*slot].name) {
        (Part::Key, _) => Some(0),
        (Part::Pseudo, name) if is_window_bound(name) => Some(1),
        (Part::Pseudo, name) => system.contains(&&*name.to_lowercase()).then_some(3),
        _ => Some(2),
    };
    let mut slots: Vec<usize> = (0..scope.len()).filter(|slot| rank(slot).is_some()).collect();
    slots.sort_by_key(rank);

    let field = |slot: &usize| {
        let (name, kind) = (scope[*slot].name.clone(), scope[*slot].kind.clone());
        match scope[*slot].part {
            Part::Pseudo if name == "ROWTIME" || is_window_bound(&name) => {
                Field { name, kind: SqlType::Timestamp }
            }
            _ if Statement::SYSTEM_COLUMNS.contains(&&*name) => Field { name: name + "_", kind },
            _ => Field { name, kind },
        }
    };
    (folded_fields(&slots.iter().map(field).collect::<Vec<_>>()), slots)
}
