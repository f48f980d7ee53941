//! Reads the names of a schema's records, and skips the rest of it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::Message as _;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::endpoint::Failure;

/// The most bytes that the full names of a schema's messages may have together.
const NAME_BYTES_MAX: usize = 256 << 10;

/// A message of a Protobuf schema.
pub(super) struct MessageName {
    pub(super) indexes: Vec<u32>,
    pub(super) name: String,
}

#[derive(Default, Deserialize)]
struct AvroNames {
    name: Option<String>,
    namespace: Option<String>,
}

#[derive(Default, Deserialize)]
struct JsonNames {
    title: Option<String>,
}

/// A part of `google.protobuf.FileDescriptorProto`.
#[derive(prost::Message)]
struct FileDescriptor {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<MessageDescriptor>,
}

/// A part of `google.protobuf.DescriptorProto`. `prost` limits its nesting.
#[derive(prost::Message)]
struct MessageDescriptor {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "3")]
    nested: Vec<MessageDescriptor>,
}

pub(super) fn of_avro(schema: &str) -> Result<Option<String>, Failure> {
    let AvroNames { name, namespace } = attributes(schema)?;
    Ok(name
        .map(|name| if name.contains('.') { name } else { qualified(&namespace.unwrap_or_default(), &name) }))
}

pub(super) fn of_json_schema(schema: &str) -> Result<Option<String>, Failure> {
    attributes(schema).map(|JsonNames { title }| title)
}

/// Returns all messages of a Base64 descriptor, also the nested ones.
pub(super) fn of_protobuf(serialized: &str) -> Result<Vec<MessageName>, Failure> {
    let bytes = BASE64.decode(serialized).map_err(|_| Failure::unexpected("it ignores format=serialized"))?;
    let file = FileDescriptor::decode(&*bytes).map_err(Failure::unexpected)?;

    let mut found = Vec::new();
    let mut name_bytes = 0;
    let mut scopes = vec![(file.package, Vec::<u32>::new(), file.messages)];
    while let Some((scope, path, messages)) = scopes.pop() {
        for (index, message) in (0_u32..).zip(messages) {
            let name = qualified(&scope, &message.name);
            name_bytes += name.len() + 1;
            if name_bytes > NAME_BYTES_MAX {
                return Err(Failure::unexpected("the schema has too many messages"));
            }
            let indexes = [path.as_slice(), &[index]].concat();
            scopes.push((name.clone(), indexes.clone(), message.nested));
            found.push(MessageName { indexes, name });
        }
    }
    Ok(found)
}

/// Parses the top-level attributes of a schema. A schema that is not an object, such as a union, has none.
fn attributes<'a, T: Default + Deserialize<'a>>(schema: &'a str) -> Result<T, Failure> {
    let parsed = if schema.trim_start().starts_with('{') {
        serde_json::from_str(schema)
    } else {
        serde_json::from_str(schema).map(|IgnoredAny| T::default())
    };
    parsed.map_err(Failure::unexpected)
}

fn qualified(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
