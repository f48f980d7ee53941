//! A client of any schema registry that has Confluent's REST API.

pub(crate) mod portable;
mod transport;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use net::http::{Method, encode_segment};
use schema::{Definition, Reference, Schema};
use serde_json::{Value as Json, json};
use wire::schema_id::SchemaId;

use crate::codec::SchemaError;
use crate::codec::wire_format::Prepared;
use crate::{Error, Result};
use transport::Transport;

const REFERENCES_MAX: usize = 500;

/// A schema from the registry, parsed.
#[non_exhaustive]
pub struct RegisteredSchema {
    /// The schema id.
    pub id: i32,
    /// The schema's definition.
    pub definition: Definition,
    /// The names and texts of all schemas that it references, dependencies first.
    pub references: Vec<(String, String)>,
    #[doc(hidden)]
    pub codec: Prepared,
}

impl RegisteredSchema {
    /// The id of a schema that is known by its GUID or from a file.
    pub(crate) const NO_ID: i32 = -1;

    pub(crate) fn parse(
        id: i32,
        definition: Definition,
        references: Vec<(String, String)>,
    ) -> Result<Arc<Self>, SchemaError> {
        let parsed = Schema::parse(definition.kind, &definition.schema, &references)
            .map_err(|error| error.to_string())?;
        Ok(Arc::new(Self { id, definition, references, codec: Prepared::new(Arc::new(parsed)) }))
    }
}

/// Selects the schema that a serializer writes with.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum SchemaChoice {
    /// This schema, registered if necessary (`auto.register.schemas=true`).
    Register(Definition),
    /// This schema, which the subject must already have.
    Lookup(Definition),
    /// The subject's latest version (`use.latest.version`).
    Latest,
    /// The schema with this id (`use.schema.id`).
    Id(i32),
}

/// A blocking client that caches schemas by id. The client can be called on any thread, also inside a Tokio runtime.
#[derive(Clone)]
pub struct RegistryClient {
    transport: Transport,
    by_id: Arc<Mutex<HashMap<SchemaId, Arc<RegisteredSchema>>>>,
    normalize: bool,
}

impl std::fmt::Debug for RegistryClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryClient").finish_non_exhaustive()
    }
}

impl RegistryClient {
    /// The settings that [`Self::from_properties`] reads.
    pub const SETTINGS: [&str; 6] = [
        "url",
        "basic.auth.credentials.source",
        "basic.auth.user.info",
        "bearer.auth.credentials.source",
        "bearer.auth.token",
        "normalize.schemas",
    ];

    /// Creates a client for these comma-separated URLs, which are tried in turn.
    ///
    /// # Errors
    /// An invalid URL.
    pub fn new(urls: &str) -> Result<Self> {
        Self::from_properties(&[("url".to_owned(), urls.to_owned())].into())
    }

    /// Reads [`Self::SETTINGS`], each with or without the prefix `schema.registry.`, and `schema.registry.ssl.*`.
    ///
    /// # Errors
    /// An invalid URL, or an unsupported way to authenticate.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self> {
        let tls: BTreeMap<_, _> = properties
            .iter()
            .filter_map(|(name, value)| {
                Some((name.strip_prefix("schema.registry.")?.to_owned(), value.clone()))
            })
            .filter(|(name, _)| name.starts_with("ssl."))
            .collect();

        let get = |name: &str| {
            properties
                .get(&format!("schema.registry.{name}"))
                .or(properties.get(name))
                .map_or("", |value| value.trim())
        };

        // Without TLS settings or a proxy, no HTTP client of its own is built. The pair of empty strings means no
        // proxy login.
        let (has_tls, tls) = (!tls.is_empty(), net::http::Settings::new(tls));
        let client = match get("proxy.host") {
            "" => has_tls
                .then(|| net::http::client_for(&tls))
                .transpose()
                .map_err(|error| format!("schema.registry.{error}"))?,
            host => {
                Some(net::http::proxied_client_for(&tls, &format!("{host}:{}", get("proxy.port")), ("", ""))?)
            }
        };

        Ok(Self {
            transport: Transport::new(&get, client)?,
            by_id: Arc::default(),
            normalize: get("normalize.schemas").eq_ignore_ascii_case("true"),
        })
    }

    /// Sets how long a request is retried while the registry is unavailable; 5 seconds by default.
    pub fn retry_for(mut self, duration: Duration) -> Self {
        self.transport.retry_for = duration;
        self
    }

    /// Like [`Self::retry_for`], but only while the registry does not respond or has a server error. A wrong login fails at once.
    pub fn retry_outages_for(mut self, duration: Duration) -> Self {
        self.transport.retries_refusals = false;
        self.retry_for(duration)
    }

    /// Returns the schema with this id.
    ///
    /// # Errors
    /// An unknown id, or an unavailable registry.
    pub fn schema(&self, id: i32) -> Result<Arc<RegisteredSchema>> {
        self.schema_by_id(SchemaId::Number(id))
    }

    /// Returns the schema that a record names. A schema that is named by its GUID has no id.
    #[doc(hidden)]
    pub fn schema_by_id(&self, id: SchemaId) -> Result<Arc<RegisteredSchema>> {
        if let Some(known) = self.by_id.lock().get(&id) {
            return Ok(known.clone());
        }

        let schema = match id {
            SchemaId::Number(number) => self.load(number, &format!("/schemas/ids/{number}"))?,
            SchemaId::Guid(_) => self.schema_by_guid(&id.to_string())?,
        };
        self.by_id.lock().insert(id, schema.clone());
        Ok(schema)
    }

    /// Returns the schema with this GUID, without its id. The result is not cached.
    #[doc(hidden)]
    pub fn schema_by_guid(&self, guid: &str) -> Result<Arc<RegisteredSchema>> {
        self.load(RegisteredSchema::NO_ID, &format!("/schemas/guids/{}", encode_segment(guid)))
    }

    /// Returns the id of the schema with this GUID in the default context. The result is not cached.
    #[doc(hidden)]
    pub fn id_of_guid(&self, guid: &str) -> Result<i32> {
        let path = format!("/schemas/guids/{}/ids", encode_segment(guid));
        let entries: Vec<Json> = parse(self.transport.request(Method::GET, &path, None)?)?;
        match entries.iter().find(|entry| entry["context"] == ".") {
            Some(entry) => parse(entry["id"].clone()),
            None => Err(Error::NotFound(format!("Schema not found ({path})"))),
        }
    }

    /// Fetches the schema at a path with all its references, and parses it.
    fn load(&self, id: i32, path: &str) -> Result<Arc<RegisteredSchema>> {
        let (definition, mut referenced) = (self.definition(path)?, Vec::new());
        self.fetch_references(&definition, &mut Vec::new(), &mut referenced)?;
        let texts = referenced.into_iter().map(|(reference, inner)| (reference.name, inner.schema)).collect();
        Ok(RegisteredSchema::parse(id, definition, texts)
            .map_err(|error| format!("schema id {id}: {error}"))?)
    }

    /// Returns the schema to write a subject's records with.
    ///
    /// # Errors
    /// A missing or incompatible schema, or an unavailable registry.
    pub fn resolve(&self, subject: &str, choice: &SchemaChoice) -> Result<Arc<RegisteredSchema>> {
        let path = format!("/subjects/{}", encode_segment(subject));
        let normalize = if self.normalize { "?normalize=true" } else { "" };

        let response = match choice {
            SchemaChoice::Id(id) => return self.schema(*id),
            SchemaChoice::Latest => {
                self.transport.request(Method::GET, &format!("{path}/versions/latest"), None)
            }
            SchemaChoice::Lookup(definition) => {
                self.transport.request(Method::POST, &format!("{path}{normalize}"), Some(json!(definition)))
            }
            SchemaChoice::Register(definition) => self.transport.request(
                Method::POST,
                &format!("{path}/versions{normalize}"),
                Some(json!(definition)),
            ),
        };
        self.schema(parse(response?["id"].clone())?)
    }

    /// Returns the subjects that have or had the schema with this id.
    ///
    /// # Errors
    /// An unknown id, or an unavailable registry.
    pub fn subjects_of(&self, id: i32) -> Result<Vec<String>> {
        parse(self.transport.request(
            Method::GET,
            &format!("/schemas/ids/{id}/subjects?deleted=true"),
            None,
        )?)
    }

    /// Soft-deletes a subject if it exists.
    ///
    /// # Errors
    /// A read-only or referenced subject, or an unavailable registry.
    pub fn delete_subject(&self, subject: &str) -> Result<()> {
        match self.transport.request(Method::DELETE, &format!("/subjects/{}", encode_segment(subject)), None)
        {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn definition(&self, path: &str) -> Result<Definition> {
        parse(self.transport.request(Method::GET, path, None)?)
    }

    /// Adds the schemas that a definition references to `found`, dependencies first. `seen` holds the names already
    /// visited.
    fn fetch_references(
        &self,
        definition: &Definition,
        seen: &mut Vec<String>,
        found: &mut Vec<(Reference, Definition)>,
    ) -> Result<()> {
        for reference in &definition.references {
            if seen.contains(&reference.name) {
                continue;
            }
            if seen.len() == REFERENCES_MAX {
                return Err(format!("the schema has more than {REFERENCES_MAX} references").into());
            }
            seen.push(reference.name.clone());

            let inner = self.definition(&format!(
                "/subjects/{}/versions/{}?deleted=true",
                encode_segment(&reference.subject),
                reference.version
            ))?;
            self.fetch_references(&inner, seen, found)?;
            found.push((reference.clone(), inner));
        }
        Ok(())
    }
}

fn parse<T: serde::de::DeserializeOwned>(response: Json) -> Result<T> {
    serde_json::from_value(response)
        .map_err(|error| Error::Unavailable(format!("unexpected response: {error}")))
}
