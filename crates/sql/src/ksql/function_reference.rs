//! The list of all functions, for SHOW FUNCTIONS, DESCRIBE FUNCTION and the manual.

use crate::aggregates;
use crate::functions::{CATEGORIES, LAMBDAS};
use crate::ksql::catalog::Catalog;

pub(crate) struct Entry {
    pub(crate) name: String,
    /// SCALAR, AGGREGATE or TABLE.
    pub(crate) kind: &'static str,
    pub(crate) category: &'static str,
    /// The signatures, separated by semicolons.
    pub(crate) signatures: String,
    pub(crate) about: String,
}

/// Returns all built-in and user-defined functions, ordered by category.
pub(crate) fn all(catalog: &Catalog) -> Vec<Entry> {
    let entry = |kind, category, (name, signatures, about): (&str, &str, &str)| Entry {
        name: name.to_owned(),
        kind,
        category,
        signatures: signatures.to_owned(),
        about: about.to_owned(),
    };

    let scalars = CATEGORIES.iter().flat_map(|(category, all)| {
        all.iter()
            .map(move |scalar| entry("SCALAR", category, (scalar.name, scalar.signatures, scalar.about)))
    });
    let lambdas = LAMBDAS.iter().map(|lambda| entry("SCALAR", "LAMBDA", *lambda));
    let aggregates = aggregates::names().filter_map(aggregates::find).map(|function| {
        entry("AGGREGATE", "AGGREGATE", (function.name, function.signatures, function.about))
    });
    let tables = crate::table_functions::table_functions().map(|function| entry("TABLE", "TABLE", function));
    let users = catalog.functions.values().map(|function| {
        entry(
            "SCALAR",
            "USER",
            (
                &function.name,
                &function.signature(),
                function.sql.as_deref().unwrap_or("A Rust function of the server."),
            ),
        )
    });

    scalars.chain(lambdas).chain(aggregates).chain(tables).chain(users).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_function_reference_is_current() {
        let mut page = "# SQL functions\n\nThe built-in functions of [SQL](../sql.md). `T`, `K`, `V` and other single letters stand for any type.\n\
                        This page is generated: `UPDATE_TRANSCRIPTS=1 cargo unit sql function_reference`.\n".to_owned();
        for entries in all(&Catalog::default()).chunk_by(|a, b| a.category == b.category) {
            let (first, rest) = entries[0].category.split_at(1);
            page += &format!(
                "\n## {first}{}\n\n| Function | Signatures | Description |\n|---|---|---|\n",
                rest.to_lowercase()
            );
            for Entry { name, signatures, about, .. } in entries {
                let signatures: Vec<String> =
                    signatures.split(';').map(|signature| format!("`{}`", signature.trim())).collect();
                page +=
                    &format!("| {name} | {} | {} |\n", signatures.join("<br>"), about.replace('|', "\\|"));
            }
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/sql-functions.md");
        if std::env::var_os("UPDATE_TRANSCRIPTS").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).is_ok_and(|stored| stored == page),
            "set UPDATE_TRANSCRIPTS=1 to regenerate {path}"
        );
    }
}
