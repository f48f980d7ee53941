//! Compiles Protobuf schemas, given as text or as a Base64 descriptor.

mod print;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost_reflect::FileDescriptor;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::error::{Error, Result};
pub use print::{identity, print};

/// The name of the schema's own file among its imports.
const FILE: &str = "schema.proto";
const META: &str = "confluent/meta.proto";
/// The deepest nesting of brackets that is accepted, because the parser recurses once per level.
const NESTING_MAX: usize = 48;
const NO_EDITIONS: &str = "Protobuf editions are not supported: use the syntax proto2 or proto3";

/// Files that need no reference, besides `google/protobuf/*`. The package is the directory.
const BUILT_IN: &[(&str, &str)] = &[
    (
        META,
        r#"import "google/protobuf/descriptor.proto";
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "google/type/money.proto",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/fraction.proto", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "google/type/interval.proto",
        r#"import "google/protobuf/timestamp.proto";
        message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }"#,
    ),
    (
        "google/type/datetime.proto",
        r#"import "google/protobuf/duration.proto";
        message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
            int32 seconds = 6; int32 nanos = 7;
            oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
        message TimeZone { string id = 1; string version = 2; }"#,
    ),
    (
        "google/type/dayofweek.proto",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4;
            FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
];

/// File names and their contents.
struct Files(Vec<(String, String)>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Some((_, text)) = self.0.iter().find(|(known, _)| known == name) {
            // Confluent's converters write these options without importing them.
            let lacks_import = text.contains("(confluent.") && !text.contains(META);
            let import = if lacks_import { format!("\nimport \"{META}\";") } else { String::new() };
            return match descriptor(name, text) {
                Some(file) => check_syntax(file),
                None => parse_source(name, &format!("{text}{import}")),
            };
        }

        let Some((_, body)) = BUILT_IN.iter().find(|(known, _)| *known == name) else {
            return GoogleFileResolver::new().open_file(name);
        };
        let package = name.rsplit_once('/').unwrap_or_default().0.replace('/', ".");
        File::from_source(name, &format!("syntax = \"proto3\"; package {package}; {body}"))
    }
}

/// Refuses a syntax on which `prost_reflect` would panic.
fn check_syntax(file: File) -> Result<File, protox::Error> {
    match file.file_descriptor_proto().syntax.as_deref() {
        None | Some("proto2" | "proto3") => Ok(file),
        Some("editions") => Err(protox::Error::new(NO_EDITIONS)),
        Some(other) => Err(protox::Error::new(format!("unknown syntax '{other:.60}'"))),
    }
}

fn parse_source(name: &str, text: &str) -> Result<File, protox::Error> {
    let declares_edition = |line: &str| {
        line.split_once('=').is_some_and(|(keyword, value)| {
            keyword.trim() == "edition" && value.trim_start().starts_with(['"', '\''])
        })
    };
    File::from_source(name, text).map_err(|error| {
        if text.lines().any(declares_edition) { protox::Error::new(NO_EDITIONS) } else { error }
    })
}

/// Decodes a Base64 descriptor as a file with this name. Returns `None` if the text is not a descriptor.
fn descriptor(name: &str, text: &str) -> Option<File> {
    let mut bytes = BASE64.decode(text.trim()).ok()?;
    // The name is appended, because the last occurrence of a field wins. Decoding the descriptor to rename it would
    // drop custom options.
    prost_reflect::prost::encoding::string::encode(1, &name.to_owned(), &mut bytes);
    File::decode_file_descriptor_proto(&*bytes).ok()
}

/// Returns whether the text is a Base64 descriptor instead of `.proto` source.
pub fn is_serialized(text: &str) -> bool {
    descriptor(FILE, text).is_some()
}

/// Returns the file as a Base64 descriptor.
pub fn serialize(file: &FileDescriptor) -> String {
    BASE64.encode(file.encode_to_vec())
}

pub(crate) fn compile(text: &str, named: &[(String, String)]) -> Result<FileDescriptor> {
    // The schema's file gets another name if a reference has the usual one.
    let own = if named.iter().any(|(name, _)| name == FILE) { "ottla/schema.proto" } else { FILE };
    let files = [&[(own.to_owned(), text.to_owned())], named].concat();
    if files.iter().any(|(_, text)| nesting(text) > NESTING_MAX) {
        return Err(Error::invalid_schema(format!("it is nested more than {NESTING_MAX} levels deep")));
    }

    let mut compiler = protox::Compiler::with_file_resolver(Files(files));
    compiler.include_imports(true).open_file(own).map_err(Error::invalid_schema)?;
    compiler
        .descriptor_pool()
        .get_file_by_name(own)
        .ok_or_else(|| Error::invalid_schema("the file has no descriptor"))
}

/// The greatest depth of brackets outside comments and strings.
fn nesting(text: &str) -> usize {
    let (mut input, mut open, mut deepest) = (text.bytes().peekable(), Vec::new(), 0);
    while let Some(byte) = input.next() {
        match byte {
            // In ASCII each closing bracket is two after its opening one.
            b'{' | b'<' | b'[' => open.push(byte + 2),
            b'}' | b'>' | b']' => _ = open.pop_if(|expected| *expected == byte),
            b'/' if input.next_if_eq(&b'*').is_some() => {
                while input.any(|next| next == b'*') && input.next_if_eq(&b'/').is_none() {}
            }
            b'/' | b'#' if byte == b'#' || input.peek() == Some(&b'/') => {
                _ = input.find(|next| *next == b'\n')
            }
            b'"' | b'\'' => {
                while input.find(|next| [byte, b'\\', b'\n'].contains(next)) == Some(b'\\') {
                    input.next();
                }
            }
            _ => {}
        }
        deepest = deepest.max(open.len());
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_descriptor_have_one_canonical_form() {
        for text in [
            r#"syntax="proto3"; package p; import "google/type/money.proto"; option java_package="x";
            message A { optional int32 a=1 [json_name="z"]; map<string,A> m=2; oneof o { E e=3; google.type.Money c=4; }
              repeated string s=5 [(confluent.field_meta)={tags:["PII"] params:[{key:"a" value:"1"},{key:"b" value:"ö\""}]}];
              reserved 9 to 11; reserved "old"; enum E { Z=0; reserved 4; } message B {} }
            service S { rpc R(stream A) returns (A); }"#,
            r#"message A { required string a=1 [default="x\"y"]; optional bytes b=2 [default="\001"]; extensions 9 to 20; }
            extend A { optional int32 x=9; }"#,
        ] {
            let file = compile(text, &[]).unwrap();
            let printed = print(&file);
            assert_eq!(print(&compile(&serialize(&file), &[]).unwrap()), printed);
            let again = compile(&printed, &[]).unwrap();
            assert_eq!(print(&again), printed);
            assert_eq!(again.file_descriptor_proto().message_type, file.file_descriptor_proto().message_type);
        }
    }

    #[test]
    fn deep_nesting_is_refused() {
        assert_eq!(compile(&"message A { /* } */ ".repeat(100_000), &[]).unwrap_err().code, 42201);
    }
}
