//! Subjects and their versions.

use axum::body::Bytes;
use http_server::Operation::{Delete, Describe, Write};
use serde_json::{Value, json};

use super::request::Call;
use super::responses::{Answer, answer, registered};
use crate::error::{Result, no_schema, no_subject};
use crate::registry::{Version, guid};
use crate::subject_context::has_prefix;
use crate::topic_records::Contract;

pub(super) async fn list(call: Call) -> Result<Answer> {
    let prefix = call.in_context("subjectPrefix");
    call.registry.read(|registry| {
        let is_wanted = |subject: &str| {
            if registry.latest(subject).is_some() { !call.flag("deletedOnly") } else { call.with_deleted() }
        };
        answer(
            call.page(
                registry.subjects.keys().filter(|subject| {
                    has_prefix(subject, &prefix) && is_wanted(subject) && call.sees(subject)
                }),
            ),
        )
    })
}

pub(super) async fn versions(call: Call) -> Result<Answer> {
    call.registry
        .read_soon(|registry| {
            let subject = call.subject(registry, Describe)?;
            let all = registry.all(&subject, call.with_deleted()).map_err(|_| no_subject(&subject))?;
            answer(
                call.page(
                    all.iter()
                        .filter(|registered_version| registered_version.deleted || !call.flag("deletedOnly"))
                        .map(|registered_version| registered_version.version),
                ),
            )
        })
        .await
}

pub(super) async fn register(call: Call, bytes: Bytes) -> Result<Answer> {
    call.check_change(Write)?;
    let request = call.schema(&bytes)?;
    call.registry
        .write(|registry| {
            let (value, changes) = registry.register(&call.subject(registry, Write)?, &request)?;
            if request.id.is_some_and(|id| id > 0) && !changes.is_empty() {
                call.check_ids()?;
            }
            // A serializer must learn of rules that it did not send.
            let response = if value.contract == Contract::default() {
                json!({"id": value.id, "guid": guid(&value.definition, &value.contract)})
            } else {
                registered(&call, registry, value)?
            };
            Ok((answer(response)?, changes))
        })
        .await
}

pub(super) async fn find(call: Call, bytes: Bytes) -> Result<Answer> {
    let request = call.schema(&bytes)?;
    call.registry
        .read_soon(|registry| {
            let found = registry.find(&call.subject(registry, Describe)?, &request, call.with_deleted())?;
            answer(registered(&call, registry, found.value())?)
        })
        .await
}

/// The newest version whose metadata has all `key` and `value` pairs of the query.
pub(super) async fn with_metadata(call: Call) -> Result<Answer> {
    call.registry
        .read_soon(|registry| {
            let matches = |contract: &Contract| {
                call.values("key")
                    .zip(call.values("value"))
                    .all(|(key, value)| contract.metadata["properties"][key] == value)
            };
            let found = registry
                .versions(&call.subject(registry, Describe)?, call.with_deleted())
                .into_iter()
                .rfind(|registered_version| matches(&registered_version.contract));
            answer(registered(&call, registry, found.ok_or_else(no_schema)?.value())?)
        })
        .await
}

async fn named_version(call: &Call) -> Result<Value> {
    call.registry
        .read_soon(|registry| {
            registered(call, registry, call.registered(registry, call.with_deleted())?.value())
        })
        .await
}

pub(super) async fn version(call: Call) -> Result<Answer> {
    answer(named_version(&call).await?)
}

pub(super) async fn text(call: Call) -> Result<String> {
    Ok(named_version(&call).await?["schema"].as_str().unwrap_or_default().to_owned())
}

pub(super) async fn referenced_by(call: Call) -> Result<Answer> {
    call.registry.read(|registry| {
        let registered_version = call.registered(registry, true)?;
        answer(call.page(registry.referenced_by(&registered_version.subject, registered_version.version)))
    })
}

pub(super) async fn delete(call: Call) -> Result<Answer> {
    call.check_change(Delete)?;
    answer(
        call.registry
            .write(|registry| {
                registry.delete_subject(&call.subject(registry, Delete)?, call.flag("permanent"))
            })
            .await?,
    )
}

pub(super) async fn delete_version(call: Call) -> Result<Answer> {
    call.check_change(Delete)?;
    let version = call.version()?.unwrap_or(Version::Latest);
    answer(
        call.registry
            .write(|registry| {
                registry.delete_version(&call.subject(registry, Delete)?, version, call.flag("permanent"))
            })
            .await?,
    )
}

pub(super) async fn compatible(call: Call, bytes: Bytes) -> Result<Answer> {
    let (request, version) = (call.schema(&bytes)?, call.version()?);
    let problems = call
        .registry
        .read_soon(|registry| {
            let subject = call.subject(registry, Describe)?;
            let older = match version {
                None => registry.versions(&subject, false),
                Some(Version::Latest) => registry.latest(&subject).into_iter().collect(),
                Some(number) => vec![registry.version(&subject, number, false)?],
            };
            registry.problems(&subject, &request, &older)
        })
        .await?;
    let mut response = json!({"is_compatible": problems.is_empty()});
    if call.flag("verbose") {
        response["messages"] = problems.into();
    }
    answer(response)
}
