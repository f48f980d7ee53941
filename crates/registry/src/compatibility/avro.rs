//! Avro's schema resolution rules. Partial compatibility, where only some values are readable, counts as
//! incompatible.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::schema::{Aliases, Name, UnionSchema};
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};

pub(super) fn reads(reader: &Schema, writer: &Schema) -> Vec<String> {
    let mut names = Names::new();
    collect(reader, &mut names);
    let renamed = (!names.is_empty()).then(|| renamed(writer, &names));
    match SchemaCompatibility::can_read(renamed.as_ref().unwrap_or(writer), reader) {
        Ok(Compatibility::Full) => Vec::new(),
        Ok(Compatibility::Partial) => {
            vec![
                "The reader lacks symbols of an enum, or branches of a union, that the writer has".to_owned(),
            ]
        }
        Err(error) => {
            let mut problems = vec![error.to_string()];
            let mut next = std::error::Error::source(&error);
            while let Some(cause) = next {
                problems.push(cause.to_string());
                next = cause.source();
            }
            problems
        }
    }
}

/// Maps type aliases to current names.
type Names = BTreeMap<String, Name>;

/// Finds the aliases of all types in a schema.
fn collect(schema: &Schema, names: &mut Names) {
    let mut named = |name: &Name, aliases: &Aliases| {
        let aliases = aliases.iter().flatten();
        names.extend(aliases.map(|alias| (alias.fullname(name.namespace()), name.clone())));
    };
    match schema {
        Schema::Record(record) => {
            named(&record.name, &record.aliases);
            record.fields.iter().for_each(|field| collect(&field.schema, names));
        }
        Schema::Enum(one) => named(&one.name, &one.aliases),
        Schema::Fixed(one) => named(&one.name, &one.aliases),
        Schema::Array(array) => collect(&array.items, names),
        Schema::Map(map) => collect(&map.types, names),
        Schema::Union(union) => union.variants().iter().for_each(|variant| collect(variant, names)),
        _ => {}
    }
}

/// Returns the schema with aliases replaced by current names.
fn renamed(schema: &Schema, names: &Names) -> Schema {
    let mut schema = schema.clone();
    let rename = |name: &mut Name| {
        if let Some(new) = names.get(&name.fullname(None)) {
            *name = new.clone();
        }
    };
    match &mut schema {
        Schema::Record(record) => {
            rename(&mut record.name);
            record.fields.iter_mut().for_each(|field| field.schema = renamed(&field.schema, names));
        }
        Schema::Enum(one) => rename(&mut one.name),
        Schema::Fixed(one) => rename(&mut one.name),
        Schema::Ref { name } => rename(name),
        Schema::Array(array) => *array.items = renamed(&array.items, names),
        Schema::Map(map) => *map.types = renamed(&map.types, names),
        Schema::Union(union) => {
            let variants = union.variants().iter().map(|variant| renamed(variant, names)).collect();
            // If renaming makes two variants equal, keep the original union.
            if let Ok(new) = UnionSchema::new(variants) {
                *union = new;
            }
        }
        _ => {}
    }
    schema
}
