//! Protobuf compatibility. Fields are matched by number, and a type may change only to a wire-compatible one.

use std::collections::BTreeSet;

use prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

/// Returns the reasons why `reader` cannot read messages written with `writer`.
pub(super) fn reads(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<String> {
    let mut problems = Vec::new();
    if reader.package_name() != writer.package_name() {
        problems.push("PACKAGE_CHANGED at #/".to_owned());
    }
    messages(reader.messages().collect(), writer.messages().collect(), "#", &mut problems);

    // Follows fields into imported files, whose messages can change under the same name.
    let mut pending: Vec<_> = reader
        .messages()
        .filter_map(|new| Some((writer.parent_pool().get_message_by_name(new.full_name())?, new)))
        .collect();
    let mut seen = BTreeSet::new();
    while let Some((old, new)) = pending.pop() {
        if !seen.insert((old.full_name().to_owned(), new.full_name().to_owned())) {
            continue;
        }
        if new.parent_file() != *reader || old.parent_file() != *writer {
            message(&new, &old, &format!("#/{}", old.full_name()), &mut problems);
        }
        pending.extend(old.fields().filter_map(|field| {
            Some((
                field.kind().as_message()?.clone(),
                new.get_field(field.number())?.kind().as_message()?.clone(),
            ))
        }));
    }
    problems
}

fn messages(
    new: Vec<MessageDescriptor>,
    old: Vec<MessageDescriptor>,
    path: &str,
    problems: &mut Vec<String>,
) {
    for old in old.iter().filter(|old| !old.is_map_entry()) {
        let path = format!("{path}/{}", old.name());
        match new.iter().find(|new| new.name() == old.name()) {
            None => problems.push(format!("MESSAGE_REMOVED at {path}")),
            Some(new) => message(new, old, &path, problems),
        }
    }
}

fn real_oneof(field: &FieldDescriptor) -> Option<String> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic()).map(|oneof| oneof.name().to_owned())
}

/// Whether the new message has neither the oneof nor any of its fields.
fn is_gone(oneof: &OneofDescriptor, new: &MessageDescriptor) -> bool {
    new.oneofs().all(|other| other.name() != oneof.name())
        && oneof.fields().all(|field| new.get_field(field.number()).is_none())
}

/// Returns a field's explicit label, if it has one.
fn label(field: &FieldDescriptor) -> Option<Cardinality> {
    let is_labelled = field.cardinality() != Cardinality::Optional
        || field.field_descriptor_proto().proto3_optional()
        || field.parent_file().syntax() == Syntax::Proto2 && real_oneof(field).is_none();
    is_labelled.then(|| field.cardinality())
}

/// Compares two versions of a message, field by field, and then their nested messages.
fn message(new: &MessageDescriptor, old: &MessageDescriptor, path: &str, problems: &mut Vec<String>) {
    for old in old.fields() {
        let path = format!("{path}/{}", old.number());
        let Some(new) = new.get_field(old.number()) else {
            // A field may be removed from a oneof only together with the whole oneof.
            if old.containing_oneof().is_some_and(|oneof| !is_gone(&oneof, new)) {
                problems.push(format!("ONEOF_FIELD_REMOVED at {path}"));
            }
            if old.cardinality() == Cardinality::Required {
                problems.push(format!("REQUIRED_FIELD_REMOVED at {path}"));
            }
            continue;
        };

        if !is_wire_compatible(&new.kind(), &old.kind()) {
            problems.push(format!("FIELD_KIND_CHANGED at {path}"));
        }

        // A change between the explicit labels, such as `optional` and `repeated`, is harmless only for
        // length-delimited types.
        let labels = label(&new).zip(label(&old));
        if labels.is_some_and(|(new, old)| new != old)
            && !matches!(old.kind(), Kind::String | Kind::Bytes | Kind::Message(_))
        {
            problems.push(format!("FIELD_NUMERIC_LABEL_CHANGED at {path}"));
        }
    }

    for new in new.fields().filter(|new| new.cardinality() == Cardinality::Required) {
        if old.get_field(new.number()).is_none() {
            problems.push(format!("REQUIRED_FIELD_ADDED at {path}/{}", new.number()));
        }
    }

    // Only one field of a oneof is retained, so the existing fields in it must be a single field or come from
    // one oneof.
    for oneof in new.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        let known: Vec<_> = oneof.fields().filter_map(|field| old.get_field(field.number())).collect();
        let origins: BTreeSet<_> = known.iter().map(real_oneof).collect();
        if known.len() > 1 && (origins.len() > 1 || origins.contains(&None)) {
            problems.push(format!("FIELDS_MOVED_TO_ONEOF at {path}/{}", oneof.name()));
        }
    }

    messages(new.child_messages().collect(), old.child_messages().collect(), path, problems);
}

fn is_wire_compatible(new: &Kind, old: &Kind) -> bool {
    let group = |kind: &Kind| match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Int64 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => 1,
        Kind::Sint32 | Kind::Sint64 => 2,
        Kind::Fixed32 | Kind::Sfixed32 => 3,
        Kind::Fixed64 | Kind::Sfixed64 => 4,
        Kind::String | Kind::Bytes => 5,
        Kind::Float => 6,
        Kind::Double => 7,
        Kind::Message(_) => 8,
    };
    match (new, old) {
        (Kind::Message(new), Kind::Message(old)) if new.is_map_entry() && old.is_map_entry() => {
            is_wire_compatible(&new.map_entry_key_field().kind(), &old.map_entry_key_field().kind())
                && is_wire_compatible(
                    &new.map_entry_value_field().kind(),
                    &old.map_entry_value_field().kind(),
                )
        }
        (Kind::Message(new), Kind::Message(old)) => new.name() == old.name(),
        _ => group(new) == group(old),
    }
}
