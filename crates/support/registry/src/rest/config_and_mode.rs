//! Configs and modes of a subject, a context or the registry.

use axum::body::Bytes;
use http_server::Operation::{AlterConfigs, Describe};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::request::{Call, body};
use super::responses::{Answer, answer};
use crate::compatibility::Level;
use crate::error::{Error, Result, no_subject};
use crate::topic_records::{Change, Key, Mode, ModeValue};

fn constant<T: DeserializeOwned>(value: &Value) -> Option<T> {
    serde_json::from_value(value.as_str()?.to_ascii_uppercase().into()).ok()
}

/// Fails for a subject that has no setting of its own, unless the request accepts the inherited one.
fn check_own(call: &Call, has_own: bool, code: u32, what: &str) -> Result<()> {
    match call.scope().filter(|_| !has_own && !call.flag("defaultToGlobal")) {
        Some(subject) => Err(Error::new(
            code,
            format!("Subject '{subject}' does not have subject-level {what} configured"),
        )),
        None => Ok(()),
    }
}

pub(super) async fn config(call: Call) -> Result<Answer> {
    call.check_scope(Describe)?;
    call.registry.read(|registry| {
        check_own(&call, registry.own_config(call.scope().as_deref()).is_some(), 40408, "compatibility")?;
        answer(registry.config(call.scope().as_deref()))
    })
}

/// Validates a field of a config request, and returns it as it is stored.
fn stored_field((name, value): (&String, &Value)) -> Result<(String, Value)> {
    match (name.as_str(), value) {
        ("compatibility" | "compatibilityLevel", _) => {
            let all =
                "NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE, and FULL_TRANSITIVE";
            let level: Level = constant(value).ok_or_else(|| {
                Error::new(42203, format!("Invalid compatibility level. Valid values are {all}"))
            })?;
            Ok(("compatibilityLevel".to_owned(), json!(level)))
        }
        ("normalize", Value::Bool(_))
        | ("validateFields" | "validateRules", Value::Bool(false))
        | ("alias" | "compatibilityGroup", Value::String(_))
        | ("defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet", Value::Object(_)) => {
            Ok((name.clone(), value.clone()))
        }
        _ => Err(Error::new(422, format!("The config {name}={value} is not supported"))),
    }
}

pub(super) async fn put_config(call: Call, bytes: Bytes) -> Result<Answer> {
    call.check_scope(AlterConfigs)?;
    let (given, subject) = (body(&bytes)?, call.scope());
    let fields = given.iter().map(stored_field).collect::<Result<Vec<_>>>()?;
    call.registry
        .write(|registry| {
            registry.check_writable(subject.as_deref())?;
            let mut config = registry.own_config(subject.as_deref()).cloned().unwrap_or_default();
            config.extend(fields.clone());
            Ok((
                answer(&given)?,
                vec![Change::new(Key::Config { subject: subject.clone(), magic: 0 }, &config)],
            ))
        })
        .await
}

pub(super) async fn delete_config(call: Call) -> Result<Answer> {
    call.check_scope(AlterConfigs)?;
    call.registry
        .write(|registry| {
            let subject = call.scope();
            registry.check_writable(subject.as_deref())?;
            if let Some(name) = subject.as_deref().filter(|name| registry.own_config(Some(name)).is_none()) {
                return Err(no_subject(name));
            }
            Ok((
                answer(registry.config(subject.as_deref()))?,
                vec![Change::delete(Key::Config { subject, magic: 0 })],
            ))
        })
        .await
}

pub(super) async fn mode(call: Call) -> Result<Answer> {
    call.check_scope(Describe)?;
    call.registry.read(|registry| {
        check_own(&call, registry.own_mode(call.scope().as_deref()).is_some(), 40409, "mode")?;
        answer(ModeValue { mode: registry.mode(call.scope().as_deref()) })
    })
}

pub(super) async fn put_mode(call: Call, bytes: Bytes) -> Result<Answer> {
    call.check_scope(AlterConfigs)?;
    let mode = body(&bytes)?.get("mode").and_then(constant).ok_or_else(|| {
        Error::new(42204, "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT")
    })?;
    if mode == Mode::Import {
        call.check_ids()?;
    }

    call.registry
        .write(|registry| {
            let (subject, value) = (call.scope(), ModeValue { mode });
            if mode == Mode::Import
                && registry.mode(subject.as_deref()) != mode
                && !call.flag("force")
                && registry.has_versions(&subject)
            {
                return Err(Error::new(42205, "Cannot import since found existing subjects"));
            }
            Ok((answer(&value)?, vec![Change::new(Key::Mode { subject, magic: 0 }, &value)]))
        })
        .await
}

pub(super) async fn delete_mode(call: Call) -> Result<Answer> {
    call.check_scope(AlterConfigs)?;
    call.registry
        .write(|registry| {
            let subject = call.scope();
            let mode = registry.own_mode(subject.as_deref()).unwrap_or_default();
            Ok((answer(ModeValue { mode })?, vec![Change::delete(Key::Mode { subject, magic: 0 })]))
        })
        .await
}

/// Continues at a free id after an import has taken the highest one.
pub(super) async fn put_next_id(call: Call, bytes: Bytes) -> Result<Answer> {
    call.check_ids()?;
    let id = body(&bytes)?.get("id").and_then(Value::as_i64).and_then(|id| i32::try_from(id).ok());
    let id = id.filter(|id| (1..i32::MAX).contains(id));
    let id = id.ok_or_else(|| Error::new(422, format!("id must be a number from 1 to {}", i32::MAX - 1)))?;
    call.registry
        .write(|registry| Ok((answer(json!({"id": id}))?, vec![registry.continue_ids_at(id)?])))
        .await
}
