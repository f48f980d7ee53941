//! Avro's schema resolution rules. Partial compatibility, where only some values are readable, counts as
//! incompatible.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::error::CompatibilityError;
use apache_avro::schema::{Aliases, Name, RecordSchema, SchemaKind, UnionSchema};
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};

/// Returns the reasons why `reader` cannot read data written with `writer`. The writer's types are first renamed by
/// the reader's aliases.
pub(super) fn reads(reader: &Schema, writer: &Schema) -> Vec<String> {
    let mut names = Names::new();
    collect(reader, &mut names);
    let renamed = (!names.is_empty()).then(|| renamed(writer, &names));
    explain(reader, renamed.as_ref().unwrap_or(writer), "")
}

/// Returns the innermost incompatibilities of the field at `path`. Inside a union, the library does not
/// say where or why.
fn explain(reader: &Schema, writer: &Schema, path: &str) -> Vec<String> {
    let verdict = SchemaCompatibility::can_read(writer, reader);
    let problem = match (verdict, reader, writer) {
        (Ok(Compatibility::Full), ..) => return Vec::new(),
        (Err(CompatibilityError::NameMismatch { .. }), ..) => type_mismatch(reader, writer),
        // The precision does not change how a decimal in bytes is read, and Java's library ignores it.
        (_, Schema::Decimal(new), Schema::Decimal(old))
            if new.scale == old.scale && reader.name().is_none() && writer.name().is_none() =>
        {
            return Vec::new();
        }

        // Any branch of the writer's union may occur, so the reader must read each of them.
        (_, _, Schema::Union(union)) => {
            return union.variants().iter().flat_map(|branch| explain(reader, branch, path)).collect();
        }
        (_, Schema::Union(union), _) => {
            match union.variants().iter().find(|branch| is_counterpart(branch, writer)) {
                Some(branch) => return explain(branch, writer, path),
                None => format!("the reader's union lacks the writer's type {}", type_name(writer)),
            }
        }
        (_, Schema::Record(reader), Schema::Record(writer)) => return explain_fields(reader, writer, path),
        (_, Schema::Array(reader), Schema::Array(writer)) => {
            return explain(&reader.items, &writer.items, path);
        }
        (_, Schema::Map(reader), Schema::Map(writer)) => return explain(&reader.types, &writer.types, path),
        (_, Schema::Enum(reader), Schema::Enum(writer)) => {
            let missing: Vec<_> =
                writer.symbols.iter().filter(|symbol| !reader.symbols.contains(symbol)).collect();
            format!("the reader's enum has no default, and lacks the writer's symbols {missing:?}")
        }
        (Err(CompatibilityError::FixedMismatch), ..) => {
            format!("the size of {} has changed", type_name(reader))
        }
        _ => type_mismatch(reader, writer),
    };
    vec![if path.is_empty() { problem } else { format!("Field '{path}': {problem}") }]
}

fn explain_fields(reader: &RecordSchema, writer: &RecordSchema, path: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for field in &reader.fields {
        let path = if path.is_empty() { field.name.clone() } else { format!("{path}.{}", field.name) };
        let mut names = std::iter::once(&field.name).chain(&field.aliases);
        match names.find_map(|name| writer.fields.iter().find(|written| written.name == *name)) {
            Some(written) => problems.extend(explain(&field.schema, &written.schema, &path)),
            None if field.default.is_some() => {}
            None => problems.push(format!(
                "Field '{path}' in reader schema must have a default value, because the writer lacks it"
            )),
        }
    }
    problems
}

fn is_counterpart(branch: &Schema, writer: &Schema) -> bool {
    SchemaKind::from(branch) == SchemaKind::from(writer) && branch.name() == writer.name()
}

fn type_mismatch(reader: &Schema, writer: &Schema) -> String {
    format!("the reader's type {} cannot read the writer's type {}", type_name(reader), type_name(writer))
}

fn type_name(schema: &Schema) -> String {
    match (schema, schema.name()) {
        (Schema::Decimal(decimal), _) => format!("decimal({}, {})", decimal.precision, decimal.scale),
        (_, Some(name)) => name.fullname(None),
        (_, None) => format!("{:?}", SchemaKind::from(schema)).to_lowercase(),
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
        Schema::Enum(definition) => named(&definition.name, &definition.aliases),
        Schema::Fixed(definition) => named(&definition.name, &definition.aliases),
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
        Schema::Enum(definition) => rename(&mut definition.name),
        Schema::Fixed(definition) => rename(&mut definition.name),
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
