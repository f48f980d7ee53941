//! Emits a struct's `read` function, which decodes the struct from bytes.

use std::fmt::Write;

use super::emit_type::{UNKNOWN_TAGS, default, keeps_tags};
use super::model::{Field, Message, Struct, Type};
use super::names::{flexible, flexible_local, snake, within};

/// Emits `const MIN` and `fn read` of `impl Struct`. In the emitted code, `v` is the version of the message.
pub(crate) fn emit(message: &Message, definition: &Struct) -> String {
    let mut source = format!("    const MIN: usize = {};\n\n", minimum(message, definition));
    source.push_str("    fn read(input: &mut Reader, v: i16) -> Result<Self, DecodeError> {\n");
    source.push_str(&flexible_local(message, definition));

    // Each field gets a local variable. A tagged field starts with its default, and is set if its tag is read.
    for field in &definition.fields {
        let name = snake(&field.name);
        if field.tag.is_some() {
            let _ = writeln!(source, "        let mut {name} = {};", default(field));
            continue;
        }
        let value = value(message, definition, field);

        // `within` returns the condition on `v` under which the field exists, or `None` if it exists in every version
        // of the struct.
        let _ = match within(field.versions, definition.versions) {
            None => writeln!(source, "        let {name} = {value};"),
            Some(condition) => {
                writeln!(
                    source,
                    "        let {name} = if {condition} {{ {value} }} else {{ {} }};",
                    default(field)
                )
            }
        };
    }
    source.push_str(&read_tags(message, definition));

    source.push_str("        Ok(Self {");
    for field in &definition.fields {
        let _ = write!(source, " {},", snake(&field.name));
    }

    // Some kinds of message keep the tagged fields that they do not know, in an extra field, so that they can be
    // written again.
    if keeps_tags(message) {
        let _ = write!(source, " {UNKNOWN_TAGS}");
    }
    source.push_str(" })\n    }\n\n");
    source
}

/// Emits the loop that reads a struct's tagged fields, or nothing if the struct has no flexible version.
fn read_tags(message: &Message, definition: &Struct) -> String {
    let mut source = String::new();
    let keep = keeps_tags(message);
    if keep {
        let _ = writeln!(source, "        let mut {UNKNOWN_TAGS} = UnknownTags::default();");
    }

    // `flexible` returns source text: `false` or `true` if that holds for all versions of the struct, and otherwise
    // the variable `flex`.
    let (open, close) = match flexible(message, definition) {
        "false" => return source,
        "true" => ("        {\n", "        }\n"),
        _ => ("        if flex {\n", "        }\n"),
    };

    let tagged: Vec<&Field> = definition.fields.iter().filter(|field| field.tag.is_some()).collect();
    if tagged.is_empty() && !keep {
        return format!("{open}            codec::skip_tags(input)?;\n{close}");
    }

    source.push_str(open);
    source.push_str("            for _ in 0..codec::tag_count(input)? {\n");
    source.push_str("                let (tag, end) = codec::tag(input)?;\n                match tag {\n");
    for field in &tagged {
        let (name, tag) = (snake(&field.name), field.tag.unwrap_or_default());
        let value = value(message, definition, field);
        let condition = within(field.versions, definition.versions).filter(|condition| {
            // Tagged fields are read only in flexible versions, so that condition is redundant.
            message.flexible.is_none_or(|first| *condition != format!("v >= {first}"))
        });
        let condition = condition.map(|condition| format!(" if {condition}")).unwrap_or_default();
        let _ = writeln!(source, "                    {tag}{condition} => {name} = {value},");

        // A known tag in a version that lacks its field is an error, and not an unknown tag.
        if !condition.is_empty() {
            let _ =
                writeln!(source, "                    {tag} => return Err(codec::misplaced_tag(tag, v)),");
        }
    }

    let other = if keep {
        format!("{UNKNOWN_TAGS}.keep(input, tag, end)?")
    } else {
        "codec::skip_to(input, end)?".to_owned()
    };
    let _ = writeln!(source, "                    _ => {other},\n                }}");
    source.push_str("                codec::end_of_tag(input, tag, end)?;\n            }\n");
    source.push_str(close);
    source
}

/// Returns the expression that reads a field that is present.
fn value(message: &Message, definition: &Struct, field: &Field) -> String {
    // A `classic` field keeps its fixed-width length prefix even in flexible versions. A `shared` string becomes an
    // `Arc<str>`.
    let flex = if field.classic { "false" } else { flexible(message, definition) };
    let name = &field.name;
    let optional = field.optional();
    let value = match (&field.r#type, field.array) {
        (Type::Struct(_), true) => format!("codec::array(input, {flex}, v, {name:?})?"),
        (r#type, true) => format!("codec::{}_array(input, {flex}, {name:?})?", primitive(r#type)),
        (Type::String, _) if optional => format!("codec::nullable_string(input, {flex})?"),
        (Type::String, _) if field.shared => format!("codec::string(input, {flex}, {name:?})?.into()"),
        (Type::String, _) => format!("codec::string(input, {flex}, {name:?})?"),
        (Type::Bytes, _) if optional => format!("codec::nullable_bytes(input, {flex})?"),
        (Type::Bytes, _) => format!("codec::bytes(input, {flex}, {name:?})?"),
        (Type::Records, _) if optional => format!("codec::nullable_records(input, {flex})?"),
        (Type::Records, _) => format!("codec::records(input, {flex}, {name:?})?"),
        (Type::Struct(_), _) if optional && field.tag.is_some() => {
            "codec::nullable_tagged_struct(input, v)?".to_owned()
        }
        (Type::Struct(_), _) if optional => "codec::nullable_struct(input, v)?".to_owned(),
        (Type::Struct(struct_name), _) => format!("{struct_name}::read(input, v)?"),
        (Type::Error, _) => "ErrorCode(input.i16()?)".to_owned(),
        (r#type, _) => format!("input.{}()?", primitive(r#type)),
    };

    // Arrays and nullable values are read as an `Option`, so null is rejected here where it is not allowed.
    match field.nullable {
        None if field.array => format!("codec::required({value}, {name:?})?"),
        Some(nullable) => match within(nullable, field.versions) {
            None => value,
            Some(condition) => format!("codec::null_only_if({condition}, {value}, {name:?})?"),
        },
        _ => value,
    }
}

/// Returns a type's name as used in reader and writer function names.
pub(crate) fn primitive(r#type: &Type) -> &'static str {
    match r#type {
        Type::Bool => "bool",
        Type::I8 => "i8",
        Type::I16 => "i16",
        Type::I32 => "i32",
        Type::I64 => "i64",
        Type::U16 => "u16",
        Type::U32 => "u32",
        Type::F64 => "f64",
        Type::Error => "error",
        Type::Uuid => "uuid",
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Records | Type::Struct(_) => "other",
    }
}

/// Returns the fewest bytes that the struct takes in any of its versions, as a constant expression.
fn minimum(message: &Message, definition: &Struct) -> String {
    let flex = flexible(message, definition);

    // A struct that is flexible in all its versions has at least the count of its tagged fields.
    let mut bytes = usize::from(flex == "true");
    let mut terms = String::new();

    // Only the fields that every version has are counted. A variable-length field takes at least its length prefix,
    // which is one byte in the compact form. A nullable struct takes at least its marker.
    for field in &definition.fields {
        if field.tag.is_some() || field.versions != definition.versions {
            continue;
        }
        let compact = flex != "false" && !field.classic;
        bytes += match (&field.r#type, field.array) {
            (_, true) | (Type::Bytes | Type::Records, _) => {
                if compact {
                    1
                } else {
                    4
                }
            }
            (Type::String, _) => {
                if compact {
                    1
                } else {
                    2
                }
            }
            (Type::Struct(_), _) if field.optional() => 1,
            (Type::Struct(name), _) => {
                let _ = write!(terms, " + {name}::MIN");
                0
            }
            (Type::Bool | Type::I8, _) => 1,
            (Type::I16 | Type::U16 | Type::Error, _) => 2,
            (Type::I32 | Type::U32, _) => 4,
            (Type::I64 | Type::F64, _) => 8,
            (Type::Uuid, _) => 16,
        };
    }
    format!("{bytes}{terms}")
}
