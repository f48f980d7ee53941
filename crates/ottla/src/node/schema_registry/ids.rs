//! Finds out whether a schema is a live version of its subject, with the routes that every registry has.

use std::sync::Arc;

use base::config::schema_validation::SubjectNameStrategy;
use broker::schema_check::registry::{IdLookup, IdVerdict};
use futures_util::future::try_join_all;
use http_server::{Method, StatusCode, encode_segment};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use wire::schema_id::SchemaId;

use super::endpoint::{Endpoint, Failure, send};
use super::{record_names, shortened};

/// The header that makes Ottla's registry read its topic to the end before it answers. Other registries ignore the
/// header.
const CATCH_UP: &str = "ottla-catch-up";
/// A registry may cut off a list of this length.
const PAGE_LENGTH: usize = 1000;
const SUBJECTS_IN_FLIGHT_MAX: usize = 8;

#[derive(Deserialize)]
struct Version {
    /// The subject's real name, if it was asked for by an alias.
    subject: String,
    id: i32,
    guid: Option<String>,
}

impl Version {
    fn has(&self, id: SchemaId) -> bool {
        match id {
            SchemaId::Number(number) => self.id == number,
            SchemaId::Guid(_) => self.guid == Some(id.to_string()),
        }
    }
}

#[derive(Deserialize)]
struct Usage {
    subject: String,
}

#[derive(Deserialize)]
struct Schema {
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    schema: String,
}

/// Looks up a schema in up to two passes. The first accepts what the registry knows already, and so works while the
/// registry cannot read its topic. Only the second, for which the registry catches up, can refuse.
pub(super) async fn look_up(endpoint: Arc<Endpoint>, lookup: IdLookup) -> Result<IdVerdict, Failure> {
    let first = Pass { endpoint: &endpoint, lookup: &lookup, must_be_current: false };
    if first.verdict().await? == IdVerdict::Registered {
        return Ok(IdVerdict::Registered);
    }
    Pass { must_be_current: true, ..first }.verdict().await
}

struct Pass<'a> {
    endpoint: &'a Endpoint,
    lookup: &'a IdLookup,
    must_be_current: bool,
}

impl Pass<'_> {
    async fn verdict(&self) -> Result<IdVerdict, Failure> {
        if self.lookup.strategy == SubjectNameStrategy::TopicName {
            return self.verdict_for(None).await;
        }
        let Some(Schema { kind, schema }) = self.get(&self.schema_path()).await? else {
            return Ok(self.refusal("is not in the registry"));
        };

        let record_name = match kind.as_deref() {
            None | Some("AVRO") => record_names::of_avro(&schema)?,
            Some("JSON") => record_names::of_json_schema(&schema)?,
            Some("PROTOBUF") => return self.verdict_for_messages().await,
            Some(other) => return Err(Failure::Unexpected(format!("the schema type {other} is unknown"))),
        };
        self.verdict_for(record_name.as_deref()).await
    }

    async fn verdict_for(&self, record_name: Option<&str>) -> Result<IdVerdict, Failure> {
        let IdLookup { topic, part, strategy, .. } = self.lookup;
        let Some(subject) = strategy.subject(topic, part.name(), record_name) else {
            return Ok(self.refusal(&format!("has no record name, which {} needs", strategy.name())));
        };
        if self.is_version_of(&subject).await? {
            return Ok(IdVerdict::Registered);
        }
        Ok(self.refusal(&format!("is not a version of the subject {subject}")))
    }

    /// Returns the verdict for a Protobuf schema, in which each message has its own subject.
    async fn verdict_for_messages(&self) -> Result<IdVerdict, Failure> {
        let path = format!("{}?format=serialized", self.schema_path());
        let Some(Schema { schema, .. }) = self.get(&path).await? else {
            return Ok(self.refusal("is not in the registry"));
        };

        let messages = record_names::of_protobuf(&schema)?;
        let mut verdicts = Vec::new();
        for group in messages.chunks(SUBJECTS_IN_FLIGHT_MAX) {
            let requests: Vec<_> =
                group.iter().map(|message| self.verdict_for(Some(&message.name))).collect();
            verdicts.extend(try_join_all(requests).await?);
        }

        if !verdicts.contains(&IdVerdict::Registered) {
            return Ok(verdicts.into_iter().next().unwrap_or_else(|| self.refusal("has no message")));
        }
        let registered =
            messages.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict == IdVerdict::Registered);
        Ok(IdVerdict::RegisteredMessages(registered.map(|(message, _)| message.indexes).collect()))
    }

    /// Returns whether the schema is a version of the subject. The lookup starts at the subject and not at the id,
    /// because that follows an alias, and fails if the broker may not see the subject.
    async fn is_version_of(&self, subject: &str) -> Result<bool, Failure> {
        let path = format!("/subjects/{}/versions", encode_segment(subject));
        let Some(latest) = self.get::<Version>(&format!("{path}/latest")).await? else { return Ok(false) };
        if latest.has(self.lookup.id) {
            return Ok(true);
        }

        if let Some(is_used) = self.is_used_by(&latest.subject).await {
            return Ok(is_used);
        }

        let numbers: Vec<i32> = self.get(&path).await?.unwrap_or_default();
        for number in numbers.into_iter().rev() {
            let version: Option<Version> = self.get(&format!("{path}/{number}")).await?;
            if version.is_some_and(|version| version.has(self.lookup.id)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Asks in one request whether the subject uses the schema, which saves reading every version. Returns `None` if
    /// that request does not settle the question.
    async fn is_used_by(&self, subject: &str) -> Option<bool> {
        if let SchemaId::Guid(_) = self.lookup.id {
            let schema: Option<IgnoredAny> = self.get(&self.schema_path()).await.ok()?;
            return if schema.is_none() { Some(false) } else { None };
        }
        let path = format!("{}/versions?subject={}", self.schema_path(), encode_segment(subject));
        let usages: Vec<Usage> = self.get(&path).await.ok()?.unwrap_or_default();
        let is_used = usages.iter().any(|usage| usage.subject == subject);
        (is_used || usages.len() < PAGE_LENGTH).then_some(is_used)
    }

    fn schema_path(&self) -> String {
        match self.lookup.id {
            SchemaId::Number(number) => format!("/schemas/ids/{number}"),
            guid @ SchemaId::Guid(_) => format!("/schemas/guids/{guid}"),
        }
    }

    fn refusal(&self, problem: &str) -> IdVerdict {
        let IdLookup { part, id, .. } = self.lookup;
        IdVerdict::NotRegistered(shortened(&format!("the {part}'s schema {id} {problem}")).into())
    }

    /// Sends a GET request. Returns `None` if there is no such subject, version or schema. A 404 without one of the
    /// registry's error codes is a failure, because it comes from another kind of server.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        let mut request = self.endpoint.request(Method::GET, path);
        if self.must_be_current {
            request = request.header(CATCH_UP, "true");
        }
        match send(request).await {
            Err(Failure::Refused { status: StatusCode::NOT_FOUND, error_code: 40401..=40406, .. }) => {
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
