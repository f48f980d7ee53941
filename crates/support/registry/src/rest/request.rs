//! The path, query and body of a request.

use std::collections::HashMap;

use axum::body::Bytes;
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use http_server::{Caller, Operation};
use schema::Definition;
use serde_json::{Map, Value as Json};

use crate::error::{Error, Result};
use crate::registry::{Registered, Registry, Request, Version};
use crate::schemas_topic::SchemaRegistry;
use crate::subject_context::qualified;

/// With this header, a response reflects all changes that were complete before the request, on any instance.
const CATCH_UP: &str = "ottla-catch-up";
const PARAMETERS: [&str; 16] = [
    "defaultToGlobal",
    "deleted",
    "deletedOnly",
    "fetchMaxId",
    "force",
    "format",
    "key",
    "latestOnly",
    "limit",
    "normalize",
    "offset",
    "permanent",
    "subject",
    "subjectPrefix",
    "value",
    "verbose",
];
const SCHEMA_FIELDS: [&str; 8] =
    ["id", "metadata", "references", "ruleSet", "schema", "schemaType", "subject", "version"];

/// The context of a `/contexts/NAME/…` path.
#[derive(Clone)]
struct Context(String);

/// Removes empty segments and a context prefix from the path.
pub(super) async fn rewrite(mut request: axum::extract::Request) -> axum::extract::Request {
    let uri = request.uri().clone();
    let mut segments: Vec<_> = uri.path().split('/').filter(|segment| !segment.is_empty()).collect();
    if let ["contexts", context, _, ..] = segments[..] {
        request.extensions_mut().insert(Context(format!(".{}", context.trim_matches([':', '.']))));
        segments.drain(..2);
    }
    *request.uri_mut() =
        format!("/{}?{}", segments.join("/"), uri.query().unwrap_or_default()).parse().unwrap_or(uri);
    request
}

/// The request context of every handler.
pub(super) struct Call {
    pub(super) registry: SchemaRegistry,
    pub(super) caller: Caller,
    context: Option<Context>,
    path: HashMap<String, String>,
    query: Vec<(String, String)>,
}

impl FromRequestParts<SchemaRegistry> for Call {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, registry: &SchemaRegistry) -> Result<Self> {
        let Path(path) = Path::from_request_parts(parts, registry)
            .await
            .map_err(|error| Error::new(400, error.body_text()))?;
        let Query::<Vec<(String, String)>>(query) =
            Query::try_from_uri(&parts.uri).map_err(|error| Error::new(400, error.body_text()))?;
        for (name, _) in
            query.iter().filter(|(name, value)| !PARAMETERS.contains(&name.as_str()) && value != "false")
        {
            tracing::warn!(name, "a query parameter has no effect");
        }

        let Ok(caller) = Caller::from_request_parts(parts, registry).await;
        if parts.headers.contains_key(CATCH_UP) {
            registry.catch_up().await?;
        }
        Ok(Self { registry: registry.clone(), caller, context: parts.extensions.remove(), path, query })
    }
}

impl Call {
    pub(super) fn values(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// A boolean parameter in any letter case: Python clients send `True`.
    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.values(name).any(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn with_deleted(&self) -> bool {
        self.flag("deleted") || self.flag("deletedOnly")
    }

    /// A definition in the requested `format`.
    pub(super) fn formatted(
        &self,
        registry: &Registry,
        context: &str,
        definition: &Definition,
    ) -> Result<Definition> {
        let is = |wanted| self.values("format").any(|format| format == wanted);
        let definition = registry.formatted(context, definition, is("serialized"));
        if !is("resolved") {
            return Ok(definition);
        }
        registry.resolved(context, &definition, &|subject| self.check(Operation::Describe, subject))
    }

    pub(super) fn guid(&self) -> &str {
        self.path.get("guid").map_or("", String::as_str)
    }

    pub(super) fn topic(&self) -> &str {
        self.path.get("topic").map_or("", String::as_str)
    }

    /// A subject or prefix from the path or query, in the context of the path.
    pub(super) fn in_context(&self, name: &'static str) -> String {
        let given =
            self.path.get(name).map(String::as_str).or_else(|| self.values(name).next()).unwrap_or_default();
        match &self.context {
            Some(Context(context)) if !given.starts_with(":.") => {
                format!(":{context}:{}", given.trim_start_matches(":*:"))
            }
            _ => given.to_owned(),
        }
    }

    /// The subject or context whose settings are meant; `None` for the whole registry.
    pub(super) fn scope(&self) -> Option<String> {
        Some(qualified("", &self.in_context("subject"))).filter(|scope| !scope.is_empty())
    }

    pub(super) fn id(&self) -> Result<i32> {
        self.path
            .get("id")
            .and_then(|id| id.parse().ok())
            .ok_or_else(|| Error::new(404, "HTTP 404 Not Found"))
    }

    pub(super) fn version(&self) -> Result<Option<Version>> {
        self.path.get("version").map(|text| Version::parse(text)).transpose()
    }

    /// The version that the path names.
    pub(super) fn registered<'a>(
        &self,
        registry: &'a Registry,
        with_deleted: bool,
    ) -> Result<&'a Registered> {
        registry.version(
            &self.subject(registry, Operation::Describe)?,
            self.version()?.unwrap_or(Version::Latest),
            with_deleted,
        )
    }

    /// Applies `offset` and `limit`.
    pub(super) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let number = |name| self.values(name).next()?.parse().ok();
        items
            .into_iter()
            .skip(number("offset").unwrap_or(0))
            .take(number("limit").filter(|limit| *limit > 0).unwrap_or(usize::MAX))
            .collect()
    }

    /// Reads the schema in a request's body, and checks that the caller may read the schemas that it references.
    pub(super) fn schema(&self, bytes: &Bytes) -> Result<Request> {
        let mut fields = body(bytes)?;
        for (name, value) in fields.iter().filter(|(name, _)| !SCHEMA_FIELDS.contains(&name.as_str())) {
            // Tags decide which fields a client encrypts.
            if name.starts_with("schemaTags") && value.get(0).is_some() {
                return Err(Error::invalid_schema(format!(
                    "{name} is not supported: put the tags into the schema"
                )));
            }
            tracing::warn!(name, "a field of the request has no effect");
        }

        // The caller needs access to the referenced schemas, because an error about a schema may quote them.
        for reference in fields.get("references").and_then(Json::as_array).into_iter().flatten() {
            let context = crate::subject_context::split(&self.in_context("subject")).0.to_owned();
            let subject = qualified(&context, reference["subject"].as_str().unwrap_or_default());
            self.check(Operation::Describe, &subject)?;
            self.check(Operation::Describe, &self.registry.read(|registry| registry.resolve(&subject)))?;
        }

        fields.retain(|name, value| name != "schemaType" || value != "");
        fields.entry("schema").or_insert("".into());
        serde_json::from_value(fields.into()).map_err(unreadable)
    }
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::new(422, format!("the body cannot be read: {error}"))
}

/// The fields of a body that are not null.
pub(super) fn body(bytes: &Bytes) -> Result<Map<String, Json>> {
    let mut fields: Map<String, Json> = serde_json::from_slice(bytes).map_err(unreadable)?;
    fields.retain(|_, value| !value.is_null());
    Ok(fields)
}
