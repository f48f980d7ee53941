//! Turns text into keys and values, encoded like those that the topic has.
//!
//! Invariant: a text that the evidence allows to encode in several ways is refused, with the flag that decides.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use client::{Record, RecordHeader};

use super::format::looks_like_float;
use super::frame::{Frame, Parts, header_name, part_name};
use super::registry::{self, Typed};
use super::sample::Sample;
use super::{Decoder, Format};
use crate::{Error, Result, Service, Session};

const JSON_EVIDENCE: usize = 10;

/// A Protobuf schema that is in no registry.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProtoFile {
    /// Its text.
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

    pub(super) fn is_open(&self) -> bool {
        self.format == Format::Auto && !self.needs_schema()
    }
}

/// What a text was decoded from.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Printed {
    pub(super) format: Format,
    pub(super) schema_id: Option<i32>,
    /// The name of its record or message.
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
    /// Not empty. The preferred version of a type comes first.
    pub(super) candidates: Vec<Encoding>,
    /// The keys of the sample.
    existing: BTreeSet<Encoded>,
    /// The texts of the sample that would be encoded to other bytes than they had.
    irregular: HashMap<String, Encoded>,
    /// The length of all binary keys.
    width: Option<usize>,
    /// Whether what is shown as integers may be floats or doubles.
    may_be_floats: bool,
    /// Whether these integers all begin like a schema id.
    may_have_schema: bool,
    lacks_registry: bool,
}

impl Encoder {
    /// `decoder` has learned from `sample`.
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
                if formats.is_empty() {
                    vec![Encoding::Plain(Format::Int64)]
                } else {
                    formats.into_iter().map(Encoding::Plain).collect()
                }
            }
            format => vec![Encoding::Plain(format)],
        };
        if choice.is_open()
            && let Some(usual) = decoder.usual(is_key)
        {
            encoder.may_be_floats = decoder.may_be_floats[usize::from(!is_key)];
            encoder.may_have_schema =
                sample.with(is_key).all(|(record, _)| Frame::of(record, is_key).is_some());
            encoder.lacks_registry = session.target().url(Service::Registry).is_none();
            encoder.width =
                widths.first().copied().filter(|_| is_key && widths.len() == 1 && usual == Format::Hex);
        }
        assert!(!encoder.candidates.is_empty());
        Ok(encoder)
    }

    fn infer(
        &mut self,
        session: &Session,
        topic: &str,
        choice: &Choice,
        sample: &Sample,
        decoder: &mut Decoder,
    ) -> Result<Vec<Encoding>> {
        let (is_key, part) = (self.is_key, part_name(self.is_key));
        let (mut seen, mut plain, mut undecodable, mut balance) = (Vec::new(), BTreeSet::new(), None, 0);
        for record in &sample.records {
            let Some((decoded, own)) = decoder.decode(record, is_key).zip(Encoded::of(record, is_key)) else {
                continue;
            };
            match (decoded.error, decoded.schema) {
                (Some(error), _) => _ = undecodable.get_or_insert(error),
                (_, Some(typed)) => {
                    if choice.schema_id.is_none()
                        && choice.subject.is_none()
                        && typed.encode(&decoded.text).is_ok_and(|again| again != own)
                    {
                        self.irregular.insert(decoded.text.into_owned(), own);
                    }
                    if !seen.contains(&typed) {
                        seen.push(typed);
                    }
                    balance += 1;
                }
                _ if own.data.is_empty() => {}
                _ if decoded.format == Format::Auto => {
                    return Err(Error::invalid(format!("Kafka's own records need --{part}-format hex.")));
                }
                _ => {
                    plain.insert(decoded.format);
                    balance -= 1;
                }
            }
        }
        // Where all are JSON, a text that is not is a mistake. A few records are too little evidence of that.
        if (plain.contains(&Format::Text) || sample.records.len() < JSON_EVIDENCE)
            && plain.remove(&Format::Json)
        {
            plain.insert(Format::Text);
        }
        if let Some(error) = undecodable.filter(|_| choice.is_open() && seen.is_empty()) {
            return Err(Error::invalid(format!(
                "The {part}s of {topic} have a schema id, but cannot be decoded. Name their registry with --registry-url, or choose a --{part}-format. {error}"
            )));
        }
        let types = registry::writable_types(session, topic, is_key, choice, seen)?;
        match (types.first(), plain.first()) {
            (None, _) if choice.needs_schema() => Err(Error::invalid(format!(
                "The {part}s of {topic} have no schema. Register one as {topic}-{part}, or name it with {}subject.",
                self.prefix()
            ))),
            (None, None) => Ok(vec![Encoding::Plain(Format::Text)]),
            (None, _) => Ok(plain.into_iter().map(Encoding::Plain).collect()),
            // A few values without a schema are mistakes. Such keys still have to be addressed.
            (Some(typed), Some(format)) if choice.is_open() && (balance < 0 || is_key) => {
                Err(Error::invalid(format!(
                    "{topic} has the {part} schema {}, but also {part}s that are {name}. Choose --{part}-format registry or {name}.",
                    typed.title(),
                    name = format.name()
                )))
            }
            _ => Ok(types.into_iter().map(Encoding::Schema).collect()),
        }
    }

    /// Leaves only the type that a text was printed from, which need not be in the sample.
    pub(super) fn narrow(&mut self, session: &Session, topic: &str, printed: &Printed) -> Result<()> {
        let has_name = |one: &Encoding| {
            printed.type_name.is_none() || one.schema().and_then(Typed::name) == printed.type_name
        };
        let has_id = |one: &&Encoding| {
            printed.schema_id.is_some() && one.schema().and_then(Typed::number) == printed.schema_id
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

    /// What the flags for its schema start with.
    fn prefix(&self) -> &'static str {
        if self.is_key { "--key-" } else { "--" }
    }

    /// Whether the topic's producers write some values with other bytes, such as unknown Protobuf fields.
    pub(super) fn is_irregular(&self) -> bool {
        !self.irregular.is_empty()
    }

    /// Encodes one key or value.
    pub(super) fn encode(&self, text: &str) -> Result<Encoded> {
        if let Some(known) = self.irregular.get(text).filter(|_| !self.is_avro_json) {
            return Ok(known.clone());
        }
        let part = part_name(self.is_key);
        let encoded = self.choose(text).map_err(|error| match self.may_have_schema {
            true => Error::invalid(format!(
                "{error} If the topic has a schema, name its registry with --registry-url."
            )),
            false => error,
        })?;
        let doubt = match &encoded.data[..] {
            _ if self.existing.contains(&encoded) => return Ok(encoded),
            _ if self.is_key && self.is_irregular() => "are encoded in a way that cannot be reproduced. Choose --key-format hex, or a --key-schema-id".to_owned(),
            data if self.width.is_some_and(|width| width != data.len()) => "are binary and have another length. Choose a --key-format".to_owned(),
            data if self.may_be_floats && !looks_like_float(data) && data.iter().any(|byte| *byte != 0) => {
                format!("may be floating-point numbers. Choose --{part}-format float, double or integer")
            }
            [0, 0, 0, 0, 0, ..] if self.may_have_schema && self.lacks_registry => format!("may have a schema id. Name the --registry-url, or choose --{part}-format integer"),
            _ => return Ok(encoded),
        };
        Err(Error::invalid(format!("The topic's {part}s {doubt}.")))
    }

    fn choose(&self, text: &str) -> Result<Encoded> {
        let (mut fitting, mut errors) = (Vec::new(), Vec::new());
        for candidate in &self.candidates {
            match candidate.encode(text, self.is_avro_json) {
                Ok(encoded) => fitting.push((candidate, encoded)),
                Err(error) => errors.push((candidate, error)),
            }
        }
        let mut prefer = |test: &dyn Fn(&Encoding, &Encoded) -> bool| {
            if fitting.len() > 1 && fitting.iter().any(|(encoding, encoded)| test(encoding, encoded)) {
                fitting.retain(|(encoding, encoded)| test(encoding, encoded));
            }
        };
        prefer(&|encoding, _| encoding.schema().is_none_or(|typed| typed.prints_as(text)));

        prefer(&|_, encoded| self.existing.contains(encoded));
        let (part, prefix) = (part_name(self.is_key), self.prefix());
        let Some(((first, encoded), others)) = fitting.split_first() else {
            let reasons: Vec<_> = errors
                .iter()
                .take(3)
                .map(|(encoding, error)| format!("{}: {error}", encoding.title()))
                .collect();
            return Err(Error::invalid(format!(
                "The {part} does not fit {}. --{part}-format chooses another encoding.",
                reasons.join("; nor ")
            )));
        };
        if !self.is_format_chosen && first.schema().is_some_and(|typed| typed.has_two_readings(text, encoded))
        {
            return Err(Error::invalid(format!(
                "The {part} has other bytes or decimals in Avro's own JSON encoding. Choose --avro-json, or --{part}-format registry for plain JSON."
            )));
        }
        // Versions of a value's type are equivalent.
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
        Err(Error::invalid(format!(
            "The {part} could be {} or {}. Choose with {flag}.",
            first.title(),
            other.title()
        )))
    }
}
