//! Turns text into keys and values, encoded like those that the topic has.
//!
//! Invariant: a text that the evidence allows to encode in several ways gets a note, with the flag that decides. Only a
//! schema or a chosen format refuses a text.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use client::{Record, RecordHeader};

use super::format::looks_like_float;
use super::frame::{Parts, header_name, part_name};
use super::notes::Notes;
use super::registry::{self, Typed};
use super::sample::Sample;
use super::window::WindowEncoder;
use super::{Decoder, Format};
use crate::{Error, Result, Service, Session};

/// A Protobuf schema that is in no registry.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProtoFile {
    /// The text of the `.proto` file.
    pub text: String,
    /// The names and texts of the files that it imports, dependencies first.
    pub imports: Vec<(String, String)>,
}

/// What the user has decided about the encoding of keys or of values.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Choice {
    /// The format.
    pub format: Format,
    /// The subject whose latest schema is used.
    pub subject: Option<String>,
    /// The schema that is used.
    pub schema_id: Option<i32>,
    /// The Protobuf message.
    pub message: Option<String>,
    /// The schema of records that have no schema id.
    pub proto: Option<ProtoFile>,
    /// Whether the text for an Avro schema is in Avro's own JSON encoding.
    pub is_avro_json: bool,
}

impl Choice {
    pub(super) fn needs_schema(&self) -> bool {
        self.format == Format::Registry
            || self.subject.is_some()
            || self.schema_id.is_some()
            || self.message.is_some()
            || self.proto.is_some()
    }

    /// Whether the user has left the encoding open, so that it is inferred from the topic.
    pub(super) fn is_open(&self) -> bool {
        self.format == Format::Auto && !self.needs_schema()
    }
}

/// What a text was decoded from.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Printed {
    pub(super) format: Format,
    pub(super) schema_id: Option<i32>,
    /// The name of the Avro record or Protobuf message.
    pub(super) type_name: Option<String>,
}

/// A key or value, and the header that names its schema.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Encoded {
    pub(super) data: Bytes,
    pub(super) header: Option<Bytes>,
}

impl Encoded {
    pub(super) fn of(record: &dyn Parts, is_key: bool) -> Option<Self> {
        Some(Self { data: record.part(is_key)?.clone(), header: record.last_header(header_name(is_key)) })
    }

    pub(super) fn put(self, record: &mut Record, is_key: bool) {
        *(if is_key { &mut record.key } else { &mut record.value }) = Some(self.data);
        let name = header_name(is_key);
        match (record.headers.iter_mut().rfind(|header| header.key == name), self.header) {
            (Some(header), Some(id)) => header.value = Some(id),
            (None, Some(id)) => record.headers.push(RecordHeader::new(name, id)),
            (_, None) => record.headers.retain(|header| header.key != name),
        }
    }
}

#[derive(Clone, PartialEq)]
pub(super) enum Encoding {
    Plain(Format),
    Schema(Typed),
}

impl Encoding {
    fn encode(&self, text: &str, is_avro_json: bool) -> Result<Encoded> {
        match self {
            Self::Plain(format) => Ok(Encoded { data: format.encode(text)?, header: None }),
            Self::Schema(typed) if is_avro_json => typed.encode_avro_json(text),
            Self::Schema(typed) => typed.encode(text),
        }
    }

    pub(super) fn schema(&self) -> Option<&Typed> {
        if let Self::Schema(typed) = self { Some(typed) } else { None }
    }

    pub(super) fn title(&self) -> String {
        match self {
            Self::Plain(format) => format.name().to_owned(),
            Self::Schema(typed) => typed.title(),
        }
    }
}

/// Encodes the keys or the values of a topic.
#[derive(Default)]
pub(super) struct Encoder {
    is_key: bool,
    is_avro_json: bool,
    is_format_chosen: bool,
    /// The encodings to try, the most likely first. The list is never empty.
    pub(super) candidates: Vec<Encoding>,
    /// The keys of the sample.
    existing: BTreeSet<Encoded>,
    /// The texts of the sample that would be encoded to other bytes than they had.
    irregular: HashMap<String, Encoded>,
    /// For the keys of a windowed table.
    windows: Option<WindowEncoder>,
    /// The length of the sample's binary keys, if all have the same.
    width: Option<usize>,
    /// Whether what is shown as integers may be floats or doubles.
    may_be_floats: bool,
    /// The format of a text that fits no candidate, if these are only inferred from the sample.
    fallback: Option<Format>,
    /// Why the candidates may be wrong.
    pub(super) doubt: Option<String>,
}

impl Encoder {
    /// Chooses the encodings for the keys or the values of a topic. `decoder` must have learned from `sample`.
    pub(super) fn new(
        session: &Session,
        topic: &str,
        is_key: bool,
        choice: &Choice,
        sample: &Sample,
        decoder: &mut Decoder,
    ) -> Result<Self> {
        let (part, mut encoder) =
            (part_name(is_key), Self { is_key, is_avro_json: choice.is_avro_json, ..Self::default() });
        encoder.is_format_chosen = choice.format != Format::Auto;
        let widths: BTreeSet<_> = sample.with(is_key).map(|(_, bytes)| bytes.len()).collect();
        if is_key {
            encoder.existing = sample.records.iter().filter_map(|record| Encoded::of(record, true)).collect();
        }

        encoder.candidates = match choice.format {
            Format::Auto | Format::Registry => encoder.infer(session, topic, choice, sample, decoder)?,
            format if choice.needs_schema() => {
                return Err(Error::invalid(format!("--{part}-format {} uses no schema.", format.name())));
            }
            Format::Integer => {
                let binary = sample.with(is_key).filter(|(_, bytes)| Format::of(bytes) != Format::Text);
                let formats: BTreeSet<_> =
                    binary.filter_map(|(_, bytes)| Format::integer_of(bytes.len())).collect();
                encoder.fallback = Some(Format::Int64);
                if formats.is_empty() {
                    vec![Encoding::Plain(Format::Int64)]
                } else {
                    formats.into_iter().rev().map(Encoding::Plain).collect()
                }
            }
            format => vec![Encoding::Plain(format)],
        };

        // A choice is open if the user has named neither a format nor a schema. `may_be_floats` and `width` let
        // `is_unlike_sample` drop bytes that the topic's consumers would misread.
        if choice.is_open()
            && let Some(usual) = decoder.usual(is_key)
        {
            encoder.may_be_floats = decoder.may_be_floats[usize::from(!is_key)];
            encoder.width =
                widths.first().copied().filter(|_| is_key && widths.len() == 1 && usual == Format::Hex);
        }

        // The keys of a windowed table have the window's times as a suffix, which needs an encoder of its own.
        if is_key && choice.is_open() {
            encoder.windows = WindowEncoder::infer(sample, decoder);
        }
        assert!(!encoder.candidates.is_empty());
        Ok(encoder)
    }

    /// Infers the candidate encodings from the sample and the registry: schemas if the topic has any, and otherwise
    /// plain formats.
    fn infer(
        &mut self,
        session: &Session,
        topic: &str,
        choice: &Choice,
        sample: &Sample,
        decoder: &mut Decoder,
    ) -> Result<Vec<Encoding>> {
        let (is_key, part) = (self.is_key, part_name(self.is_key));
        let mut seen = Vec::new();
        let mut plain_counts = BTreeMap::<Format, usize>::new();
        let mut schema_count = 0;
        let mut undecodable = None;
        for record in &sample.records {
            let Some((decoded, own)) = decoder.decode(record, is_key).zip(Encoded::of(record, is_key)) else {
                continue;
            };
            match (decoded.error, decoded.schema) {
                (Some(error), _) => _ = undecodable.get_or_insert(error),
                (_, Some(typed)) => {
                    // A text that would be encoded to other bytes than its record had is remembered with those bytes,
                    // so that writing it again gives the same bytes.
                    if choice.schema_id.is_none()
                        && choice.subject.is_none()
                        && typed.encode(&decoded.text).is_ok_and(|encoded| encoded != own)
                    {
                        self.irregular.insert(decoded.text.into_owned(), own);
                    }
                    if !seen.contains(&typed) {
                        seen.push(typed);
                    }
                    schema_count += 1;
                }

                // Empty data is no evidence of any format.
                _ if own.data.is_empty() => {}

                // Only the records of Kafka's internal topics are decoded without a specific format.
                _ if decoded.format == Format::Auto => {
                    return Err(Error::invalid(format!("Kafka's own records need --{part}-format hex.")));
                }
                _ => *plain_counts.entry(decoded.format).or_default() += 1,
            }
        }

        let plain_count = plain_counts.values().sum::<usize>();
        let is_mostly_plain = plain_count > schema_count;
        let is_mostly_json = 2 * plain_counts.get(&Format::Json).unwrap_or(&0) > plain_count + schema_count;
        let plain = by_frequency(plain_counts);
        let mut types = registry::writable_types(session, topic, is_key, choice, seen)?;

        // A JSON Schema also describes plain JSON, whose readers would fail at a schema id.
        if choice.is_open()
            && is_mostly_json
            && registry::has_subject(session, topic, is_key)
            && let Some(typed) = types.first().and_then(Typed::as_plain_json)
        {
            return Ok(vec![Encoding::Schema(typed)]);
        }

        // A few values without a schema are probably mistakes, and need no warning. Keys without one do, because a
        // user may have to write such a key again.
        if let Some((typed, format)) = types.first().zip(plain.first())
            && choice.is_open()
            && (is_mostly_plain || is_key)
        {
            let title = typed.title();
            let name = format.name();
            if is_mostly_plain && !registry::has_subject(session, topic, is_key) {
                types.clear();
            }
            let used = if types.is_empty() { "without" } else { "with" };
            self.doubt = Some(format!(
                "{topic} has the {part} schema {title}, but also {part}s that are {name}. New ones are written {used} the schema; --{part}-format decides."
            ));
        }

        if !types.is_empty() {
            return Ok(types.into_iter().map(Encoding::Schema).collect());
        }
        if choice.needs_schema() {
            return Err(Error::invalid(format!(
                "The {part}s of {topic} have no schema. Register one as {topic}-{part}, or name it with {}subject.",
                self.prefix()
            )));
        }
        if let Some(error) = undecodable {
            if plain.is_empty() && session.target().problem(Service::Registry).is_some() {
                return Err(Error::invalid(format!(
                    "The {part}s of {topic} have schema ids, and their registry cannot be used. --{part}-format writes without a schema."
                )));
            }
            self.doubt = Some(format!(
                "Some {part}s of {topic} have a schema id, but new ones are written without a schema. --registry-url names their registry. {error}"
            ));
        }

        self.fallback = Some(Format::Text);
        if plain.is_empty() {
            return Ok(vec![Encoding::Plain(Format::Text)]);
        }
        Ok(plain.into_iter().map(Encoding::Plain).collect())
    }

    /// Leaves only the type that a text was printed from, which need not be in the sample.
    pub(super) fn narrow(&mut self, session: &Session, topic: &str, printed: &Printed) -> Result<()> {
        let has_name = |candidate: &Encoding| {
            printed.type_name.is_none() || candidate.schema().and_then(Typed::name) == printed.type_name
        };
        let has_id = |candidate: &&Encoding| {
            printed.schema_id.is_some() && candidate.schema().and_then(Typed::number) == printed.schema_id
        };
        self.candidates.retain(has_name);
        let same = self.candidates.iter().find(has_id).cloned();
        if let Some(same) = same
            .or_else(|| registry::printed_type(session, topic, self.is_key, printed).map(Encoding::Schema))
        {
            self.candidates = vec![same];
        }
        match printed.type_name.as_ref().filter(|_| self.candidates.is_empty()) {
            Some(name) => Err(Error::invalid(format!(
                "{topic} has no type {name}. Choose one with {0}subject or {0}message.",
                self.prefix()
            ))),
            None => Ok(()),
        }
    }

    /// The prefix of the flags that choose this encoder's schema.
    fn prefix(&self) -> &'static str {
        if self.is_key { "--key-" } else { "--" }
    }

    /// Whether the topic's producers write some values with other bytes, such as unknown Protobuf fields.
    fn is_irregular(&self) -> bool {
        !self.irregular.is_empty()
    }

    /// Encodes one key or value. Bytes that are not UTF-8 stay as they are, unless a schema or a chosen format needs text.
    pub(super) fn encode(&self, input: &[u8], notes: &mut Notes) -> Result<Encoded> {
        let part = part_name(self.is_key);
        if let (Some(windows), Ok(text)) = (&self.windows, std::str::from_utf8(input))
            && let Some(data) = windows.encode(text)?
        {
            return Ok(Encoded { data, header: None });
        }
        if let Some(doubt) = &self.doubt {
            notes.add(doubt);
        }
        if self.is_irregular() {
            notes.add(format!(
                "Some {part}s of the topic have bytes that their text does not show. An export copies them exactly."
            ));
        }

        let Ok(text) = std::str::from_utf8(input) else {
            let usual = &self.candidates[0];
            if self.fallback != Some(Format::Text) && *usual != Encoding::Plain(Format::Text) {
                return Err(Error::invalid(format!(
                    "The {part} is not UTF-8, which {} needs.",
                    usual.title()
                )));
            }
            notes.add(format!("Some {part}s are not UTF-8. Their bytes are written unchanged."));
            return Ok(Encoded { data: Bytes::copy_from_slice(input), header: None });
        };
        match self.irregular.get(text) {
            Some(known) if !self.is_avro_json => Ok(known.clone()),
            _ => self.choose(text, notes),
        }
    }

    /// Whether the topic's consumers would misread binary data that has the inferred format.
    fn is_unlike_sample(&self, encoded: &Encoded) -> bool {
        let data = &encoded.data;
        let has_other_width = self.width.is_some_and(|width| width != data.len());
        let is_integer_among_floats =
            self.may_be_floats && !looks_like_float(data) && data.iter().any(|byte| *byte != 0);
        self.fallback.is_some()
            && (has_other_width || is_integer_among_floats)
            && !self.existing.contains(encoded)
    }

    /// Encodes or refuses a text that fits no candidate.
    fn fall_back(&self, text: &str, errors: &[(&Encoding, Error)], notes: &mut Notes) -> Result<Encoded> {
        let part = part_name(self.is_key);
        if let Some(format) = self.fallback {
            let data = format.encode(text)?;
            let usual =
                if self.may_be_floats { "float or double".to_owned() } else { self.candidates[0].title() };
            notes.add(format!(
                "A {part} is written as {}, although those of the topic look like {usual}. --{part}-format decides.",
                format.name()
            ));
            return Ok(Encoded { data, header: None });
        }

        let reasons: Vec<_> =
            errors.iter().take(3).map(|(encoding, error)| format!("{}: {error}", encoding.title())).collect();
        let remedy = if self.candidates.iter().any(|candidate| candidate.encode(text, true).is_ok()) {
            "If it is in Avro's own JSON encoding, add --avro-json".to_owned()
        } else {
            format!("--{part}-format chooses another encoding")
        };
        Err(Error::invalid(format!("The {part} does not fit {}. {remedy}.", reasons.join("; nor "))))
    }

    /// Encodes a text with the best candidate that fits it, and adds a note if another would give different bytes.
    fn choose(&self, text: &str, notes: &mut Notes) -> Result<Encoded> {
        let (mut fitting, mut errors) = (Vec::new(), Vec::new());
        for candidate in &self.candidates {
            match candidate.encode(text, self.is_avro_json) {
                // The topic's consumers would misread these bytes, so the candidate is dropped without an error.
                Ok(encoded) if self.is_unlike_sample(&encoded) => {}
                Ok(encoded) => fitting.push((candidate, encoded)),
                Err(error) => errors.push((candidate, error)),
            }
        }

        // Each preference narrows the candidates, unless it would leave none.
        let mut prefer = |test: &dyn Fn(&Encoding, &Encoded) -> bool| {
            if fitting.len() > 1 && fitting.iter().any(|(encoding, encoded)| test(encoding, encoded)) {
                fitting.retain(|(encoding, encoded)| test(encoding, encoded));
            }
        };

        // First come the schemas whose records would be printed as this text, and then the bytes that equal a key of
        // the sample.
        prefer(&|encoding, _| encoding.schema().is_none_or(|typed| typed.prints_as(text)));

        prefer(&|_, encoded| self.existing.contains(encoded));

        let (part, prefix) = (part_name(self.is_key), self.prefix());
        let Some(((first, encoded), others)) = fitting.split_first() else {
            return self.fall_back(text, &errors, notes);
        };
        if !self.is_format_chosen && first.schema().is_some_and(|typed| typed.has_two_readings(text, encoded))
        {
            notes.add(format!(
                "A {part} is read as plain JSON, with bytes in Base64 and decimals as numbers. For Avro's own JSON encoding, add --avro-json."
            ));
        }

        // Another version of a value's type is no real alternative, so it causes no note.
        let is_version = |other: &Encoding| {
            !self.is_key && first.schema().zip(other.schema()).is_some_and(|(a, b)| a.name() == b.name())
        };
        let Some((other, _)) = others.iter().find(|(other, own)| own != encoded && !is_version(other)) else {
            return Ok(encoded.clone());
        };
        let flag = match first.schema().zip(other.schema()) {
            Some((a, b)) if a.number() == b.number() => format!("{prefix}message"),
            Some(_) => format!("{prefix}subject or {prefix}schema-id"),
            None => format!("--{part}-format"),
        };
        notes.add(format!(
            "A {part} is written as {}, but could also be {}. Choose with {flag}.",
            first.title(),
            other.title()
        ));
        Ok(encoded.clone())
    }
}

/// Returns the formats of a sample, the most frequent first. Among other text, JSON counts as text.
fn by_frequency(mut counts: BTreeMap<Format, usize>) -> Vec<Format> {
    if counts.contains_key(&Format::Text) {
        let json_count = counts.remove(&Format::Json).unwrap_or(0);
        *counts.entry(Format::Text).or_default() += json_count;
    }
    let mut formats: Vec<_> = counts.keys().copied().collect();
    formats.sort_by_key(|format| Reverse(counts[format]));
    formats
}
