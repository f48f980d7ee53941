//! The canonical text of a Protobuf file. Files that differ only in layout, comments or the spelling of type names print alike.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax,
    Value,
};

type Lines = Vec<String>;

/// Where the oneofs of a message stand among its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Oneofs {
    AsDeclared,
    Last,
}

/// Returns the file as `.proto` source.
pub fn print(file: &FileDescriptor) -> String {
    source(file, Oneofs::AsDeclared)
}

/// Returns a text that all spellings of the file share. Confluent's Java serializer moves oneofs behind the other fields.
pub fn identity(file: &FileDescriptor) -> String {
    source(file, Oneofs::Last)
}

/// Returns the text of a file. `oneofs` says whether a message's oneofs stay where they are declared, or follow its
/// other fields.
fn source(file: &FileDescriptor, oneofs: Oneofs) -> String {
    let mut lines =
        vec![format!("syntax = \"proto{}\";", if file.syntax() == Syntax::Proto3 { 3 } else { 2 })];
    if !file.package_name().is_empty() {
        lines.push(format!("package {};", file.package_name()));
    }
    lines.push(String::new());

    let import = |other: FileDescriptor| {
        let public = if file.public_dependencies().any(|public| public == other) { "public " } else { "" };
        format!("import {public}{};", quoted(other.name()))
    };

    // The set sorts the imports, so that their order does not change the text.
    lines.extend(file.dependencies().map(import).collect::<std::collections::BTreeSet<_>>());

    lines.extend(statements(&file.options()));
    lines.extend(file.messages().flat_map(|descriptor| message(descriptor, oneofs)));
    lines.extend(file.enums().flat_map(enumeration));
    lines.extend(file.extensions().flat_map(extension));

    for service in file.services() {
        let mut body = statements(&service.options());
        for method in service.methods() {
            let side = |streams, descriptor: MessageDescriptor| {
                format!("({}.{})", if streams { "stream " } else { "" }, descriptor.full_name())
            };
            let (input, output) = (
                side(method.is_client_streaming(), method.input()),
                side(method.is_server_streaming(), method.output()),
            );
            body.extend(block(
                "rpc",
                &format!("{} {input} returns {output}", method.name()),
                statements(&method.options()),
            ));
        }
        lines.extend(block("service", service.name(), body));
    }
    lines.join("\n") + "\n"
}

fn block(keyword: &str, name: &str, body: Lines) -> Lines {
    let body = body.into_iter().map(|line| format!("  {line}"));
    [format!("{keyword} {name} {{")].into_iter().chain(body).chain(["}".to_owned()]).collect()
}

/// Returns the lines of a message with its nested types. `oneofs` says whether its oneofs stay where they are
/// declared, or follow its other fields.
fn message(descriptor: MessageDescriptor, oneofs: Oneofs) -> Lines {
    let mut body = statements(&descriptor.options());

    // A descriptor's ranges exclude their end, whereas those of the text include it.
    body.extend(
        descriptor
            .reserved_ranges()
            .map(|range| format!("reserved {} to {};", range.start, range.end.saturating_sub(1))),
    );
    body.extend(descriptor.reserved_names().map(|name| format!("reserved {};", quoted(name))));
    body.extend(
        descriptor
            .extension_ranges()
            .map(|range| format!("extensions {} to {};", range.start, range.end.saturating_sub(1))),
    );

    let line = |member: &prost_reflect::FieldDescriptor| {
        field(
            member.field_descriptor_proto(),
            &member.kind(),
            &member.options(),
            descriptor.parent_file().syntax(),
        )
    };
    let mut last = Lines::new();

    // The fields are taken from the raw descriptor, which has them in the order of their declaration. A synthetic
    // oneof only stands for proto3's `optional`.
    for member in descriptor
        .descriptor_proto()
        .field
        .iter()
        .filter_map(|declared| descriptor.get_field_by_name(declared.name()))
    {
        match member.containing_oneof().filter(|oneof| !oneof.is_synthetic()) {
            None => body.push(line(&member)),

            // A oneof is printed once, with all its members, at its first member.
            Some(oneof) if oneof.fields().next() == Some(member) => {
                let members = statements(&oneof.options())
                    .into_iter()
                    .chain(oneof.fields().map(|member| line(&member)));
                let lines = if oneofs == Oneofs::Last { &mut last } else { &mut body };
                lines.extend(block("oneof", oneof.name(), members.collect()));
            }
            Some(_) => {}
        }
    }
    body.extend(last);

    body.extend(
        descriptor
            .child_messages()
            .filter(|child| !child.is_map_entry())
            .flat_map(|child| message(child, oneofs)),
    );
    body.extend(descriptor.child_enums().flat_map(enumeration));
    body.extend(descriptor.child_extensions().flat_map(extension));
    block("message", descriptor.name(), body)
}

fn enumeration(descriptor: EnumDescriptor) -> Lines {
    let mut body = statements(&descriptor.options());
    body.extend(
        descriptor.reserved_ranges().map(|range| format!("reserved {} to {};", range.start(), range.end())),
    );
    body.extend(descriptor.reserved_names().map(|name| format!("reserved {};", quoted(name))));
    let values = descriptor
        .enum_descriptor_proto()
        .value
        .iter()
        .filter_map(|declared| descriptor.get_value_by_name(declared.name()));
    body.extend(values.map(|value| {
        format!("{} = {}{};", value.name(), value.number(), bracketed(&entries(&value.options(), false)))
    }));
    block("enum", descriptor.name(), body)
}

fn extension(descriptor: ExtensionDescriptor) -> Lines {
    let line = field(
        descriptor.field_descriptor_proto(),
        &descriptor.kind(),
        &descriptor.options(),
        descriptor.parent_file().syntax(),
    );
    block("extend", &format!(".{}", descriptor.containing_message().full_name()), vec![line])
}

/// Returns the declaration of a field, with its options.
fn field(descriptor: &FieldDescriptorProto, kind: &Kind, options: &DynamicMessage, syntax: Syntax) -> String {
    // A map is described as a repeated entry message, in which field 1 is the key and field 2 the value.
    let map = kind.as_message().filter(|entry| entry.is_map_entry()).and_then(|entry| {
        Some(format!(
            "map<{}, {}>",
            type_name(&entry.get_field(1)?.kind()),
            type_name(&entry.get_field(2)?.kind())
        ))
    });

    let label = match descriptor.label() {
        _ if map.is_some() => "",
        Label::Repeated => "repeated ",
        Label::Required => "required ",

        // In proto2, a member of a oneof has no label. In proto3, `optional` appears only if it was written.
        _ if descriptor.proto3_optional() || syntax == Syntax::Proto2 && descriptor.oneof_index.is_none() => {
            "optional "
        }
        Label::Optional => "",
    };

    // `false` writes the options as `name = value`, and not in the form for nested options.
    let mut options = entries(options, false);
    options.extend(descriptor.default_value.as_ref().map(|value| match kind {
        Kind::String => format!("default = {}", quoted(value)),

        // A descriptor has the default of a `bytes` field already escaped.
        Kind::Bytes => format!("default = \"{value}\""),
        _ => format!("default = {value}"),
    }));
    options.extend(
        descriptor
            .json_name
            .as_ref()
            .filter(|name| **name != camel_case(descriptor.name()))
            .map(|name| format!("json_name = {}", quoted(name))),
    );

    // The keyword `group` distinguishes a group from a message. The result does not compile, so a descriptor with
    // groups stays in Base64.
    let group = if descriptor.r#type() == Type::Group { "group " } else { "" };
    format!(
        "{label}{group}{} {} = {}{};",
        map.unwrap_or_else(|| type_name(kind)),
        descriptor.name(),
        descriptor.number(),
        bracketed(&options)
    )
}

fn camel_case(name: &str) -> String {
    let pairs = [' '].into_iter().chain(name.chars()).zip(name.chars()).filter(|(_, letter)| *letter != '_');
    pairs.map(|(before, letter)| if before == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}

fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(descriptor) => format!(".{}", descriptor.full_name()),
        Kind::Enum(descriptor) => format!(".{}", descriptor.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

fn quoted(bytes: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", bytes.as_ref().escape_ascii())
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn statements(options: &DynamicMessage) -> Lines {
    entries(options, false).iter().map(|option| format!("option {option};")).collect()
}

/// The set fields of an options message as `name = value`, or as `name: value` inside another option.
fn entries(options: &DynamicMessage, is_nested: bool) -> Lines {
    let (open, close, separator) = if is_nested { ('[', ']', ":") } else { ('(', ')', " =") };
    let fields = options.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions = options
        .extensions()
        .map(|(field, value)| (format!("{open}{}{close}", field.full_name()), field.kind(), value));
    fields
        .chain(extensions)
        .flat_map(|(name, kind, value)| {
            literals(value, &kind).into_iter().map(move |value| format!("{name}{separator} {value}"))
        })
        .collect()
}

fn literals(value: &Value, kind: &Kind) -> Lines {
    match (value, kind) {
        (Value::List(items), _) => items.iter().flat_map(|item| literals(item, kind)).collect(),
        (Value::Map(map), Kind::Message(entry)) => {
            let kind = entry.map_entry_value_field().kind();
            let sorted: std::collections::BTreeMap<_, _> = map.iter().collect();
            sorted
                .into_iter()
                .map(|(key, value)| {
                    format!(
                        "{{ key: {}, value: {} }}",
                        Value::from(key.clone()),
                        literals(value, &kind).concat()
                    )
                })
                .collect()
        }
        (Value::Message(inner), _) => vec![format!("{{ {} }}", entries(inner, true).join(", "))],
        (Value::EnumNumber(number), Kind::Enum(descriptor)) => {
            vec![
                descriptor
                    .get_value(*number)
                    .map_or_else(|| number.to_string(), |symbol| symbol.name().to_owned()),
            ]
        }
        _ => vec![value.to_string()],
    }
}
