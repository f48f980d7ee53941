//! Schemas by id, and listings across subjects.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::request::Call;
use super::responses::{Answer, answer, registered};
use crate::error::Result;
use crate::registry::Registry;
use crate::subject_context::{has_prefix, split};

pub(super) async fn contexts(call: Call) -> Result<Answer> {
    call.registry.read(|registry| {
        let named = registry
            .subjects
            .keys()
            .filter(|subject| call.sees(subject))
            .map(|subject| split(subject).0)
            .filter(|context| !context.is_empty());
        answer(call.page(named.chain(["."]).collect::<BTreeSet<_>>()))
    })
}

pub(super) async fn types() -> Result<Answer> {
    answer(["JSON", "PROTOBUF", "AVRO"])
}

pub(super) async fn schemas(call: Call) -> Result<Answer> {
    call.registry.read(|registry| {
        let (mut found, prefix) =
            (registry.everything(call.with_deleted()), call.in_context("subjectPrefix"));
        found.retain(|one| {
            has_prefix(&one.subject, &prefix)
                && call.sees(&one.subject)
                && (!call.flag("latestOnly") || registry.latest(&one.subject) == Some(one))
        });
        answer(call.page(found.iter().map(|one| registered(registry, one.value(), call.serialized()))))
    })
}

fn schema(call: &Call, registry: &Registry) -> Result<Value> {
    let (context, stored) = registry.stored(call.id()?, &call.in_context("subject"))?;
    call.check_id(registry, call.id()?, context)?;
    let parts =
        [json!(stored.contract), json!(registry.formatted(context, &stored.definition, call.serialized()))];
    Ok(parts.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect())
}

pub(super) async fn by_id(call: Call) -> Result<Answer> {
    answer(call.registry.read_soon(|registry| schema(&call, registry)).await?)
}

pub(super) async fn text_by_id(call: Call) -> Result<String> {
    Ok(call.registry.read_soon(|registry| schema(&call, registry)).await?["schema"]
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// The subjects and versions that have a schema.
async fn users(call: &Call) -> Result<Vec<(String, i32)>> {
    let (id, subject) = (call.id()?, call.in_context("subject"));
    call.registry
        .read_soon(|registry| {
            let (context, _) = registry.stored(id, &subject)?;
            call.check_id(registry, id, context)?;
            let found = registry
                .everything(call.with_deleted())
                .into_iter()
                .filter(|one| one.id == id && split(&one.subject).0 == context && call.sees(&one.subject));
            let found = found.filter(|one| ["", split(&one.subject).1].contains(&split(&subject).1));
            Ok(found.map(|one| (one.subject.clone(), one.version)).collect())
        })
        .await
}

pub(super) async fn subjects_of(call: Call) -> Result<Answer> {
    answer(call.page(users(&call).await?.into_iter().map(|(subject, _)| subject).collect::<BTreeSet<_>>()))
}

pub(super) async fn versions_of(call: Call) -> Result<Answer> {
    answer(
        call.page(
            users(&call)
                .await?
                .into_iter()
                .map(|(subject, version)| json!({"subject": subject, "version": version})),
        ),
    )
}
