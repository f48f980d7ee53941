//! Connections to a cluster and its HTTP services, as one principal.

#[cfg(feature = "services")]
mod discovery;
#[cfg(feature = "services")]
mod http;

use std::time::Duration;

use base::config::Properties;
use client::{Admin, ClientOptions, Producer, Secured, Security};
use tokio::sync::OnceCell;

use crate::{Error, ErrorKind, Result, needs_services};

/// The timeout of Kafka requests. These operations are interactive, so they time out sooner than Kafka's 60 s.
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// The producer's limit for a record. It is high, so that the cluster's `max.message.bytes` decides and not the
/// client.
const RECORD_MAX: usize = 100 << 20;
const USER_INFO: &str = "basic.auth.user.info";

/// An HTTP service beside a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Service {
    /// The schema registry.
    Registry,
    /// Kafka Connect.
    Connect,
    /// The SQL server.
    Sql,
}

impl Service {
    /// All services.
    pub const ALL: [Self; 3] = [Self::Registry, Self::Connect, Self::Sql];

    /// The name of the setting that holds the service's URL.
    pub fn setting(self) -> &'static str {
        ["schema.registry.url", "connect.url", "sql.url"][self as usize]
    }
}

/// What a command needs a service for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// The command needs the broker, and can do without the service.
    Optional,
    /// The command needs the service, and can do without the broker.
    Required,
    /// Like `Required`, for a server that passes the logins of its own users on to the service.
    ForUsers,
}

/// Where a cluster and its services are, and the credentials for them.
#[derive(Clone)]
#[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only HTTP requests read `credential`"))]
pub struct Target {
    kafka: Secured,
    /// The URL of each [`Service`], by its index. An empty URL turns the service off.
    urls: [Option<String>; 3],
    /// Why a service that the cluster has, or may have, is not in `urls`.
    problems: [Option<String>; 3],
    credential: Option<Credential>,
}

/// The credential that is sent to the HTTP services.
#[derive(Clone)]
#[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only HTTP requests read it"))]
enum Credential {
    /// `user:password`.
    Basic(String),
    Bearer(String),
}

impl Target {
    /// Takes the settings of a Kafka client, the URLs of services and `basic.auth.user.info` out of `properties`. The
    /// client's settings may have the prefix `client.`. The client's trust store also applies to the services.
    ///
    /// # Errors
    /// An invalid value.
    pub fn take(properties: &mut Properties) -> Result<Self> {
        // References such as `${file:…}` are replaced by their values first. The settings of the config providers have
        // then done their job, and are dropped.
        *properties = resolve_providers(properties)?;
        properties.retain(|name, _| !name.starts_with(security::config_providers::SETTING));

        // `client.id` keeps its prefix, because that is the whole name of a Kafka setting.
        let prefixed: Vec<_> =
            properties.extract_if(.., |name, _| name.starts_with("client.") && name != "client.id").collect();
        properties
            .extend(prefixed.into_iter().map(|(name, value)| (name["client.".len()..].to_owned(), value)));

        // `set` returns whether the name is a setting of the Kafka client. Other names stay in `properties`.
        let mut kafka =
            Secured::from(ClientOptions { api_timeout: API_TIMEOUT, ..ClientOptions::new("127.0.0.1:9092") });
        for (name, value) in properties.clone() {
            if kafka.set(&name, &value)? {
                properties.remove(&name);
            }
        }

        let mut for_services = Service::ALL.map(Service::setting).into_iter().chain([USER_INFO]);
        if !cfg!(feature = "services")
            && let Some(name) =
                for_services.find(|name| properties.get(*name).is_some_and(|value| !value.trim().is_empty()))
        {
            return Err(needs_services(name));
        }
        let urls = Service::ALL.map(|service| {
            let url = properties.remove(service.setting())?;
            let url = url.trim().trim_end_matches('/');
            Some(if url.is_empty() || url.contains("://") { url.to_owned() } else { format!("http://{url}") })
        });
        Ok(Self {
            kafka,
            urls,
            problems: Default::default(),
            credential: properties.remove(USER_INFO).map(Credential::Basic),
        })
    }

    /// The options of the Kafka clients for this cluster.
    pub fn kafka(&self) -> &Secured {
        &self.kafka
    }

    /// The URL of a service, if there is one.
    pub fn url(&self, service: Service) -> Option<&str> {
        self.urls[service as usize].as_deref().filter(|url| !url.is_empty())
    }

    /// Why a service that was looked for cannot be used. `None` if it can, or if there is none.
    pub fn problem(&self, service: Service) -> Option<&str> {
        self.problems[service as usize].as_deref()
    }

    /// Whether the cluster is at the default address of a local node.
    pub fn is_default_address(&self) -> bool {
        self.kafka.bootstrap_servers == ["127.0.0.1:9092"]
            || self.kafka.bootstrap_servers == ["localhost:9092"]
    }

    /// The `security.protocol`, in upper case.
    fn protocol(&self) -> String {
        self.kafka
            .security
            .properties()
            .get("security.protocol")
            .map_or("PLAINTEXT", |name| name.trim())
            .to_uppercase()
    }

    /// Takes the setting `login` out of `properties`: whether the users of an HTTP port must log in to Kafka.
    ///
    /// # Errors
    /// A login without SASL. Or TLS without SASL and without the setting, which would lend a client certificate to everyone.
    pub fn take_login(&self, properties: &mut Properties) -> Result<bool> {
        let (protocol, login) = (self.protocol(), take_flag(properties, "login")?);
        match (protocol.starts_with("SASL_"), login) {
            (true, login) => Ok(login.unwrap_or(true)),
            (false, Some(true)) => {
                Err(Error::invalid("login=true needs security.protocol=SASL_SSL or SASL_PLAINTEXT"))
            }
            (false, None) if protocol != "PLAINTEXT" => Err(Error::invalid(format!(
                "users cannot log in over {protocol}; use a SASL listener, or set login=false to give everyone the permissions of this client"
            ))),
            (false, _) => Ok(false),
        }
    }

    /// Logs in to Kafka as this user, with the configured `sasl.mechanism` if it takes passwords and then with the others that do.
    /// The services receive the same name and password. No credential of `self` is used.
    ///
    /// # Errors
    /// Wrong credentials, an unreachable cluster, or a listener without SASL.
    pub async fn log_in(&self, user: &str, password: &str) -> Result<Session> {
        if !self.protocol().starts_with("SASL_") {
            return Err(Error::invalid("A login needs security.protocol=SASL_SSL or SASL_PLAINTEXT."));
        }
        let wrong = Error::new(ErrorKind::Unauthenticated, "The user name or password is wrong.");
        // SASL/PLAIN separates its fields by NUL, so a NUL in the input could inject a field.
        if [user, password].iter().any(|text| text.is_empty() || text.contains('\0')) {
            return Err(wrong);
        }

        let settings = self.kafka.security.properties();
        let mut mechanisms = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
        mechanisms
            .sort_by_key(|name| settings.get("sasl.mechanism").is_none_or(|configured| configured != name));
        for mechanism in mechanisms {
            let sasl = [("sasl.mechanism", mechanism), ("sasl.username", user), ("sasl.password", password)];
            if let Some(session) =
                self.try_login(&sasl, Credential::Basic(format!("{user}:{password}"))).await?
            {
                return Ok(session);
            }
        }
        Err(wrong)
    }

    /// Logs in to Kafka with OAUTHBEARER and this token, which the services receive too. No credential of `self` is used.
    ///
    /// # Errors
    /// A token that Kafka rejects, or an unreachable cluster.
    pub async fn log_in_with_token(&self, token: &str) -> Result<Session> {
        let rejected = || {
            Error::new(
                ErrorKind::Unauthenticated,
                "Kafka does not accept the token of your login. See the broker's log.",
            )
        };
        // Without SASL, nothing would verify the token. A character outside the token syntax could add SASL
        // extensions.
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        if !self.protocol().starts_with("SASL_") || token.is_empty() || !token.bytes().all(is_valid) {
            return Err(rejected());
        }
        let sasl = [("sasl.mechanism", "OAUTHBEARER"), ("sasl.oauthbearer.token", token)];
        self.try_login(&sasl, Credential::Bearer(token.to_owned())).await?.ok_or_else(rejected)
    }

    /// Connects with `sasl` in place of the configured SASL settings. Returns `None` if Kafka rejects them.
    async fn try_login(&self, sasl: &[(&str, &str)], credential: Credential) -> Result<Option<Session>> {
        let mut security = Security::default();
        let settings =
            self.kafka.security.properties().iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in
            settings.filter(|(name, _)| !name.starts_with("sasl.")).chain(sasl.iter().copied())
        {
            security.set(name, value)?;
        }
        let kafka = security.attach(self.kafka.options.clone());
        let session = Session::new(Self { kafka, credential: Some(credential), ..self.clone() });
        match session.admin().await.map(drop) {
            Ok(()) => Ok(Some(session)),
            Err(error) if error.kind == ErrorKind::Unavailable => Err(error),
            Err(_) => Ok(None),
        }
    }
}

/// The clients of one principal. Each connects on first use.
pub struct Session {
    target: Target,
    admin: OnceCell<Admin>,
    #[cfg(feature = "services")]
    clients: http::Clients,
}

impl Session {
    /// Creates a session without connecting.
    pub fn new(target: Target) -> Self {
        Self {
            target,
            admin: OnceCell::new(),
            #[cfg(feature = "services")]
            clients: http::Clients::default(),
        }
    }

    /// Returns a new session of the same principal, whose Kafka clients have this client id.
    pub fn with_client_id(&self, client_id: &str) -> Self {
        let mut target = self.target.clone();
        target.kafka.options.client_id = client_id.to_owned();
        Self::new(target)
    }

    /// The cluster and services that the session connects to.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Returns the admin client.
    ///
    /// # Errors
    /// An unreachable cluster, or wrong credentials.
    pub async fn admin(&self) -> Result<&Admin> {
        Ok(self.admin.get_or_try_init(|| self.target.kafka.clone().admin()).await?)
    }

    /// Creates an idempotent producer.
    ///
    /// # Errors
    /// Those of [`Self::admin`].
    pub async fn producer(&self) -> Result<Producer> {
        Ok(self.producer_options().build().await?)
    }

    /// The options of [`Self::producer`].
    pub fn producer_options(&self) -> Secured<client::ProducerOptions> {
        let mut options = self.target.kafka.producer();
        options.max_request_size = RECORD_MAX;
        options.buffer_memory = RECORD_MAX;
        options.max_block = 2 * API_TIMEOUT;
        options.linger = Duration::from_millis(1);
        options
    }
}

/// Takes a boolean setting out of `properties`.
///
/// # Errors
/// A value other than `true` and `false`.
pub fn take_flag(properties: &mut Properties, name: &str) -> Result<Option<bool>> {
    let parse = |value: String| {
        value
            .trim()
            .to_lowercase()
            .parse()
            .map_err(|_| Error::invalid(format!("{name} must be true or false, not '{value}'")))
    };
    properties.remove(name).map(parse).transpose()
}

/// Replaces the references to config providers in a properties file.
///
/// # Errors
/// A reference cannot be resolved.
pub fn resolve_providers(properties: &Properties) -> Result<Properties> {
    security::config_providers::resolve_file(properties, net::system::SYSTEM)
        .map_err(|error| Error::invalid(error.to_string()))
}
