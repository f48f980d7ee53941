//! Schemas by id, and listings across subjects.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::request::Call;
use super::responses::{Answer, answer, registered};
use crate::error::{Result, no_schema};
use crate::registry::{Registry, Stored, check_unknown_guid};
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
        found.retain(|version| {
            has_prefix(&version.subject, &prefix)
                && call.sees(&version.subject)
                && (!call.flag("latestOnly") || registry.latest(&version.subject) == Some(version))
        });
        let shown = call.page(found).into_iter().map(|version| registered(&call, registry, version.value()));
        answer(shown.collect::<Result<Vec<_>>>()?)
    })
}

fn schema(call: &Call, registry: &Registry) -> Result<Value> {
    let (context, stored) = registry.stored(call.id()?, &call.in_context("subject"))?;
    registry.check_id(&call.caller, call.id()?, context)?;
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
    with_guid(&call, |registry, visible| {
        let (_, context, stored) = visible[0];
        shown(&call, registry, context, stored)
    })
    .await
}

pub(super) async fn ids_of_guid(call: Call) -> Result<Answer> {
    with_guid(&call, |_, visible| {
        let entries = visible.iter().map(|&(id, context, _)| {
            let context = if context.is_empty() { "." } else { context };
            json!({"context": context, "id": id})
        });
        Ok(entries.collect())
    })
    .await
}

/// Responds with the result of `show`, which gets the id, context and schema of each visible schema with the path's
/// GUID. There is at least one.
async fn with_guid(
    call: &Call,
    show: impl Fn(&Registry, &[(i32, &str, &Stored)]) -> Result<Value>,
) -> Result<Answer> {
    let found = call.registry.read_soon(|registry| {
        let visible = registry.visible_guid(&call.caller, call.guid());
        if visible.is_empty() { Err(no_schema()) } else { show(registry, &visible) }
    });
    match found.await {
        Err(error) if error.status() == 404 => check_unknown_guid(&call.caller).and(Err(error)),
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
            registry.check_id(&call.caller, id, context)?;
            let found = registry.everything(call.with_deleted()).into_iter().filter(|version| {
                version.id == id && split(&version.subject).0 == context && call.sees(&version.subject)
            });
            let found = found.filter(|version| ["", split(&version.subject).1].contains(&split(&subject).1));
            Ok(found.map(|version| (version.subject.clone(), version.version)).collect())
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
