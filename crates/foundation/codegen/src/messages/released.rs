//! Derives the released form of a message that later Kafka versions have changed.

use super::model::{Field, Message, Type, Versions};

/// Returns the message as it was at its released version, or `None` if its structs have not changed since.
pub(crate) fn released(message: &Message) -> Option<Message> {
    let last = message.released?;
    let is_new = |field: &Field| field.versions.0 > last || field.is_extension;
    let is_changed = |field: &Field| is_new(field) || field.released_name.is_some();
    if !message.structs.iter().flat_map(|one| &one.fields).any(is_changed) {
        return None;
    }
    let limit = |versions: Versions| Versions(versions.0, versions.1.min(last));
    let mut old = Message { versions: limit(message.versions), stable: last, ..message.clone() };
    old.about += " It stays as released; [`crate::messages::current`] has the later versions.";
    let extensions = message.structs.iter().flat_map(|one| &one.fields).filter(|field| field.is_extension);
    let extension_types: Vec<&Type> = extensions.map(|field| &field.r#type).collect();
    old.structs
        .retain(|one| one.versions.0 <= last && !extension_types.contains(&&Type::Struct(one.name.clone())));
    for one in &mut old.structs {
        one.versions = limit(one.versions);
        one.fields.retain(|field| !is_new(field));
        for field in &mut one.fields {
            (field.versions, field.nullable) = (limit(field.versions), field.nullable.map(limit));
            field.name = field.released_name.take().unwrap_or_else(|| field.name.clone());
        }
    }
    Some(old)
}

/// Returns the path of the message's current struct, relative to the module of all messages.
pub(crate) fn current_path(message: &Message) -> String {
    let parent = if released(message).is_some() { "current::" } else { "" };
    format!("{parent}{}::{}", super::names::snake(&message.name), message.name)
}
