//! What a service's listeners require of a request: TLS, a permitted origin and a login.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use axum::http::Method;
use base::config::Properties;
use client::Secured;
use net::key_stores::Stores;
use net::loopback::{self, Acceptor};
use security::{Error, Result, Settings};
use serde::{Deserialize, Serialize};

use super::authentication::Authenticator;
use super::cors_and_host_check::Origins;
use super::listener::Tls;
use super::{Client, KafkaUsers, Users, bind};

/// The rules of a service's listeners. The default is plain HTTP without a login, and refuses all cross-origin requests.
#[derive(Clone, Default)]
pub struct Access {
    pub(super) origins: Origins,
    pub(super) login: Option<Arc<Authenticator>>,
    /// Decides by method and path which requests need no login.
    pub(super) is_open: Option<fn(&Method, &str) -> bool>,
    /// Present if the first listener is HTTPS.
    pub(super) tls: Option<Arc<Tls>>,
    /// The other listeners.
    pub(super) more: Vec<(Arc<TcpListener>, Option<Arc<Tls>>)>,
    /// The listener for other services of this node, and their password.
    pub(super) private: Option<(Arc<TcpListener>, String)>,
    /// The listener of a protocol other than HTTP.
    protocol: Option<Arc<TcpListener>>,
    /// A socket on ::1 for each public listener on 127.0.0.1.
    aliases: Vec<Arc<TcpListener>>,
    pub(super) has_small_limits: bool,
    tls_settings: Settings,
}

/// What another process needs, besides the sockets, to serve the listeners of an [`Access`].
#[derive(Serialize, Deserialize)]
struct Handover {
    /// Whether each public listener is HTTPS.
    is_https: Vec<bool>,
    /// The stores in use. The files on disk may have failed the renewal checks.
    stores: Option<(Properties, BTreeMap<String, Vec<u8>>)>,
    private_password: Option<String>,
    has_protocol: bool,
    alias_count: usize,
}

impl Access {
    /// The prefix of the settings `origin`, `methods` and `headers`.
    pub const PREFIX: &str = "access.control.allow.";

    /// Reads the settings that start with [`Self::PREFIX`].
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Self {
        Self { origins: Origins::from_properties(properties), ..Self::default() }
    }

    /// Whether [`Self::load`] reads this setting. The `ssl.*` settings may be meant for Kafka clients as well.
    pub fn is_setting(name: &str) -> bool {
        const LOGIN: [&str; 7] = [
            "authentication.method",
            "authentication.realm",
            "authentication.roles",
            "authentication.skip.paths",
            "ssl.client.authentication",
            "super.users",
            "allow.everyone.if.no.acl.found",
        ];
        LOGIN.contains(&name)
            || [Self::PREFIX, "oauthbearer."].iter().any(|prefix| name.starts_with(prefix))
            || (name.starts_with("ssl.") && client::Security::is_setting(name))
    }

    /// Reads a service's settings. `users` are those of a secured node in this process, and `client` reaches the cluster.
    ///
    /// # Errors
    /// If a setting is invalid, or a file cannot be read.
    pub fn load(settings: &Settings, users: Option<Arc<dyn Users>>, client: &Secured) -> Result<Self> {
        let wants_kafka =
            settings.get("authentication.method").is_some_and(|method| method.eq_ignore_ascii_case("KAFKA"));
        let users = match users {
            Some(users) if wants_kafka && !users.requires_login() => {
                return Err(Error::Config(
                    "authentication.method=KAFKA needs a listener with SASL or client certificates"
                        .to_owned(),
                ));
            }
            None if wants_kafka => Some(Arc::new(KafkaUsers::new(client, settings)?) as _),
            users => users,
        };

        let mut tls_settings = settings.clone();
        tls_settings.retain(|name| name.starts_with("ssl."));
        let client_auth = settings.get("ssl.client.authentication").or(settings.get("ssl.client.auth"));
        match client_auth.map(str::to_lowercase).as_deref() {
            Some("true") => tls_settings.set("ssl.client.auth", "required"),
            Some("false") | None => tls_settings.set("ssl.client.auth", "none"),
            Some(mode) => tls_settings.set("ssl.client.auth", mode),
        }

        let login = Authenticator::load(settings, users)?.map(Arc::new);
        Ok(Self { login, tls_settings, ..Self::from_properties(settings.properties()) })
    }

    /// Also refuses host names of other machines, which reach a loopback listener by DNS rebinding.
    #[must_use]
    pub fn local_names_only(mut self, local_names_only: bool) -> Self {
        self.origins.local_names_only = local_names_only;
        self
    }

    /// Serves these requests without a login, to a [`Caller`](super::Caller) that has no permissions.
    #[must_use]
    pub fn open_to_all(self, is_open: fn(&Method, &str) -> bool) -> Self {
        Self { is_open: Some(is_open), ..self }
    }

    /// Serves only a few clients at a time. This is for the ports of a broker's process, because Kafka clients need
    /// its memory and descriptors.
    #[must_use]
    pub fn with_small_limits(self) -> Self {
        Self { has_small_limits: true, ..self }
    }

    /// Binds comma-separated `http://` and `https://` addresses, and returns the first. [`serve`](super::serve) serves all.
    ///
    /// # Errors
    /// If an address is invalid or taken, or HTTPS has no certificate.
    pub fn listen(&mut self, urls: &str) -> Result<TcpListener> {
        let is_https = |url: &str| url.get(..8).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"));
        let mut urls: Vec<_> = urls.split(',').map(str::trim).filter(|url| !url.is_empty()).collect();
        let has_key = self.tls_settings.properties().keys().any(|name| name.starts_with("ssl.key"));

        // Without a key, an https address is skipped if a plain one remains to serve. If all addresses are https,
        // loading the TLS settings reports the error.
        if !has_key && urls.iter().any(|url| !is_https(url)) && urls.iter().any(|url| is_https(url)) {
            tracing::warn!("the https listener is not started, because ssl.keystore.location is not set");
            urls.retain(|url| !is_https(url));
        }

        let tls = if urls.iter().any(|url| is_https(url)) {
            Some(Arc::new(Tls::load(self.tls_settings.clone())?))
        } else {
            None
        };

        // Without TLS and without a login, ignoring the demand for client certificates would leave the service open to
        // all.
        if tls.is_none()
            && self.login.is_none()
            && self.tls_settings.get("ssl.client.auth") == Some("required")
        {
            return Err(Error::Config(
                "ssl.client.auth cannot be ignored safely: it needs an https listener".to_owned(),
            ));
        }

        let mut bound = urls.into_iter().map(|url| {
            let socket = bind(if is_https(url) { &url[8..] } else { url });
            let socket = socket.map_err(|error| Error::Unavailable(format!("cannot bind {url}: {error}")))?;
            Ok((socket, tls.clone().filter(|_| is_https(url))))
        });
        let (first, own_tls) =
            bound.next().unwrap_or_else(|| Err(Error::Config("listeners is empty".to_owned())))?;
        self.more =
            bound.map(|result| result.map(|(socket, tls)| (Arc::new(socket), tls))).collect::<Result<_>>()?;
        self.tls = own_tls;

        // A listener on 127.0.0.1 also gets an IPv6 alias, if that can be bound.
        let sockets = std::iter::once(&first).chain(self.more.iter().map(|(socket, _)| &**socket));
        let addresses: Vec<_> = sockets.filter_map(|socket| socket.local_addr().ok()).collect();
        self.bind_aliases(&addresses);
        Ok(first)
    }

    fn bind_aliases(&mut self, addresses: &[SocketAddr]) {
        for address in addresses {
            let alias = loopback::bind_alias(*address, addresses, |alias| bind(&alias.to_string()));
            self.aliases.extend(alias.map(Arc::new));
        }
    }

    pub(super) fn alias_at(&self, address: SocketAddr) -> Option<&TcpListener> {
        let mut aliases = self.aliases.iter().map(Arc::as_ref);
        aliases.find(|alias| alias.local_addr().is_ok_and(|bound| bound == address))
    }

    /// Pairs one of the listeners with its alias on ::1.
    ///
    /// # Errors
    /// If an operation on a socket fails.
    #[doc(hidden)]
    pub fn acceptor(&self, socket: tokio::net::TcpListener) -> io::Result<Acceptor> {
        let alias = loopback::alias_of(socket.local_addr()?).and_then(|address| self.alias_at(address));
        let alias = alias.map(|alias| tokio::net::TcpListener::from_std(alias.try_clone()?)).transpose()?;
        Ok(Acceptor::new(socket, alias))
    }

    /// If the service needs TLS or a login, adds a loopback listener for other services of this node, and returns its URL
    /// with their password.
    ///
    /// # Errors
    /// If no port is free.
    pub fn listen_privately(&mut self) -> Result<Option<String>> {
        if self.login.is_none() && self.tls.is_none() {
            return Ok(None);
        }
        let failed = |error| Error::Unavailable(format!("cannot bind a loopback port: {error}"));
        let socket = bind("127.0.0.1:0").map_err(failed)?;
        let password = security::random_text();
        let url = format!("http://ottla:{password}@{}", socket.local_addr().map_err(failed)?);
        self.private = Some((Arc::new(socket), password));
        Ok(Some(url))
    }

    /// Adds a listener that the service serves itself, with a protocol other than HTTP. A client of that listener
    /// starts the service too.
    #[must_use]
    pub fn with_protocol_socket(mut self, socket: TcpListener) -> Self {
        if let Ok(address) = socket.local_addr() {
            self.bind_aliases(&[address]);
        }
        Self { protocol: Some(Arc::new(socket)), ..self }
    }

    /// The argument of [`Self::with_protocol_socket`].
    pub fn protocol_socket(&self) -> Option<&TcpListener> {
        self.protocol.as_deref()
    }

    /// `http` or `https`, as on the first listener.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Returns a client for other instances of the service, with the listener's stores.
    ///
    /// # Errors
    /// If a store cannot be read.
    pub fn peer_client(&self) -> Result<Client> {
        if self.tls.is_some() { super::client_for(&self.tls_settings) } else { Ok(super::client()) }
    }

    /// The sockets other than the one that [`Self::listen`] returned.
    pub fn other_sockets(&self) -> impl Iterator<Item = &TcpListener> {
        let private = self.private.iter().map(|(socket, _)| &**socket);
        let aliases = self.aliases.iter().map(Arc::as_ref);
        self.more
            .iter()
            .map(|(socket, _)| &**socket)
            .chain(private)
            .chain(self.protocol_socket())
            .chain(aliases)
    }

    /// Returns the argument of [`Self::take_over`], which contains secrets.
    pub fn hand_over(&self) -> serde_json::Value {
        let all = || std::iter::once(&self.tls).chain(self.more.iter().map(|(_, tls)| tls));
        serde_json::json!(Handover {
            is_https: all().map(Option::is_some).collect(),
            stores: all()
                .flatten()
                .next()
                .map(|tls| tls.stores())
                .map(|stores| (stores.settings.properties().clone(), stores.files)),
            private_password: self.private.as_ref().map(|(_, password)| password.clone()),
            has_protocol: self.protocol.is_some(),
            alias_count: self.aliases.len(),
        })
    }

    /// In place of [`Self::listen`], uses the listeners of another process. `sockets` are its [`Self::other_sockets`].
    ///
    /// # Errors
    /// If the sockets or the settings are not those of that process.
    pub fn take_over(&mut self, handover: serde_json::Value, mut sockets: Vec<TcpListener>) -> Result<()> {
        let Handover { is_https, stores, private_password, has_protocol, alias_count } =
            serde_json::from_value(handover).map_err(|error| Error::Config(error.to_string()))?;

        // The sockets come in the order of `other_sockets`, and are taken from the end.
        let first_alias = sockets.len().saturating_sub(alias_count);
        self.aliases = sockets.drain(first_alias..).map(Arc::new).collect();
        self.protocol = sockets.pop_if(|_| has_protocol).map(Arc::new);
        if is_https.len() + usize::from(private_password.is_some()) != sockets.len() + 1 {
            return Err(Error::Config("the number of inherited sockets is wrong".to_owned()));
        }

        let tls = stores
            .map(|(settings, files)| Tls::resume(self.tls_settings.clone(), Stores::new(settings, files)))
            .transpose()?;
        let (tls, mut sockets) = (tls.map(Arc::new), sockets.into_iter().map(Arc::new));
        let mut tls_by_listener = is_https.into_iter().map(|is_https| tls.clone().filter(|_| is_https));
        self.tls = tls_by_listener.next().flatten();
        self.more = tls_by_listener.zip(&mut sockets).map(|(tls, socket)| (socket, tls)).collect();
        self.private = sockets.next().zip(private_password);
        Ok(())
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("scheme", &self.scheme())
            .field("has_login", &self.login.is_some())
            .finish_non_exhaustive()
    }
}
