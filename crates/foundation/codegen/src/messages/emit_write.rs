//! Emits a struct's `write` function, which encodes the struct as bytes.

use std::fmt::Write;

use super::emit_read::primitive;
use super::emit_type::{UNKNOWN_TAGS, differs, keeps_tags};
use super::model::{Field, Message, Struct, Type};
use super::names::{flexible, flexible_local, snake, within};

/// Emits `fn write` of `impl Struct`.
pub(crate) fn emit(message: &Message, definition: &Struct) -> String {
    let mut source =
        "    fn write(&self, out: &mut Output, v: i16) -> Result<(), EncodeError> {\n".to_owned();
    source.push_str(&flexible_local(message, definition));

    // In a version that has the field, the field is written. In any other version, the field must have its default
    // value, unless it is ignorable.
    for field in &definition.fields {
        let check = (!field.ignorable).then(|| absent(definition, field));
        let write = field.tag.is_none().then(|| value(message, definition, field));
        let lines = match (within(field.versions, definition.versions), write, check) {
            (None, write, _) => write.unwrap_or_default(),
            (Some(condition), Some(write), Some(check)) => {
                format!("if {condition} {{ {write} }} else {{ {check} }}")
            }
            (Some(condition), Some(write), None) => format!("if {condition} {{ {write} }}"),
            (Some(condition), None, Some(check)) => format!("if !({condition}) {{ {check} }}"),
            (Some(_), None, None) => String::new(),
        };
        if !lines.is_empty() {
            let _ = writeln!(source, "        {lines}");
        }
    }

    source.push_str(&write_tags(message, definition));
    source.push_str("        Ok(())\n    }\n");
    source
}

/// Returns the statement that fails if a field has a value in a version that lacks the field.
fn absent(definition: &Struct, field: &Field) -> String {
    format!("codec::absent({}, {:?}, {:?}, v)?;", differs(field), definition.name, field.name)
}

/// Emits the statements that write a struct's tagged fields, or nothing if the struct has no flexible version.
fn write_tags(message: &Message, definition: &Struct) -> String {
    // `flexible` returns source text: `false` or `true` if that holds for all versions of the struct, and otherwise
    // the variable `flex`.
    let (open, close) = match flexible(message, definition) {
        "false" => return String::new(),
        "true" => ("", ""),
        _ => ("        if flex {\n", "        }\n"),
    };

    let mut source = open.to_owned();
    let mut tagged: Vec<&Field> = definition.fields.iter().filter(|field| field.tag.is_some()).collect();
    tagged.sort_by_key(|field| field.tag);

    // The count comes first. A tagged field is written only if it differs from its default.
    let mut counts = Vec::new();
    for field in &tagged {
        let tag = field.tag.unwrap_or_default();
        let condition = match within(field.versions, definition.versions) {
            None => differs(field),
            Some(condition) => format!("{condition} && {}", differs(field)),
        };
        let _ = writeln!(source, "        let tag{tag} = {condition};");
        counts.push(format!("u32::from(tag{tag})"));
    }
    let keep = keeps_tags(message);
    if keep {
        counts.push(format!("self.{UNKNOWN_TAGS}.count()"));
    }
    let count = if counts.is_empty() { "0".to_owned() } else { counts.join(" + ") };
    let _ = writeln!(source, "        out.put_uvarint({count});");

    // Tags must ascend, so the unknown tags that were kept are written between the known tags.
    let mut next_tag = 0;
    for field in &tagged {
        let tag = field.tag.unwrap_or_default();
        if keep && tag > next_tag {
            let _ = writeln!(source, "        self.{UNKNOWN_TAGS}.put(out, {next_tag}..={});", tag - 1);
        }
        let write = value(message, definition, field);
        let _ = writeln!(
            source,
            "        if tag{tag} {{ let start = codec::begin_tag(out, {tag}); {write} codec::finish_tag(out, start); }}"
        );
        next_tag = tag + 1;
    }
    if keep {
        let _ = writeln!(source, "        self.{UNKNOWN_TAGS}.put(out, {next_tag}..=u32::MAX);");
    }
    source.push_str(close);
    source
}

/// Returns the statements that write a field that is present.
fn value(message: &Message, definition: &Struct, field: &Field) -> String {
    // A `classic` field keeps its fixed-width length prefix even in flexible versions.
    let flex = if field.classic { "false" } else { flexible(message, definition) };
    let name = &field.name;
    let place = format!("self.{}", snake(name));
    let optional = field.optional();
    let slice = if optional { format!("{place}.as_deref()") } else { format!("Some(&{place})") };

    let write = match (&field.r#type, field.array) {
        (Type::Struct(_), true) => format!("codec::put_array(out, {slice}, {flex}, v, {name:?})?;"),
        (r#type, true) => format!("codec::put_{}_array(out, {slice}, {flex}, {name:?})?;", primitive(r#type)),
        (Type::String, _) => format!("codec::put_string(out, {slice}, {flex}, {name:?})?;"),
        (Type::Bytes, _) => format!("codec::put_bytes(out, {slice}, {flex}, {name:?})?;"),
        (Type::Records, _) => {
            let piece = if optional { format!("{place}.as_ref()") } else { format!("Some(&{place})") };
            format!("codec::put_records(out, {piece}, {flex}, {name:?})?;")
        }
        (Type::Struct(_), _) if optional && field.tag.is_some() => {
            format!("codec::put_nullable_tagged_struct(out, {place}.as_ref(), v)?;")
        }
        (Type::Struct(_), _) if optional => format!("codec::put_nullable_struct(out, {place}.as_ref(), v)?;"),
        (Type::Struct(_), _) => format!("{place}.write(out, v)?;"),

        // The output notes where the throttle time is, so that it can be raised after encoding. It also notes the
        // first error code.
        (Type::I32, _) if name == "ThrottleTimeMs" => format!("out.put_throttle_time({place});"),
        (Type::Error, _) => format!("out.put_error_code({place}.0);"),
        (r#type, _) => format!("out.put_{}({place});", primitive(r#type)),
    };

    // A field that is nullable in only some of its versions needs a check in the others. `within` returns the
    // condition on the version `v` under which null is allowed.
    match field.nullable.and_then(|nullable| within(nullable, field.versions)) {
        None => write,
        Some(condition) => {
            let message = &definition.name;
            format!("codec::not_null({condition} || {place}.is_some(), {message:?}, {name:?}, v)?; {write}")
        }
    }
}
