//! The subjects and versions of a schema registry.

use http_server::Method;
use serde_json::{Value as Json, json};

use crate::Service::Registry;
use crate::rest::{items, segment};
use crate::{Error, Result, Session};

/// Lists the subjects with their latest version.
///
/// # Errors
/// An unavailable registry.
pub async fn list(session: &Session) -> Result<Vec<Json>> {
    let schemas = session.get(Registry, "/schemas?latestOnly=true").await?;
    Ok(items(&schemas).iter().map(|schema| json!({"name": schema["subject"], "type": kind(schema), "version": schema["version"], "id": schema["id"]})).collect())
}

fn kind(schema: &Json) -> &str {
    schema["schemaType"].as_str().unwrap_or("AVRO")
}

/// Returns a version of a subject, by default the latest, with the numbers of all versions and the compatibility level.
///
/// # Errors
/// An unknown subject or version, or an unavailable registry.
pub async fn get(session: &Session, subject: &str, version: Option<i32>) -> Result<Json> {
    let (name, version) =
        (segment(subject)?, version.map_or("latest".to_owned(), |version| version.to_string()));
    let found = session.get(Registry, &format!("/subjects/{name}/versions/{version}")).await?;
    let versions = session.get(Registry, &format!("/subjects/{name}/versions")).await?;
    let config =
        session.get(Registry, &format!("/config/{name}?defaultToGlobal=true")).await.unwrap_or_default();
    Ok(json!({
        "name": subject, "type": kind(&found), "version": found["version"], "id": found["id"], "schema": found["schema"],
        "references": items(&found["references"]), "versions": versions, "compatibility": config["compatibilityLevel"],
    }))
}

/// Registers a schema of the type `AVRO`, `PROTOBUF` or `JSON`, and returns its id.
///
/// # Errors
/// An invalid or incompatible schema, or an unavailable registry.
pub async fn register(
    session: &Session,
    subject: &str,
    kind: &str,
    schema: &str,
    references: &Json,
) -> Result<Json> {
    let body = json!({"schemaType": kind.to_uppercase(), "schema": schema, "references": items(references)});
    let response = session
        .call(Registry, Method::POST, &format!("/subjects/{}/versions", segment(subject)?), Some(&body))
        .await?;
    Ok(json!({"name": subject, "id": response["id"]}))
}

/// Checks that a schema could be registered as the next version.
///
/// # Errors
/// Why it is incompatible.
pub async fn check(
    session: &Session,
    subject: &str,
    kind: &str,
    schema: &str,
    references: &Json,
) -> Result<()> {
    let body = json!({"schemaType": kind.to_uppercase(), "schema": schema, "references": items(references)});
    let path = format!("/compatibility/subjects/{}/versions?verbose=true", segment(subject)?);
    let response = session.call(Registry, Method::POST, &path, Some(&body)).await?;
    let reasons: Vec<_> = items(&response["messages"]).iter().filter_map(Json::as_str).collect();
    if response["is_compatible"] == true {
        Ok(())
    } else {
        Err(Error::invalid(format!("The schema is incompatible. {}", reasons.join("\n"))))
    }
}

/// Sets a subject's compatibility level.
///
/// # Errors
/// An unknown level, or an unavailable registry.
pub async fn set_compatibility(session: &Session, subject: &str, level: &str) -> Result<()> {
    let body = json!({"compatibility": level.to_uppercase().replace('-', "_")});
    session
        .call(Registry, Method::PUT, &format!("/config/{}", segment(subject)?), Some(&body))
        .await
        .map(drop)
}

/// Soft-deletes a subject or one of its versions. Records that use it stay readable.
///
/// # Errors
/// An unknown or referenced subject, or an unavailable registry.
pub async fn delete(session: &Session, subject: &str, version: Option<i32>) -> Result<()> {
    let version = version.map(|version| format!("/versions/{version}")).unwrap_or_default();
    session
        .call(Registry, Method::DELETE, &format!("/subjects/{}{version}", segment(subject)?), None)
        .await
        .map(drop)
}
