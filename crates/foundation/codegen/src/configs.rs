//! Turns `defs/configs/*.def` into the static tables of `base::config` and the structs that hold their values.
//!
//! `defs/configs/broker.def` explains the notation. Each table is validated before anything is emitted:
//! defaults match their types, synonyms exist and have compatible types, and names are unique.

use std::collections::BTreeMap;
use std::path::Path;

use crate::error::Error;
use crate::output;

mod emit;
mod parse;
#[cfg(test)]
mod tests;

/// One `.def` file.
#[derive(Debug)]
struct Table {
    /// The name of the struct to emit, and which configs become its fields.
    record: Option<(String, Fields)>,
    /// The configs, in the order of the file.
    configs: Vec<Config>,
}

/// Which configs of a table become fields of its struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fields {
    /// Only the configs that are marked `built`, which are those that have an effect in Ottla.
    Built,
    All,
}

/// One config, as its table defines it.
#[derive(Debug)]
struct Config {
    line: usize,
    section: String,
    name: String,
    kind: Kind,
    /// The default, as Kafka prints it.
    default: Default,
    check: Check,
    mode: Mode,
    listener: bool,
    importance: Importance,
    internal: bool,
    /// The Rust type of the struct's field, if that is not the usual type for the config's kind.
    field: Option<String>,
    /// Whether the config has an effect in Ottla.
    built: bool,
    /// Whether the config is read only at startup, so that dynamic updates have no effect.
    at_start: bool,
    /// Why the config has no use in Ottla.
    not_applicable: Option<String>,
    /// `or`: the config's synonyms in the same table.
    synonyms: Vec<String>,
    /// `from`: the broker configs that this config inherits from, each with the factor that converts its unit to this
    /// config's unit.
    inherits: Vec<(String, i64)>,
    doc: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Default {
    Required,
    Null,
    Text(String),
}

/// The rule by which a config's value is validated.
#[derive(Clone, Debug, Default, PartialEq)]
enum Check {
    #[default]
    Any,
    Integer {
        least: i64,
        most: Option<i64>,
        or: Option<i64>,
    },
    Double {
        least: f64,
        most: Option<f64>,
    },
    OneOf {
        values: Vec<String>,
        any_case: bool,
    },
    NotEmpty,
    List {
        values: Vec<String>,
        empty: bool,
    },
    Voters,
    BootstrapServers,
    ThrottledReplicas,
    OffsetReset,
}

/// At which level a config can be updated dynamically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Static,
    Cluster,
    PerBroker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Importance {
    High,
    Medium,
    Low,
}

/// Reads every table of `folder` and emits one static `Table` for each, named like the file, and the structs.
///
/// # Errors
/// When a table cannot be read or is wrong.
pub fn generate(folder: &Path) -> Result<String, Error> {
    let mut tables = BTreeMap::new();
    for file in output::tables(folder)? {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let table = parse::table(&file, &output::read(&file)?)?;
        tables.insert(name, (file, table));
    }

    for (file, table) in tables.values() {
        let broker = tables.get("broker").map(|(_, broker)| broker);
        check_references(file, table, broker.unwrap_or(table))?;
    }

    let mut source = String::new();
    for (name, (_, table)) in &tables {
        emit::table(&mut source, name, table);
    }
    Ok(source)
}

/// Checks that the configs named by `or` and `from` exist and have compatible types.
fn check_references(file: &Path, table: &Table, broker: &Table) -> Result<(), Error> {
    for config in &table.configs {
        let synonyms = config.synonyms.iter().map(|name| (name, table));
        let inherited = config.inherits.iter().map(|(name, _)| (name, broker));
        for (name, home) in synonyms.chain(inherited) {
            let fault = match home.configs.iter().find(|other| other.name == *name) {
                None => format!("`{name}` is not a config"),
                Some(other) if other.kind.is_number() != config.kind.is_number() => {
                    format!("`{name}` has a type that does not fit `{}`", config.name)
                }
                Some(_) => continue,
            };
            return Err(Error::new(file, config.line, fault));
        }
    }
    Ok(())
}

impl Kind {
    fn is_number(self) -> bool {
        matches!(self, Self::Int | Self::Short | Self::Long | Self::Double)
    }
}
