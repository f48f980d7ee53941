//! Produces, imports and replays records. With `dry_run`, an import or replay returns its effect instead.

use axum::body::Body;
use client::{Record, RecordHeader};
use operations::records::{Destination, Replay, WriteOptions, Writer, files};
use operations::{Result, Session};
use serde_json::{Value as Json, json};

use crate::params::Params;
use crate::{streamed_responses, upload};

fn options(params: &Params) -> Result<WriteOptions> {
    let (mut options, text) = (WriteOptions::default(), |name| params.optional(name).map(str::to_owned));
    let [keys, values] = &mut options.choices;
    [keys.format, values.format] = params.formats()?;
    keys.subject = text("key_subject");
    keys.message = text("key_message");
    keys.schema_id = params.number("key_schema_id")?;
    values.subject = text("subject");
    values.schema_id = params.number("schema_id")?;
    (values.proto, values.message) = params.proto();

    let header = |pair: &Json| Some(RecordHeader::new(pair[0].as_str()?, pair[1].as_str()?.to_owned()));
    options.deleted_key = text("key").filter(|_| params.0.get("value") == Some(&Json::Null));
    options.key = text("key").filter(|_| !params.0["source"].is_object());
    options.headers = params.list("headers").iter().filter_map(header).collect();
    options.partition = params.number("partition")?;
    options.partitioner = params.parsed("partitioner")?;
    options.timestamps = params.parsed("timestamps")?;
    options.raw = params.flag("raw");
    options.is_dry_run = params.flag("dry_run");
    options.adds_versions = params.flag("add_versions");
    Ok(options)
}

/// Writes one record. A key or value that is absent, and the headers, come from the record that `source` names.
/// With `ask`, a record that causes notes for the user is not written, and only the notes are returned.
pub(crate) async fn produce(session: &Session, params: &Params) -> Result<Json> {
    let topic = params.text("topic")?;
    let mut destination = Destination::open(session, topic, options(params)?).await?;
    let mut record = Record::new(topic);
    let mut source = None;
    if params.0["source"].is_object() {
        let source_params = Params(params.0["source"].clone());
        let (_, found) = source.insert(streamed_responses::first_record(session, &source_params).await?);
        record.key = found.key.clone();
        record.value = found.value.clone();
        record.headers = found.headers.iter().collect();
    }

    for (name, is_key) in [("key", true), ("value", false)] {
        let original = source.as_mut().and_then(|(scan, found)| scan.decoder().decode(&*found, is_key));

        // A text replaces the key or value, a JSON null removes it, and an absent field keeps that of the source. With
        // `set_edited`, an edited text keeps the type of its original.
        match params.0.get(name).map(Json::as_str) {
            Some(Some(text)) if let Some(original) = &original => {
                destination.set_edited(&mut record, is_key, text, original)?
            }
            Some(Some(text)) => destination.set(&mut record, is_key, text)?,
            Some(None) if is_key => record.key = None,
            Some(None) => record.value = None,
            None => {}
        }
    }

    if source.is_some_and(|(_, found)| *found.topic != *topic) {
        // A record from another topic gets a note if its format differs from those of this topic.
        destination.check_outline(&record);
    }
    let record = destination.admit(record)?;
    if params.flag("ask") && !destination.notes().is_empty() {
        return Ok(json!({"notes": destination.notes()}));
    }

    let mut writer = Writer::new(session).await?;
    writer.send(record).await?;
    let (_, last) = writer.finish().await?;
    Ok(last.map(|at| json!({"partition": at.partition.partition.0, "offset": at.offset.0, "notes": destination.notes()})).into())
}

pub(crate) async fn import(session: &Session, params: &Params, body: Body) -> Result<Json> {
    let (file, _decoded) = upload::read(body).await?;
    let mut reading = files::Options::default();
    (reading.name, reading.file_type) = (params.text("file")?.to_owned(), params.parsed("file_type")?);
    [reading.sheet, reading.encoding, reading.key_field, reading.separator] =
        ["sheet", "encoding", "key_field", "separator"].map(|name| params.optional(name).map(str::to_owned));
    reading.header_row = params.number("header_row")?;
    for (column, kind) in params.map("column_types") {
        reading.column_types.set(&column, &kind.unwrap_or_default())?;
    }

    let mut destination = Destination::open(session, params.text("topic")?, options(params)?).await?;
    let records = files::records(&mut destination, &file, reading)?;
    if params.flag("dry_run") {
        return Ok(json!(destination.preview(&records)));
    }

    let mut writer = Writer::new(session).await?;
    for record in records {
        writer.send(record).await?;
    }
    Ok(json!({"records": writer.finish().await?.0, "notes": destination.notes()}))
}

pub(crate) async fn replay(session: &Session, params: &Params) -> Result<Json> {
    let target = params.optional("target");
    let mut options = WriteOptions::default();
    options.partitioner = params.parsed("partitioner")?;
    let (replay, effect) = Replay::plan(session, params.query(session).await?, target, options).await?;
    if params.flag("dry_run") { Ok(json!(effect)) } else { Ok(json!(replay.run().await?)) }
}
