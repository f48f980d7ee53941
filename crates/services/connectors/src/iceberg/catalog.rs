//! The REST catalog, and the store that a table's files are in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use connect::{Config, Error, Properties, Result};
use serde_json::{Value as Json, json};
use service::http::{self, Client, Method, RequestBuilder, StatusCode, encode_segment};
use service::object_stores::{AccessKey, S3Options};
use tokio::sync::OwnedMutexGuard;

use super::aws_login;
use crate::common::aws::Signer;
use crate::common::object_storage::{Store, unusable};

const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_MAX: usize = 256 << 20;

pub(super) struct Catalog {
    client: Client,
    /// The settings without `iceberg.catalog.`, merged with the catalog's own.
    settings: Properties,
    /// Up to `/v1`.
    root: String,
    token: Option<String>,
    signer: Option<Signer>,
    config: Config,
    allows_files: bool,
}

/// A table as the catalog returns it.
pub(super) struct Loaded {
    pub(super) metadata: Json,
    /// Settings for its store.
    config: Properties,
}

/// The levels of a table's namespace, and its name.
pub(super) fn split_name(table: &str) -> Result<(Vec<&str>, &str)> {
    let mut parts: Vec<_> = table.split('.').collect();
    let name = parts
        .pop()
        .filter(|name| !parts.is_empty() && !name.is_empty() && parts.iter().all(|part| !part.is_empty()));
    Ok((
        parts,
        name.ok_or_else(|| {
            Error::data(format!("'{table:.100}' is not a table name of the form namespace.name"))
        })?,
    ))
}

fn strings(object: &Json) -> impl Iterator<Item = (String, String)> {
    object
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
}

fn success((status, body): (StatusCode, Json)) -> Result<Json> {
    let reason = body["error"]["message"].as_str().or(body["error_description"].as_str()).unwrap_or_default();
    let message = format!("the catalog responds {status}: {reason:.500}");
    match status.as_u16() {
        200..300 => Ok(body),
        408 | 409 | 429 | 500.. => Err(Error::retriable(message)),
        _ => Err(Error::fatal(message)),
    }
}

async fn exchange(request: RequestBuilder) -> Result<(StatusCode, Json)> {
    let (status, body) = crate::common::http::fetch(request.timeout(TIMEOUT), RESPONSE_MAX)
        .await
        .map_err(|error| error.within("the catalog does not respond"))?;
    Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
}

impl Catalog {
    pub(super) async fn open(config: &Config) -> Result<Self> {
        let settings = config.with_prefix("iceberg.catalog.");
        let root = format!("{}/v1", config.string("iceberg.catalog.uri").trim_end_matches('/'));
        if !root.starts_with("http://") && !root.starts_with("https://") {
            return Err(Error::config(
                "iceberg.catalog.uri must be the http:// or https:// URL of a REST catalog",
            ));
        }
        let warehouse = settings.get("warehouse");
        let (query, allows_files) = (
            warehouse.map(|name| format!("?warehouse={}", encode_segment(name))),
            warehouse.is_some_and(|name| name.starts_with("file:") || name.starts_with('/')),
        );
        let mut catalog = Self {
            client: http::client(),
            token: settings.get("token").cloned(),
            signer: aws_login::signer(config)?,
            config: config.clone(),
            settings,
            root,
            allows_files,
        };
        let own = success(
            catalog.send(Method::GET, &format!("/config{}", query.unwrap_or_default()), None).await?,
        )?;
        catalog.settings =
            strings(&own["defaults"]).chain(catalog.settings).chain(strings(&own["overrides"])).collect();
        Ok(catalog)
    }

    async fn log_in(&mut self, credential: &str) -> Result<()> {
        let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
        let [id, secret, scope] =
            [id, secret, self.settings.get("scope").map_or("catalog", String::as_str)].map(encode_segment);
        let url = self
            .settings
            .get("oauth2-server-uri")
            .cloned()
            .unwrap_or_else(|| format!("{}/oauth/tokens", self.root));
        let form =
            format!("grant_type=client_credentials&client_id={id}&client_secret={secret}&scope={scope}");
        let response = success(
            exchange(
                self.client.post(url).header("content-type", "application/x-www-form-urlencoded").body(form),
            )
            .await?,
        );
        self.token = response.map_err(|error| error.within("cannot get a token"))?["access_token"]
            .as_str()
            .map(str::to_owned);
        Ok(())
    }

    async fn request(&self, method: Method, path: &str, body: Option<&Json>) -> Result<(StatusCode, Json)> {
        let mut request = self.client.request(method, format!("{}{path}", self.root));
        for (name, value) in
            self.settings.iter().filter_map(|(name, value)| Some((name.strip_prefix("header.")?, value)))
        {
            request = request.header(name, value);
        }
        if let Some(token) = &self.token {
            // The signature takes the usual header.
            request = match self.signer {
                Some(_) => request.header("original-authorization", format!("Bearer {token}")),
                None => request.bearer_auth(token),
            };
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        if let Some(signer) = &self.signer {
            request = signer.sign(request).await?;
        }
        exchange(request).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Option<&Json>) -> Result<(StatusCode, Json)> {
        let credential = self.settings.get("credential").cloned();
        if self.token.is_some() || credential.is_none() {
            let response = self.request(method.clone(), path, body).await?;
            if ![401, 419].contains(&response.0.as_u16()) || credential.is_none() {
                return Ok(response);
            }
        }
        self.log_in(&credential.unwrap_or_default()).await?;
        self.request(method, path, body).await
    }

    fn namespaces(&self) -> String {
        self.settings
            .get("prefix")
            .filter(|prefix| !prefix.is_empty())
            .map_or_else(|| "/namespaces".to_owned(), |prefix| format!("/{prefix}/namespaces"))
    }

    /// The path of a table's siblings, and its own.
    fn paths(&self, table: &str) -> Result<(String, String)> {
        let (namespace, name) = split_name(table)?;
        let tables = format!("{}/{}/tables", self.namespaces(), encode_segment(&namespace.join("\u{1f}")));
        let own = format!("{tables}/{}", encode_segment(name));
        Ok((tables, own))
    }

    /// Lists the tables of all namespaces.
    pub(super) async fn tables(&mut self) -> Result<Vec<String>> {
        let (mut tables, mut namespaces) = (Vec::new(), vec![Vec::<String>::new()]);
        while let Some(namespace) = namespaces.pop() {
            let (root, encoded) = (self.namespaces(), encode_segment(&namespace.join("\u{1f}")));
            if !namespace.is_empty() {
                let listed = self.list(&format!("{root}/{encoded}/tables?"), "identifiers").await?;
                tables.extend(listed.iter().filter_map(|table| {
                    Some(format!("{}.{}", namespace.join("."), table["name"].as_str()?))
                }));
            }
            let query =
                if namespace.is_empty() { format!("{root}?") } else { format!("{root}?parent={encoded}&") };
            let children = self
                .list(&query, "namespaces")
                .await?
                .into_iter()
                .filter_map(|child| serde_json::from_value::<Vec<String>>(child).ok());
            namespaces.extend(
                children.filter(|child| child.len() > namespace.len() && child.starts_with(&namespace)),
            );
        }
        Ok(tables)
    }

    /// Returns the elements of `field` on all pages. `query` can take another parameter.
    async fn list(&mut self, query: &str, field: &str) -> Result<Vec<Json>> {
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let page = success(
                self.send(Method::GET, &format!("{query}pageToken={}", encode_segment(&token)), None).await?,
            )?;
            all.extend(super::metadata::elements(&page[field]).cloned());
            match page["next-page-token"].as_str() {
                Some(next) if !next.is_empty() && next != token => next.clone_into(&mut token),
                _ => return Ok(all),
            }
        }
    }

    pub(super) async fn load(&mut self, table: &str) -> Result<Option<Loaded>> {
        let loaded = self.load_any_version(table).await?;
        match loaded.as_ref().map(|loaded| &loaded.metadata["format-version"]) {
            Some(version) if version != 2 => Err(Error::fatal(format!(
                "the table has format version {version}, and only version 2 is supported"
            ))),
            _ => Ok(loaded),
        }
    }

    pub(super) async fn load_any_version(&mut self, table: &str) -> Result<Option<Loaded>> {
        let response = self.send(Method::GET, &self.paths(table)?.1, None).await?;
        if response.0 == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let mut body = success(response)?;
        let vended = body["storage-credentials"]
            .as_array()
            .into_iter()
            .flatten()
            .flat_map(|credential| strings(&credential["config"]));
        let config = strings(&body["config"]).chain(vended).collect();
        Ok(Some(Loaded { metadata: body.get_mut("metadata").map(Json::take).unwrap_or_default(), config }))
    }

    /// Makes the tasks of this process change a table one at a time, because not every catalog isolates concurrent commits.
    fn turn(&self, table: &str) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        type Turns = BTreeMap<(Option<String>, String), Arc<tokio::sync::Mutex<()>>>;
        static TURNS: Mutex<Turns> = Mutex::new(BTreeMap::new());
        let mut turns = TURNS.lock();
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        turns.entry((self.settings.get("uri").cloned(), table.to_owned())).or_default().clone().lock_owned()
    }

    /// Creates a table and its namespace, unless they exist.
    pub(super) async fn create(&mut self, table: &str, mut definition: Json) -> Result<()> {
        let (namespace, name) = split_name(table)?;
        for depth in 1..=namespace.len() {
            // If it is missing and cannot be created, the next request reports that.
            self.send(
                Method::POST,
                &self.namespaces(),
                Some(&json!({"namespace": namespace[..depth], "properties": {}})),
            )
            .await?;
        }
        definition["name"] = name.into();
        let _turn = self.turn(table).await;
        let response = self.send(Method::POST, &self.paths(table)?.0, Some(&definition)).await?;
        if response.0 == StatusCode::CONFLICT { Ok(()) } else { success(response).map(drop) }
    }

    /// Returns false if a requirement no longer holds. After an error, the commit may have happened or not.
    pub(super) async fn commit(&mut self, table: &str, requirements: Json, updates: Json) -> Result<bool> {
        let (namespace, name) = split_name(table)?;
        let body = json!({"identifier": {"namespace": namespace, "name": name}, "requirements": requirements, "updates": updates});
        let _turn = self.turn(table).await;
        let response = self.send(Method::POST, &self.paths(table)?.1, Some(&body)).await?;
        if response.0 == StatusCode::CONFLICT { Ok(false) } else { success(response).map(|_| true) }
    }

    /// Returns the store of a file, and the file's name in it.
    pub(super) fn store<'a>(&self, table: &Loaded, location: &'a str) -> Result<(Store, &'a str)> {
        let local =
            location.strip_prefix("file:").or(Some(location).filter(|location| location.starts_with('/')));
        if let Some(path) = local.filter(|_| self.allows_files) {
            return Ok((Store::Folder("/".into()), path.trim_start_matches('/')));
        }
        let in_bucket = location
            .split_once("://")
            .filter(|(scheme, _)| ["s3", "s3a", "s3n"].contains(scheme))
            .and_then(|(_, rest)| rest.split_once('/'));
        let (bucket, name) = in_bucket.ok_or_else(|| {
            Error::config(format!(
                "{location} is not in S3, and iceberg.catalog.warehouse is not a local directory"
            ))
        })?;
        let setting = |name: &str| table.config.get(name).or_else(|| self.settings.get(name));
        let mut options = S3Options::new(bucket);
        options.endpoint = self.settings.get("s3.endpoint").or(setting("s3.endpoint")).cloned();
        options.is_virtual_hosted =
            (self.settings.get("s3.path-style-access").or(setting("s3.path-style-access")))
                .is_some_and(|value| value.eq_ignore_ascii_case("false"));
        // The parts of a key must not come from both the table and the connector.
        let is_vended = table.config.contains_key("s3.access-key-id");
        let source = if is_vended { &table.config } else { &self.settings };
        let [id, secret, token] = ["s3.access-key-id", "s3.secret-access-key", "s3.session-token"]
            .map(|name| source.get(name).map_or("", String::as_str));
        options.access_key = AccessKey::parse(id, secret, token).map_err(unusable)?;
        let mut builder = options.builder().map_err(unusable)?;
        let region = setting("client.region").or(setting("s3.region")).map(String::as_str);
        if let Some(region) = region.or(aws_login::region(&self.config)) {
            builder = builder.with_region(region);
        }
        if !is_vended {
            builder = aws_login::assume_role(&self.config, builder)?;
        }
        Ok((Store::s3(builder)?, name))
    }
}
