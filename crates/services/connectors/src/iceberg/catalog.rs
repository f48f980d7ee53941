//! A client of Iceberg's REST catalog.

use std::collections::BTreeMap;
use std::io::{Read, Seek, Write};
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use connect::{Config, Error, Properties, Release, Result};
use http_server::{Client, Method, RequestBuilder, StatusCode, encode_segment};
use serde_json::{Value as Json, json};
use tempfile::SpooledTempFile;
use tokio::sync::OwnedMutexGuard;

use super::history::History;
use super::metadata::elements;
use super::{aws_login, failed};
use crate::common::aws::Signer;
use crate::common::boxed_future::BoxFuture;

/// The header that asks for credentials for a table's files. Polaris returns no credentials without this header.
pub(super) const DELEGATION_HEADER: &str = "X-Iceberg-Access-Delegation";
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long another address that the catalog names may take to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit in bytes for any response of the catalog.
const RESPONSE_MAX: usize = 2 << 30;
/// The limit in bytes for a response that is not a table's metadata.
const JSON_MAX: u64 = 256 << 20;
/// A response of more bytes than this goes to a temporary file.
const IN_MEMORY_MAX: usize = 1 << 20;
/// How often a commit is repeated after a conflict, before its caller takes over the retries.
pub(super) const CONFLICTS_MAX: u32 = 10;
/// How long a commit is watched before it counts as kept. A catalog that does not check a commit's requirements
/// atomically, such as SeaweedFS 4.18, can acknowledge two concurrent commits and keep only one.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

#[derive(Clone)]
pub(super) struct Catalog {
    client: Client,
    /// The connector's `iceberg.catalog.*` settings without that prefix, merged with the catalog's defaults and
    /// overrides.
    pub(super) settings: Properties,
    /// The catalog's base URL, without the `/v1` that begins each path.
    pub(super) uri: String,
    pub(super) token: Option<String>,
    signer: Option<Arc<Signer>>,
    pub(super) config: Config,
    /// Whether the warehouse is a local directory. Only then may a table's files be local.
    pub(super) allows_files: bool,
    delegation: Delegation,
}

/// Whether a table is loaded with [`DELEGATION_HEADER`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delegation {
    /// The header is sent, but the catalog has not yet shown whether it honours the header.
    Untried,
    /// The catalog has returned credentials in response to the header.
    Granted,
    /// The header is not sent: the connector has its own credentials, or the catalog has refused or ignored the
    /// header.
    Off,
}

impl Delegation {
    /// Chooses the initial state. A connector created before 1.2 sends no header, because it may depend on the
    /// worker's own credentials.
    fn of(config: &Config, settings: &Properties, allows_files: bool) -> Self {
        let credential_prefixes = [
            "s3.access-key-id",
            "s3.remote-signing-enabled",
            "client.assume-role.arn",
            "gcs.oauth2.token",
            "adls.sas-token.",
            "adls.auth.",
        ];
        let has_own = settings.iter().any(|(name, value)| {
            let is_credential = credential_prefixes.iter().any(|prefix| name.starts_with(prefix))
                && !["", "false"].contains(&value.trim());
            is_credential
                || name
                    .strip_prefix("header.")
                    .is_some_and(|name| name.eq_ignore_ascii_case(DELEGATION_HEADER))
        });

        if has_own || allows_files || config.created_by() < Release::V1_2 { Self::Off } else { Self::Untried }
    }
}

/// A table as the catalog returns it.
pub(super) struct Loaded {
    /// The table's metadata without its snapshots, which are in `history`.
    pub(super) metadata: Json,
    pub(super) metadata_location: String,
    pub(super) history: History,
    /// The settings that the catalog gives for the table's object store.
    pub(super) config: Properties,
    pub(super) credentials: Vec<StorageCredential>,
}

impl Loaded {
    fn has_credentials(&self) -> bool {
        let is_secret = |name: &String| {
            ["s3.access-key-id", "gcs.oauth2.token", "adls.sas-token"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        };
        !self.credentials.is_empty() || self.config.keys().any(is_secret)
    }
}

/// Settings for the files whose locations have a prefix.
pub(super) struct StorageCredential {
    pub(super) prefix: String,
    pub(super) config: Properties,
}

/// A lock guard that gives one task of this process the right to change a table. See [`Catalog::turn`].
pub(super) type Turn = OwnedMutexGuard<()>;

/// Splits a dotted table name into the levels of its namespace and the name itself.
pub(super) fn split_name(table: &str) -> Result<(Vec<&str>, &str)> {
    let mut parts: Vec<_> = table.split('.').collect();
    match parts.pop() {
        Some(name) if !parts.is_empty() && !name.is_empty() && parts.iter().all(|part| !part.is_empty()) => {
            Ok((parts, name))
        }
        _ => Err(Error::data(format!("'{table:.100}' is not a table name of the form namespace.name"))),
    }
}

/// Returns the members of a JSON object whose values are strings.
fn strings(object: &Json) -> impl Iterator<Item = (String, String)> {
    object
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
}

struct Response {
    status: StatusCode,
    body: SpooledTempFile,
}

impl Response {
    /// Returns the body of a successful response, or else an error with the reason that the catalog gives.
    fn into_body(self) -> Result<SpooledTempFile> {
        if self.status.is_success() {
            return Ok(self.body);
        }

        let body = parse(self.body);
        let reasons = [
            &body["error"]["message"],
            &body["error_description"],
            &body["message"],
            &body["Message"],
            &body["error"],
        ];
        let reason = reasons.into_iter().find_map(Json::as_str).unwrap_or_default();

        let message = format!("the catalog responds {}: {reason:.500}", self.status);
        match self.status.as_u16() {
            408 | 409 | 429 | 500.. => Err(Error::retriable(message)),
            _ => Err(Error::fatal(message)),
        }
    }
}

/// Parses a body as JSON. An invalid or oversized body counts as `null`.
fn parse(body: SpooledTempFile) -> Json {
    serde_json::from_reader(std::io::BufReader::new(body.take(JSON_MAX))).unwrap_or_default()
}

/// Returns the JSON of a successful response.
fn success(response: Response) -> Result<Json> {
    response.into_body().map(parse)
}

/// Sends a request and receives the whole response.
async fn exchange(request: RequestBuilder) -> Result<Response> {
    let no_response =
        |error| Error::retriable(http_server::describe(error)).within("the catalog does not respond");
    let mut response = request.timeout(TIMEOUT).send().await.map_err(no_response)?;

    // The body is moved to a file explicitly, so that it can stay in memory if no file can be created.
    let mut body = SpooledTempFile::new(usize::MAX);
    let mut length = 0;
    while let Some(chunk) = response.chunk().await.map_err(no_response)? {
        if (length..length + chunk.len()).contains(&IN_MEMORY_MAX)
            && let Err(error) = body.roll()
        {
            tracing::debug!("the catalog's response stays in memory: {error}");
        }
        length += chunk.len();
        if length > RESPONSE_MAX {
            return Err(Error::fatal(format!("the catalog's response is larger than {RESPONSE_MAX} bytes")));
        }
        body.write_all(&chunk)
            .map_err(|error| Error::retriable(format!("cannot write a temporary file: {error}")))?;
    }

    body.rewind().map_err(failed)?;
    Ok(Response { status: response.status(), body })
}

/// Waits a random time, so that writers whose commits have collided do not collide again.
pub(super) async fn back_off(attempt: u32) {
    let millis = u64::from(uuid::Uuid::new_v4().as_bytes()[0]) * u64::from(attempt + 1);
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

impl Catalog {
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn open(config: &Config) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let opened = async { Self::connect(config, aws_login::signer(config)?).await }.await;

            // A connector created before 1.1 may have this setting for a catalog that takes no signature, because the
            // setting had no effect then.
            const AUTH_TYPE: &str = "iceberg.catalog.rest.auth.type";
            if let Err(error) = &opened
                && config.created_by() < Release::V1_1
                && config.string(AUTH_TYPE).eq_ignore_ascii_case("sigv4")
                && let Ok(unsigned) = Self::connect(config, None).await
            {
                config.warnings().warn(AUTH_TYPE, format_args!("requests are not signed: {error}"));
                return Ok(unsigned);
            }
            opened
        })
    }

    /// Creates the client, and merges the catalog's own configuration into its settings. `signer` signs the requests
    /// for AWS.
    async fn connect(config: &Config, signer: Option<Signer>) -> Result<Self> {
        let settings = config.with_prefix("iceberg.catalog.");
        let uri = config.string("iceberg.catalog.uri").trim_end_matches('/').to_owned();
        if !uri.starts_with("http://") && !uri.starts_with("https://") {
            return Err(Error::config(
                "iceberg.catalog.uri must be the http:// or https:// URL of a REST catalog",
            ));
        }

        let warehouse = settings.get("warehouse");
        let query = warehouse.map(|name| format!("?warehouse={}", encode_segment(name)));
        let path = format!("/config{}", query.unwrap_or_default());

        // A table's files may be local only if the warehouse is a local directory.
        let allows_files = warehouse.is_some_and(|name| name.starts_with("file:") || name.starts_with('/'));
        let mut catalog = Self {
            client: http_server::client(),
            token: settings.get("token").cloned(),
            signer: signer.map(Arc::new),
            config: config.clone(),
            delegation: Delegation::of(config, &settings, allows_files),
            settings,
            uri,
            allows_files,
        };

        // The connector's settings take precedence over the catalog's defaults, and yield to the catalog's overrides.
        let catalog_config = success(catalog.send(Method::GET, &path, None).await?)?;
        catalog.settings = strings(&catalog_config["defaults"])
            .chain(catalog.settings)
            .chain(strings(&catalog_config["overrides"]))
            .collect();

        if let Some(uri) = catalog_config["overrides"]["uri"].as_str().map(|uri| uri.trim_end_matches('/'))
            && uri != catalog.uri
            && let Err(error) = catalog.move_to(uri, &path).await
        {
            config.warnings().warn(
                "iceberg.catalog.uri",
                format_args!("the catalog names {uri:.200} instead, which is not used: {error}"),
            );
        }
        Ok(catalog)
    }

    /// Switches to the address that the catalog names. The address is probed first, because a catalog behind a proxy
    /// may name one that the worker cannot use.
    async fn move_to(&mut self, uri: &str, config_path: &str) -> Result<()> {
        if self.uri.starts_with("https:") && !uri.starts_with("https:") {
            return Err(Error::config("it lacks TLS"));
        }
        let url = format!("{uri}/v1{config_path}");
        let response = tokio::time::timeout(PROBE_TIMEOUT, self.send_to(Method::GET, &url, None)).await;
        response.map_err(|_| Error::retriable("it does not respond"))??.into_body()?;
        uri.clone_into(&mut self.uri);
        Ok(())
    }

    /// Gets a bearer token by OAuth's client credentials flow. `credential` is `client_id:client_secret`.
    async fn log_in(&mut self, credential: &str) -> Result<()> {
        let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
        let [id, secret, scope] =
            [id, secret, self.settings.get("scope").map_or("catalog", String::as_str)].map(encode_segment);
        let url = self
            .settings
            .get("oauth2-server-uri")
            .cloned()
            .unwrap_or_else(|| format!("{}/v1/oauth/tokens", self.uri));
        let form =
            format!("grant_type=client_credentials&client_id={id}&client_secret={secret}&scope={scope}");

        let request =
            self.client.post(url).header("content-type", "application/x-www-form-urlencoded").body(form);
        let response =
            success(exchange(request).await?).map_err(|error| error.within("cannot get a token"))?;
        self.token = response["access_token"].as_str().map(str::to_owned);
        Ok(())
    }

    /// Sends one request with the configured headers and the present token.
    async fn request(&self, method: Method, url: &str, body: Option<&Json>) -> Result<Response> {
        let is_load = method == Method::GET && url.rsplit('/').nth(1) == Some("tables") && !url.contains('?');
        let mut request = self.client.request(method, url);
        if is_load && self.delegation != Delegation::Off {
            request = request.header(DELEGATION_HEADER, "vended-credentials");
        }
        for (name, value) in
            self.settings.iter().filter_map(|(name, value)| Some((name.strip_prefix("header.")?, value)))
        {
            request = request.header(name, value);
        }

        if let Some(token) = &self.token {
            // A SigV4 signature takes the `Authorization` header, so the token needs another one.
            request = match self.signer {
                Some(_) => request.header("original-authorization", format!("Bearer {token}")),
                None => request.bearer_auth(token),
            };
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }

        // Signing comes last, because the signature covers the headers and the body.
        if let Some(signer) = &self.signer {
            request = signer.sign(request).await?;
        }
        exchange(request).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Option<&Json>) -> Result<Response> {
        self.send_to(method, &format!("{}/v1{path}", self.uri), body).await
    }

    /// Posts to another service of the catalog, such as its S3 signer, with the catalog's credentials.
    pub(super) async fn post(&mut self, url: &str, body: &Json) -> Result<Json> {
        success(self.send_to(Method::POST, url, Some(body)).await?)
    }

    /// Sends a request. With OAuth credentials, logs in if there is no token or the catalog refuses the token.
    async fn send_to(&mut self, method: Method, url: &str, body: Option<&Json>) -> Result<Response> {
        let credential = self.settings.get("credential").cloned();
        if self.token.is_some() || credential.is_none() {
            let response = self.request(method.clone(), url, body).await?;
            if ![401, 419].contains(&response.status.as_u16()) || credential.is_none() {
                return Ok(response);
            }
        }
        self.log_in(&credential.unwrap_or_default()).await?;
        self.request(method, url, body).await
    }

    /// Returns the path of the catalog's collection of namespaces.
    fn namespaces(&self) -> String {
        self.settings
            .get("prefix")
            .filter(|prefix| !prefix.is_empty())
            .map_or_else(|| "/namespaces".to_owned(), |prefix| format!("/{prefix}/namespaces"))
    }

    /// Returns the path of the collection that holds a table, and the path of the table itself.
    fn paths(&self, table: &str) -> Result<(String, String)> {
        let (namespace, name) = split_name(table)?;
        let tables = format!("{}/{}/tables", self.namespaces(), encode_segment(&namespace.join("\u{1f}")));
        let table_path = format!("{tables}/{}", encode_segment(name));
        Ok((tables, table_path))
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

            // Only true descendants are followed, so the walk ends even if the catalog ignores `parent`.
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

    /// Returns the elements of `field` on all pages. `query` must end in `?` or `&`, because the page token is
    /// appended.
    async fn list(&mut self, query: &str, field: &str) -> Result<Vec<Json>> {
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let page = success(
                self.send(Method::GET, &format!("{query}pageToken={}", encode_segment(&token)), None).await?,
            )?;
            all.extend(elements(&page[field]).cloned());
            match page["next-page-token"].as_str() {
                Some(next) if !next.is_empty() && next != token => next.clone_into(&mut token),
                _ => return Ok(all),
            }
        }
    }

    /// Loads a table, which must have format version 2. Returns `None` if the table does not exist.
    pub(super) async fn load(&mut self, table: &str) -> Result<Option<Loaded>> {
        let loaded = self.load_any_version(table).await?;
        match loaded.as_ref().map(|loaded| &loaded.metadata["format-version"]) {
            Some(version) if version != 2 => Err(Error::fatal(format!(
                "the table has format version {version}, and only version 2 is supported"
            ))),
            _ => Ok(loaded),
        }
    }

    /// Loads a table of any format version, and finds out whether the catalog honours [`DELEGATION_HEADER`].
    pub(super) async fn load_any_version(&mut self, table: &str) -> Result<Option<Loaded>> {
        let loaded = self.load_once(table).await;
        match &loaded {
            _ if self.delegation != Delegation::Untried => return loaded,
            Ok(None) => return loaded,
            Ok(Some(table)) if table.has_credentials() => {
                self.delegation = Delegation::Granted;
                return loaded;
            }
            _ => {}
        }

        // A catalog may refuse the header for a store that cannot issue credentials, or offer remote signing only without it.
        let mut plain = Self { delegation: Delegation::Off, ..self.clone() };
        let without = plain.load_once(table).await?;
        if !loaded.as_ref().is_err_and(Error::is_retriable) {
            *self = plain;
        }
        Ok(without)
    }

    async fn load_once(&mut self, table: &str) -> Result<Option<Loaded>> {
        let response = self.send(Method::GET, &self.paths(table)?.1, None).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let (history, mut body) = History::split(response.into_body()?).await?;
        let credential = |credential: &Json| StorageCredential {
            prefix: credential["prefix"].as_str().unwrap_or_default().to_owned(),
            config: strings(&credential["config"]).collect(),
        };
        Ok(Some(Loaded {
            metadata: body.get_mut("metadata").map(Json::take).unwrap_or_default(),
            metadata_location: body["metadata-location"].as_str().unwrap_or_default().to_owned(),
            history,
            config: strings(&body["config"]).collect(),
            credentials: elements(&body["storage-credentials"]).map(credential).collect(),
        }))
    }

    /// Waits for this process's lock on a table. Tasks change a table one at a time, because not every catalog
    /// isolates concurrent commits.
    pub(super) fn turn(&self, table: &str) -> impl Future<Output = Turn> + use<> {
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
            // The response is ignored: if the namespace is missing and cannot be created, the request for the table
            // reports that.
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
        if response.status == StatusCode::CONFLICT { Ok(()) } else { success(response).map(drop) }
    }

    /// Commits updates to a table. Returns false if a requirement no longer holds. After an error, it is unknown
    /// whether the commit has happened.
    pub(super) async fn commit(&mut self, table: &str, requirements: Json, updates: Json) -> Result<bool> {
        let turn = self.turn(table).await;
        self.commit_in(turn, table, requirements, updates).await
    }

    /// Like [`Self::commit`], for a caller that took the table's lock before loading the table, so that its manifests
    /// are not written in vain.
    pub(super) async fn commit_in(
        &mut self,
        _turn: Turn,
        table: &str,
        requirements: Json,
        updates: Json,
    ) -> Result<bool> {
        let (namespace, name) = split_name(table)?;
        let body = json!({"identifier": {"namespace": namespace, "name": name}, "requirements": requirements, "updates": updates});
        let response = self.send(Method::POST, &self.paths(table)?.1, Some(&body)).await?;
        let is_conflict = match response.status {
            StatusCode::CONFLICT => true,
            StatusCode::BAD_REQUEST => self.is_sequence_taken(table, &body["updates"]).await?,
            _ => false,
        };
        if is_conflict { Ok(false) } else { response.into_body().map(|_| true) }
    }

    /// Returns whether another commit, such as one to another branch, has taken the sequence number of the snapshot in
    /// `updates`. Iceberg's Java library before 1.11 reports this conflict as a bad request.
    async fn is_sequence_taken(&mut self, table: &str, updates: &Json) -> Result<bool> {
        let sequence = elements(updates).find_map(|update| update["snapshot"]["sequence-number"].as_i64());
        let Some(sequence) = sequence else { return Ok(false) };
        let loaded = self.load_any_version(table).await?;
        Ok(loaded.is_some_and(|table| table.metadata["last-sequence-number"].as_i64() >= Some(sequence)))
    }
}
