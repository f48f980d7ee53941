//! Checks that `docs/reference/connectors.md` matches the connectors' tables of settings. With `UPDATE_DOCS=1`, it writes the page.

use connect::config::{ConfigKey, DefaultValue, Validator};

const HEAD: &str = "# Connector settings

The settings of each [built-in connector](../connect.md#connectors), besides those that Kafka Connect has for all. This page is generated from
their definitions by `UPDATE_DOCS=1 cargo unit connectors reference`. A `*` in a name stands for any text.
";

fn row(key: &ConfigKey) -> String {
    let default = match key.default {
        DefaultValue::Required => "required".to_owned(),
        DefaultValue::Null | DefaultValue::Value("") => String::new(),
        DefaultValue::Value(value) => format!("`{value}`"),
    };
    let kind = match key.validator {
        Validator::OneOf(words) | Validator::OneOfAnyCase(words) => {
            words.iter().filter(|word| !word.is_empty()).copied().collect::<Vec<_>>().join(", ")
        }
        _ => format!("{:?}", key.kind).to_lowercase(),
    };
    let cells = [format!("`{}`", key.name), kind, default, key.doc.replace('*', "\\*").replace('<', "&lt;")];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|").replace('\n', " ")).join(" | "))
}

/// Builds the reference page, with a table of settings for each connector.
fn page() -> String {
    let (mut page, mut shown) = (HEAD.to_owned(), Vec::<(&str, Vec<String>)>::new());
    for plugin in crate::PLUGINS {
        let name = plugin.class.rsplit('.').next().unwrap();
        let classes: Vec<_> =
            [plugin.class].iter().chain(plugin.aliases).map(|class| format!("`{class}`")).collect();
        let mut rows: Vec<_> = plugin.keys.iter().map(row).collect();
        page += &format!("\n## {name}\n\n{}\n", classes.join(", "));

        // A connector that has all settings of an earlier one refers to it, and lists only the rest.
        if let Some((other, known)) =
            shown.iter().find(|(_, known)| known.iter().all(|row| rows.contains(row)))
        {
            rows.retain(|row| !known.contains(row));
            page += &format!(
                "\nIt has the settings of [{other}](#{}){}\n",
                other.to_lowercase(),
                if rows.is_empty() { "." } else { ", and these:" }
            );
        } else {
            shown.push((name, rows.clone()));
        }

        if !rows.is_empty() {
            page += &format!(
                "\n| Setting | Type or values | Default | Meaning |\n|---|---|---|---|\n{}",
                rows.concat()
            );
        }
    }
    page
}

#[test]
fn the_page_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/connectors.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, page()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page(),
        "run: UPDATE_DOCS=1 cargo unit connectors reference"
    );
}
