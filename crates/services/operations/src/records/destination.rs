//! A topic that is written to: how its records are encoded and partitioned, and what it accepts.
//!
//! Invariant: each record that a user produces, imports or replays passes [`Destination::admit`]. What is only inferred from
//! the topic's records gives a note, and never a refusal.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use client::{Record, RecordHeader};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::encode::{Encoded, Encoder, Encoding, Printed};
use super::evidence::Evidence;
use super::frame::{Frame, Parts, part_name};
use super::json_conventions::JsonConventions;
use super::limits::{self, Limits};
use super::notes::Notes;
use super::partitioning::Partitioning;
use super::sample::Sample;
use super::{
    Choice, Decoded, Decoder, Format, Partitioner, RecordSummary, json_schema_proposal, registry, write,
};
use crate::{Error, Result, Session, time};

/// How many records a preview shows.
pub(super) const PREVIEW: usize = 5;

/// The timestamps of imported records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Timestamps {
    /// Records keep their own timestamps, even if retention then deletes them.
    Keep,
    /// Records get the time of the import.
    Now,
}

impl FromStr for Timestamps {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "keep" => Ok(Self::Keep),
            "now" => Ok(Self::Now),
            _ => Err(Error::invalid(format!("'{text}' is neither keep nor now."))),
        }
    }
}

/// What the user has decided. The rest is inferred from the topic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WriteOptions {
    /// The encoding of keys and of values.
    pub choices: [Choice; 2],
    /// The key of all records.
    pub key: Option<String>,
    /// A key that will get a tombstone, and is looked for first.
    pub deleted_key: Option<String>,
    /// Headers to add to all records.
    pub headers: Vec<RecordHeader>,
    /// The partition of all records.
    pub partition: Option<i32>,
    /// How keys are hashed.
    pub partitioner: Option<Partitioner>,
    /// By default, only the records of an export keep their timestamps.
    pub timestamps: Option<Timestamps>,
    /// Whether copied records keep their bytes, whatever the topic and its registry have.
    pub raw: bool,
    /// Whether an import may add versions to subjects that exist.
    pub adds_versions: bool,
    /// Whether the records will only be shown, so that no schema may be registered.
    pub is_dry_run: bool,
    /// Whether a missing topic counts as empty, if the broker would create it for a producer.
    pub creates_topic: bool,
    /// Whether the records will be compressed.
    pub is_compressed: bool,
}

/// A topic, ready to encode and check records.
pub struct Destination<'a> {
    pub(super) session: &'a Session,
    pub(super) topic: Arc<str>,
    pub(super) options: WriteOptions,
    exists: bool,
    pub(super) partitioning: Partitioning,
    pub(super) decoder: Decoder,
    /// Decodes previews, if the topic's own decoder would misread them.
    pub(super) previewer: Option<Decoder>,
    pub(super) sample: Sample,
    conventions: JsonConventions,
    /// A subject of `TopicRecordNameStrategy`, if the topic has no values yet.
    record_subject: Option<String>,
    /// What [`outline`] gives for the keys and for the values of the sample.
    outlines: [BTreeSet<Format>; 2],
    /// Whether an empty outline has been filled in from the registry.
    knows_subjects: bool,
    limits: Limits,
    encoders: BTreeMap<(bool, Printed), Encoder>,
    admitted_bytes: usize,
    /// For keys and for values: whether a note about a foreign format has been added.
    has_foreign_format: [bool; 2],
    notes: Notes,
}

/// The format of a key or value, as far as it shows without a registry.
fn outline(record: &dyn Parts, is_key: bool, usual: Option<Format>) -> Option<Format> {
    let bytes = record.part(is_key).filter(|bytes| !bytes.is_empty())?;
    Some(match usual {
        Some(usual) if usual.width().is_none_or(|width| width == bytes.len()) => usual,
        _ if Frame::of(record, is_key).is_some() => Format::Registry,
        _ => Format::of(bytes),
    })
}

/// The records that a dry run would write.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Preview {
    /// The number of records.
    pub records: usize,
    /// The first few records.
    pub first: Vec<RecordSummary>,
    /// See [`Destination::notes`].
    pub notes: Vec<String>,
}

impl<'a> Destination<'a> {
    /// Reads the topic's configuration and its newest records. It creates nothing.
    ///
    /// # Errors
    /// An unknown topic, or an unreachable cluster.
    pub async fn open(session: &'a Session, topic: &str, options: WriteOptions) -> Result<Self> {
        let evidence = Evidence::gather(session, topic, &options).await?;

        // A missing topic gets this far only if the caller may create it. `open` creates nothing, so the destination
        // is then only for a dry run.
        let options = WriteOptions { is_dry_run: options.is_dry_run || !evidence.exists, ..options };
        let partitioning = evidence.partitioning();
        let Evidence { exists, sample, configs, notes, .. } = evidence;
        let limits = Limits::new(&configs, time::now_ms(), options.is_compressed);

        // `decoder` infers the formats from the sample. It would misread records in formats that the user has chosen,
        // so those get a `previewer`.
        let mut decoder = Decoder::new(session, topic, Default::default());
        decoder.learn(&sample);
        let formats = options.choices.each_ref().map(|choice| choice.format);
        let previewer = (formats != [Format::Auto; 2]).then(|| Decoder::new(session, topic, formats));

        // `choices[1]` is the choice for values. It is open if the user has named neither a format nor a schema.
        // Without records to show their schema, the registry is searched for a subject that is named after the topic
        // and one of its types, as `TopicRecordNameStrategy` does.
        let record_subject = match options.choices[1].is_open() && sample.records.is_empty() {
            true => registry::record_subject(session, topic).await,
            false => None,
        };

        Ok(Self {
            session,
            topic: topic.into(),
            options,
            exists,
            partitioning,
            conventions: JsonConventions::of(&sample),
            record_subject,
            outlines: [true, false].map(|is_key| {
                sample
                    .records
                    .iter()
                    .filter_map(|record| outline(record, is_key, decoder.usual(is_key)))
                    .collect()
            }),
            previewer,
            decoder,
            sample,
            limits,
            encoders: BTreeMap::new(),
            admitted_bytes: 0,
            knows_subjects: false,
            has_foreign_format: [false; 2],
            notes,
        })
    }

    /// Whether the topic exists. Otherwise records can only be checked.
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Asks the broker to create the topic, as any producer does, and opens it.
    ///
    /// # Errors
    /// The broker does not create it.
    pub async fn create(session: &'a Session, topic: &str, options: WriteOptions) -> Result<Self> {
        write::auto_create(session.admin().await?, topic).await?;
        let mut created =
            Self::open(session, topic, WriteOptions { creates_topic: false, ..options }).await?;
        created.note(format!("Created the topic {topic}, which did not exist."));
        Ok(created)
    }

    /// Adds a warning to [`Self::notes`], unless it is there already.
    pub fn note(&mut self, text: impl AsRef<str>) {
        self.notes.add(text);
    }

    /// Resets the count of admitted bytes, before the same records are admitted again.
    pub(super) fn restart_count(&mut self) {
        self.admitted_bytes = 0;
    }

    /// What the user should know about the records so far.
    pub fn notes(&self) -> &[String] {
        self.notes.all()
    }

    /// Returns the encoder that the options choose, or else the encoder for the format that the text was `printed`
    /// from.
    pub(super) fn encoder(&mut self, is_key: bool, printed: Printed) -> Result<&Encoder> {
        let (format, id) = (printed.format, (is_key, printed));
        if !self.encoders.contains_key(&id) {
            let chosen = &self.options.choices[usize::from(!is_key)];
            let choice = if chosen.is_open() { &Choice { format, ..chosen.clone() } } else { chosen };
            let mut encoder =
                Encoder::new(self.session, &self.topic, is_key, choice, &self.sample, &mut self.decoder)?;
            if chosen.is_open() && format == Format::Registry {
                encoder.narrow(self.session, &self.topic, &id.1)?;
            }
            if let Some(subject) =
                self.record_subject.as_ref().filter(|_| !is_key && encoder.candidates[0].schema().is_none())
            {
                encoder.doubt = Some(format!(
                    "Values are written without a schema, although the registry has the subject {subject} for this topic. --subject uses it."
                ));
            }
            self.encoders.insert(id.clone(), encoder);
        }
        Ok(&self.encoders[&id])
    }

    pub(super) fn encode(&mut self, is_key: bool, input: &[u8], printed: Printed) -> Result<Encoded> {
        self.encoder(is_key, printed.clone())?;
        self.encoders[&(is_key, printed)].encode(input, &mut self.notes)
    }

    /// Encodes the key or the value of a record.
    ///
    /// # Errors
    /// The text does not fit the schema or the chosen format.
    pub fn set(&mut self, record: &mut Record, is_key: bool, text: &str) -> Result<()> {
        self.set_printed(record, is_key, text.as_bytes(), Printed::default())
    }

    fn set_printed(
        &mut self,
        record: &mut Record,
        is_key: bool,
        input: &[u8],
        printed: Printed,
    ) -> Result<()> {
        let encoded = self.encode(is_key, input, printed)?;
        if !is_key && self.options.choices[1].is_open() {
            self.conventions.check_value(&encoded.data, &mut self.notes);
        }
        encoded.put(record, is_key);
        Ok(())
    }

    /// Like [`Self::set`] for the edited text of `original`, which keeps its type, or stays binary.
    ///
    /// # Errors
    /// The text does not fit, or the topic does not have that type.
    pub fn set_edited(
        &mut self,
        record: &mut Record,
        is_key: bool,
        text: &str,
        original: &Decoded<'_>,
    ) -> Result<()> {
        if text.contains(char::REPLACEMENT_CHARACTER)
            && (original.format == Format::Hex || original.format.width().is_some())
        {
            return Err(Error::invalid(
                "The original is not UTF-8, so its text lacks some bytes. Edit it as hexadecimal.",
            ));
        }
        let printed = match &original.schema {
            Some(typed) => {
                Printed { format: Format::Registry, schema_id: typed.number(), type_name: typed.name() }
            }
            None if original.format == Format::Hex && Format::Hex.encode(text).is_ok() => {
                Printed { format: Format::Hex, ..Printed::default() }
            }
            None => Printed::default(),
        };
        self.set_printed(record, is_key, text.as_bytes(), printed)
    }

    /// Encodes and admits a record.
    ///
    /// # Errors
    /// Those of [`Self::set`] and [`Self::admit`].
    pub fn record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<Record> {
        let mut record = Record::new(self.topic.clone());
        for (is_key, input) in [(true, key), (false, value)] {
            if let Some(input) = input {
                self.set_printed(&mut record, is_key, input, Printed::default())?;
            }
        }
        let has_key = key.is_some() || self.options.key.is_some();
        if has_key && matches!(value, Some(b"null")) && self.options.choices[1].is_open() {
            self.note("null is written as a value, and deletes no key. --tombstone does, and `consume -o json` keeps tombstones.");
        }
        self.admit(record)
    }

    /// Applies the options to a record, gives a keyed one its partition unless it has one, and checks it against the topic's limits.
    ///
    /// # Errors
    /// The broker would refuse the record.
    pub fn admit(&mut self, mut record: Record) -> Result<Record> {
        if let Some(key) = self.options.key.clone() {
            // The `true` sets the key. The new key may belong in another partition.
            self.set(&mut record, true, &key)?;
            record.partition = None;
        }

        // A new key, one that the sample lacks, is compared with the topic's conventions if the user has chosen no
        // encoding for keys (`choices[0]`).
        if let Some(key) = &record.key
            && self.options.choices[0].is_open()
            && !self.options.raw
            && self.partitioning.seen_in(key).is_empty()
        {
            self.conventions.check_key(key, &mut self.notes);
        }

        record.headers.extend(self.options.headers.iter().cloned());
        record.timestamp = record.timestamp.filter(|_| self.options.timestamps != Some(Timestamps::Now));

        // The partition is the chosen one, else the chosen hash's, else the record's own. Otherwise a key goes where
        // the topic would have it.
        let (count, topic) = (self.partitioning.count, self.topic.clone());
        let hashed = self
            .options
            .partitioner
            .zip(record.key.as_ref())
            .map(|(partitioner, key)| partitioner.partition(key, count));
        let partition = match (
            self.options.partition.or(hashed).or(record.partition.map(|index| index.0)),
            &record.key,
        ) {
            (None, Some(key)) if record.value.is_none() => Some(self.tombstone_partition(key)),
            (None, Some(key)) => Some(self.place(key)),
            (Some(index), _) if !(0..count as i32).contains(&index) => {
                return Err(Error::invalid(format!(
                    "Topic '{topic}' has no partition {index}: it has {count}."
                )));
            }
            (partition, _) => partition,
        };
        record.partition = partition.map(Into::into);
        self.limits.check(&record)?;

        // `deleted_key` is set if the record is a tombstone for a key that the user has named.
        if let Some((key, index)) =
            record.key.as_ref().zip(partition).filter(|_| self.options.deleted_key.is_some())
            && !self.partitioning.seen_in(key).contains(&index)
        {
            self.note(format!(
                "No record with this key was found in {topic}-{index}, so the tombstone may delete nothing."
            ));
        }

        if self.limits.expires_within(&record, 0) {
            self.note("Some records are older than retention.ms, and will be deleted. Raise it, or import them with --timestamps now.");
        } else if self.limits.expires_within(&record, 3_600_000) {
            self.note(
                "Some records will be older than retention.ms within an hour. --timestamps now renews them.",
            );
        }
        self.admitted_bytes += limits::size(&record);
        if self.limits.partition_bytes.is_some_and(|most| (self.admitted_bytes / count) as i64 > most) {
            self.note("The records exceed retention.bytes, so the oldest will be deleted.");
        }
        Ok(record)
    }

    /// Returns the partition of a key, and notes why it could be another.
    fn place(&mut self, key: &[u8]) -> i32 {
        let partition = self.partitioning.find(key);
        if let Some(doubt) = self.partitioning.doubt(key) {
            self.note(doubt);
        }
        if !self.sample.is_complete
            && self.partitioning.earlier_partition(key).is_some_and(|earlier| earlier != partition)
        {
            self.note("Partitions were added to the topic, so older records with the same key may be in another one.");
        }
        partition
    }

    /// Adds a note if the keys or values of `source` have none of this topic's formats and types.
    pub(super) fn check_source(&mut self, source: &mut Self) {
        for is_key in [true, false] {
            let (own, other) = (self.types(is_key), source.types(is_key));
            if let Some((own, other)) =
                own.first().zip(other.first()).filter(|_| own.is_disjoint(&other) && !self.options.raw)
            {
                self.note_foreign_format(is_key, other, own);
            }
        }
    }

    /// The formats and types of the sample, or else of the topic's subject.
    fn types(&mut self, is_key: bool) -> BTreeSet<String> {
        // A key's schema id is part of the key's bytes, so for keys the exact schema counts, and for values only the
        // type.
        let title = |typed: &registry::Typed| if is_key { typed.title() } else { typed.type_title() };
        let decoded =
            self.sample.with(is_key).filter_map(|(record, _)| self.decoder.decode_start(record, is_key, 0));
        let mut found = BTreeSet::from_iter(decoded.map(|part| match &part.schema {
            Some(typed) => title(typed),
            None if part.format == Format::Json => Format::Text.name().to_owned(),
            None => part.decoder.to_owned(),
        }));
        if found.is_empty()
            && let Ok(encoder) = self.encoder(is_key, Printed::default())
        {
            found.extend(encoder.candidates.iter().filter_map(Encoding::schema).map(title));
        }
        found
    }

    fn note_foreign_format(&mut self, is_key: bool, found: &str, usual: &str) {
        if !std::mem::replace(&mut self.has_foreign_format[usize::from(!is_key)], true) {
            self.note(format!(
                "A {} has the format {found}, but those of {} have {usual}, so its consumers may not read it.",
                part_name(is_key),
                self.topic
            ));
        }
    }

    /// Returns the partition for a tombstone, which has an effect only in a partition that has its key.
    fn tombstone_partition(&mut self, key: &[u8]) -> i32 {
        if self.partitioning.seen_in(key).len() > 1 {
            self.note("A key is in several partitions, and its tombstone goes to that of its newest record. Write one to each other --partition that `consume --key KEY -o json` shows.");
        }
        self.place(key)
    }

    /// Admits a record with the partition that it had in another topic, or with none if its key has changed.
    pub(super) fn admit_copy(&mut self, mut record: Record, source: &Partitioning) -> Result<Record> {
        self.check_outline(&record);
        let (own, before) = (&self.partitioning, record.partition.map(|index| index.0));
        let kept = before.filter(|index| own.count == source.count && *index < own.count as i32);
        let is_decided = self.options.partition.is_some()
            || self.options.partitioner.is_some()
            || self.options.key.is_some();

        // A copy keeps its partition unless this topic's own keys, or its number of partitions, contradict that.
        let partition = match &record.key {
            None => before.map(|index| index.rem_euclid(own.count as i32)),
            Some(_) if is_decided => None,
            Some(key) if kept.is_some_and(|index| !own.has_keys() || own.seen_in(key).contains(&index)) => {
                kept
            }
            Some(_) if own.has_keys() && before.is_none() => None,
            Some(key) if own.partitioner.is_none() && own.seen_in(key).is_empty() => kept,
            Some(key) if own.has_keys() => Some(own.find(key)),
            Some(key) => Some(source.partitioner.unwrap_or(Partitioner::Murmur2).partition(key, own.count)),
        };

        if record.key.is_some() && before.is_some() && partition != before && !is_decided {
            self.note("The topic is partitioned differently from the source, so the records are partitioned by key.");
        }
        record.partition = partition.map(Into::into);
        self.admit(record)
    }

    /// Notes a copy whose key or value has another format than those of the topic.
    pub fn check_outline(&mut self, record: &Record) {
        // Once: a topic without records counts as using the registry if it has a subject.
        if !std::mem::replace(&mut self.knows_subjects, true) {
            for (index, is_key) in [true, false].into_iter().enumerate() {
                if self.outlines[index].is_empty()
                    && (!is_key && self.record_subject.is_some()
                        || self
                            .encoder(is_key, Printed::default())
                            .is_ok_and(|own| own.candidates[0].schema().is_some()))
                {
                    self.outlines[index].insert(Format::Registry);
                }
            }
        }

        for (index, is_key) in [true, false].into_iter().enumerate() {
            let usual = &self.outlines[index];
            if let Some((own, other)) = outline(record, is_key, self.decoder.usual(is_key)).zip(usual.first())
                && !usual.contains(&own)
                && self.options.choices[index].is_open()
                && !self.options.raw
            {
                self.note_foreign_format(is_key, own.name(), other.name());
            }
        }
    }

    /// Returns the number of records, the first ones as `consume` would show them, and the notes.
    pub fn preview(&mut self, records: &[Record]) -> Preview {
        let decoder = self.previewer.as_mut().unwrap_or(&mut self.decoder);
        let first = records.iter().take(PREVIEW).map(|record| decoder.summary(record)).collect();
        Preview { records: records.len(), first, notes: self.notes().to_vec() }
    }

    /// Describes how keys and values would be encoded and partitioned, and proposes a schema for plain JSON.
    pub fn describe(&mut self) -> Json {
        let session = self.session;
        let describe = |encoding: &Encoding| {
            encoding
                .schema()
                .map_or_else(|| json!({"title": encoding.title()}), |typed| typed.describe(session))
        };
        let [key, value] = [true, false].map(|is_key| match self.encoder(is_key, Printed::default()) {
            Ok(encoder) => describe(&encoder.candidates[0]),
            Err(error) => json!({"title": "unclear", "error": error.message}),
        });

        json!({
            "key": key,
            "value": value,
            "partitioner": self.partitioning.partitioner.map(Partitioner::name),
            "proposed_schema": json_schema_proposal::of(&self.sample).map(|schema| format!("{schema:#}")),
        })
    }
}
