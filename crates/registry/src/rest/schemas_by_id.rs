//! Schemas by id, and listings across subjects.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use service::http::Operation;

use super::request::Call;
use super::responses::{Answer, answer, registered};
use crate::error::{Error, Result, no_schema};
use crate::registry::{Registry, Stored};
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
        let shown = call.page(found).into_iter().map(|one| registered(&call, registry, one.value()));
        answer(shown.collect::<Result<Vec<_>>>()?)
    })
}

fn schema(call: &Call, registry: &Registry) -> Result<Value> {
    let (context, stored) = registry.stored(call.id()?, &call.in_context("subject"))?;
    call.check_id(registry, call.id()?, context)?;
    shown(call, registry, context, stored)
}

fn shown(call: &Call, registry: &Registry, context: &str, stored: &Stored) -> Result<Value> {
    let parts = [json!(stored.contract), json!(call.formatted(registry, context, &stored.definition)?)];
    let mut shown: Value = parts.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect();
    shown["guid"] = stored.guid.as_str().into();
    if call.flag("fetchMaxId") {
        shown["maxId"] = registry.last_id().into();
    }
    Ok(shown)
}

pub(super) async fn by_guid(call: Call) -> Result<Answer> {
    let found = call.registry.read_soon(|registry| {
        let mut found = registry.with_guid(call.guid());
        let visible = found.find(|(id, context, _)| call.check_id(registry, *id, context).is_ok());
        let (_, context, stored) = visible.ok_or_else(no_schema)?;
        shown(&call, registry, context, stored)
    });
    match found.await {
        // A GUID is a hash, so its existence would confirm a guess about another user's schema.
        Err(error) if error.status() == 404 && !call.caller.allows_on_cluster(Operation::Alter) => {
            Err(Error::new(
                40301,
                "Not authorized: this needs DESCRIBE on the topic of a subject that has a schema with this GUID.",
            ))
        }
        found => answer(found?),
    }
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
