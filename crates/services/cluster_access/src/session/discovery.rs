//! Finds the services that the user has not named: the broker says where they are. For a broker on the default
//! address that does not, the services' usual ports are tried.
//!
//! An address may lead elsewhere, as through a tunnel or a container's port mapping, so each is checked before use.
//!
//! Invariant: a login goes to a published address only if both that address and the broker are reached over TLS or
//! loopback.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use base::config::SERVICE_URLS;
use client::admin::ResourceType;
use futures_util::future::join_all;
use http_server::{Method, StatusCode, Url, encode_segment, read_body};
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::Value as Json;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{API_TIMEOUT, Need, Service, Session, Target};
use crate::{Error, ErrorKind, Result};

/// How long to wait for a connection. A firewall may drop it without a reply.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_MAX: usize = 64 << 10;
/// How many more addresses of a service are tried if the first cannot be used.
const OTHER_BROKERS_MAX: usize = 2;

/// A place where a service may be. See [`Session::candidates`].
pub struct Candidate {
    /// The service.
    pub service: Service,
    published: Published,
}

/// What a broker says of its services.
#[derive(Clone, Default)]
struct Published {
    /// The value of [`SERVICE_URLS`].
    urls: String,
    /// The host by which the broker was reached.
    broker_host: String,
    cluster_id: Option<String>,
}

impl Published {
    /// Returns the address as it was published.
    fn entry(&self, service: Service) -> Option<&str> {
        let mut entries = self.urls.split(',').filter_map(|entry| entry.split_once('='));
        entries.find(|(name, _)| *name == service.name()).map(|(_, url)| url)
    }

    /// Returns a service's URL. A wildcard address in it is replaced by the broker's host.
    fn url(&self, service: Service) -> Option<Url> {
        let mut url = Url::parse(self.entry(service)?).ok()?;
        if ip_address(url.host_str()?).is_some_and(|address| address.is_unspecified()) {
            url.set_host(Some(&self.broker_host)).ok()?;
        }
        Some(url)
    }
}

/// The result of one request to an address that may be a service's.
enum Probe {
    /// The connection or its TLS handshake failed, for this reason.
    Unreachable(String),
    /// The connection was accepted, but no response came in time.
    Slow,
    Response(StatusCode, Json),
}

/// Why an address is not used.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error("your login would not be protected by TLS")]
    Insecure,
    #[error("it listens only on the broker's machine")]
    RemoteLoopback,
    #[error("{0}")]
    Unreachable(String),
    #[error("it needs a valid login in basic.auth.user.info")]
    NeedsLogin,
    #[error("from here, that address leads to another program or another cluster's service")]
    Foreign,
}

impl Service {
    fn default_port(self) -> u16 {
        [8081, 8083, 8088][self as usize]
    }

    /// The path of an endpoint that names the service's cluster, and the JSON pointer to the cluster id in its
    /// response.
    fn cluster_id_location(self) -> (&'static str, &'static str) {
        match self {
            Self::Registry => ("/v1/metadata/id", "/scope/clusters/kafka-cluster"),
            Self::Connect => ("/", "/kafka_cluster_id"),
            Self::Sql => ("/info", "/KsqlServerInfo/kafkaClusterId"),
        }
    }
}

impl Target {
    /// Returns the user and password of the Kafka login, encoded as in a URL.
    fn kafka_user_info(&self) -> Option<String> {
        let settings = self.kafka.security.properties();
        let user_info =
            |user: &str, password: &str| format!("{}:{}", encode_segment(user), encode_segment(password));
        let Some(jaas) = settings.get("sasl.jaas.config") else {
            return Some(user_info(settings.get("sasl.username")?, settings.get("sasl.password")?));
        };
        let module = security::jaas::parse_module(jaas).ok()?;
        Some(user_info(module.option("username")?, module.option("password")?))
    }
}

impl Session {
    /// Finds those of `services` that have no URL, or notes their [`Target::problem`]. Call it before any other request.
    ///
    /// # Errors
    /// With [`Need::Optional`], those of [`Self::admin`].
    pub async fn discover(&mut self, services: &[Service], need: Need) -> Result<()> {
        let missing: Vec<_> = services
            .iter()
            .copied()
            .filter(|service| self.target.urls[*service as usize].is_none())
            .collect();
        if missing.is_empty() {
            return Ok(());
        }

        // A command that can do without the services needs the broker, so an unreachable broker fails it. For other
        // commands, the error is kept, and `find` may still try the usual ports.
        let published = if need == Need::Optional {
            Ok(self.ask_broker().await?)
        } else {
            self.ask_broker_if_reachable().await
        };

        for service in missing {
            let mut found = self.find(service, &published, need).await;
            if let (Err(_), Ok(first)) = (&found, &published)
                && let Some(url) = self.find_on_other_broker(service, first, need).await
            {
                found = Ok(Some(url));
            }
            match found {
                Ok(url) => self.target.urls[service as usize] = url,
                Err(error) => {
                    let problem = format!("{error} --{}-url names its address.", service.name());
                    self.target.problems[service as usize] = Some(problem);
                }
            }
        }
        Ok(())
    }

    /// Returns the addresses at which the brokers have published these services. Services that have never been used
    /// are left out, because a request would start them. If no broker knows of a service, its usual port is a
    /// candidate. If the user has named a URL, that is the only candidate.
    ///
    /// # Errors
    /// No broker responds in time.
    pub async fn candidates(&self, services: &[Service]) -> Result<Vec<Candidate>> {
        // Brokers of earlier releases have only `SERVICE_URLS`.
        let all = self.ask_all_brokers(&[reports::findings::USED_SERVICES_CONFIG, SERVICE_URLS]).await?;
        if all.is_empty() && services.iter().any(|service| self.target.urls[*service as usize].is_none()) {
            return Err(unavailable("no broker has said in time where the services are".to_owned()));
        }

        let mut candidates = Vec::new();
        for &service in services {
            let is_known = all.iter().any(|published| published.entry(service).is_some());
            if !is_known || self.target.urls[service as usize].is_some() {
                candidates.push(Candidate { service, published: Published::default() });
                continue;
            }
            let mut seen = BTreeSet::new();
            for published in &all {
                if published.url(service).is_some_and(|url| seen.insert((url, &published.broker_host))) {
                    candidates.push(Candidate { service, published: published.clone() });
                }
            }
        }
        Ok(candidates)
    }

    /// Returns whether the session's URL of a service is that of a node on which it has never been used. A request would start it.
    pub async fn is_unused(&self, service: Service) -> bool {
        let Some(own) = self.target.url(service).and_then(|url| Url::parse(url).ok()) else { return false };
        let asked = tokio::try_join!(
            self.ask_all_brokers(&[SERVICE_URLS]),
            self.ask_all_brokers(&[reports::findings::USED_SERVICES_CONFIG])
        );
        let Ok((all, used)) = asked else { return false };

        let is_own = |broker: &Published| {
            broker.url(service).is_some_and(|url| url == own)
                || broker.entry(service).is_some_and(|url| Url::parse(url).as_ref() == Ok(&own))
        };
        all.iter().any(is_own)
            && used.iter().any(|broker| broker.entry(service) == Some(""))
            && used.iter().all(|broker| broker.url(service).is_none())
    }

    /// Returns, for each broker that responds in time, the first of these configs that it has.
    async fn ask_all_brokers(&self, keys: &[&str]) -> Result<Vec<Published>> {
        let admin = self.admin().await?;
        let ask = async |broker: &client::cluster::Broker| {
            let mut urls = None;
            for &key in keys {
                let described =
                    timeout(CONNECT_TIMEOUT, admin.describe_broker_configs(broker.id, &[key])).await.ok()?;
                urls = described
                    .ok()
                    .and_then(|entries| entries.into_iter().find(|entry| entry.name == key)?.value);
                if urls.is_some() {
                    break;
                }
            }
            let cluster_id = admin.cluster().metadata().cluster_id.clone();
            Some(Published { urls: urls.unwrap_or_default(), broker_host: broker.host.clone(), cluster_id })
        };
        let brokers = admin.describe_cluster().await?.brokers;
        Ok(join_all(Vec::from_iter(brokers.iter().map(ask))).await.into_iter().flatten().collect())
    }

    /// Tries the addresses that other brokers publish. The first broker's may fail because a node that shuts down
    /// stops its services before its broker.
    async fn find_on_other_broker(&self, service: Service, first: &Published, need: Need) -> Option<String> {
        let failed = first.url(service)?;
        let all = timeout(RESPONSE_TIMEOUT, self.ask_all_brokers(&[SERVICE_URLS])).await.ok()?.ok()?;
        let others =
            all.iter().filter_map(|broker| Some((broker, broker.url(service).filter(|url| *url != failed)?)));
        for (published, url) in Vec::from_iter(others.take(OTHER_BROKERS_MAX)) {
            if let Ok(url) = self.check_published(service, &url, published, need).await {
                return Some(url);
            }
        }
        None
    }

    /// Returns a session for requests to the service of a candidate, or `None` if there is no such service.
    ///
    /// # Errors
    /// Why its address cannot be used.
    pub async fn open(&self, candidate: Candidate) -> Result<Option<Self>> {
        let Candidate { service, published } = candidate;
        let mut target = self.target.clone();
        if target.urls[service as usize].is_none() {
            target.urls[service as usize] = self.find(service, &Ok(published), Need::Required).await?;
        }
        Ok(target.url(service).is_some().then(|| Self::new(target)))
    }

    /// Returns the checked URL of a service, or `None` if the cluster has no such service.
    async fn find(
        &self,
        service: Service,
        published: &Result<Published>,
        need: Need,
    ) -> Result<Option<String>> {
        let title = service.title();
        let unusable = |url: &Url, reason: Unusable| {
            unavailable(format!("{title} at {} cannot be used: {reason}.", origin(url)))
        };
        if let Ok(published) = published
            && let Some(url) = published.url(service)
        {
            let checked = self.check_published(service, &url, published, need).await;
            return checked.map(Some).map_err(|reason| unusable(&url, reason));
        }
        if self.target.is_default_address() {
            let url =
                Url::parse(&format!("http://127.0.0.1:{}", service.default_port())).expect("it is a URL");
            if self.is_service_at(service, &url).await.map_err(|reason| unusable(&url, reason))? {
                return Ok(Some(origin(&url)));
            }
        }
        match published {
            Ok(_) => Ok(None),
            Err(error) => Err(unavailable(format!("{title} cannot be found without the broker. {error}"))),
        }
    }

    /// Asks any broker where its services are. While the config has no value yet, the request is repeated.
    async fn ask_broker(&self) -> Result<Published> {
        let cluster = self.admin().await?.cluster();
        let resource = DescribeConfigsResource {
            resource_type: ResourceType::Broker.number(),
            resource_name: String::new(),
            configuration_keys: Some(vec![SERVICE_URLS.to_owned()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };

        let connection = cluster.any_connection().await?;
        let deadline = Instant::now() + API_TIMEOUT;
        // A broker that publishes no services denies the request, lacks the API or omits the config.
        while Instant::now() < deadline
            && let Ok(response) = connection.call(&request, API_TIMEOUT).await
        {
            let mut configs = response.results.into_iter().flat_map(|result| result.configs);
            let Some(config) = configs.find(|config| config.name == SERVICE_URLS) else { break };
            if let Some(urls) = config.value {
                let broker_host = connection.address().rsplit_once(':').unwrap_or_default().0.to_owned();
                return Ok(Published {
                    urls,
                    broker_host,
                    cluster_id: cluster.metadata().cluster_id.clone(),
                });
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(Published::default())
    }

    /// Like [`Self::ask_broker`], but fails at once if no broker accepts a connection. The client alone would retry
    /// until its timeout.
    async fn ask_broker_if_reachable(&self) -> Result<Published> {
        let servers = &self.target.kafka.bootstrap_servers;
        // For the default address, the usual ports remain to be tried, so the wait is short. Elsewhere only the broker
        // knows the services.
        let response_timeout = if self.target.is_default_address() { RESPONSE_TIMEOUT } else { API_TIMEOUT };
        for server in servers {
            if connect(server).await.is_ok() {
                let asked = timeout(response_timeout, self.ask_broker()).await;
                return asked.map_err(|_| unavailable(format!("{server} does not respond.")))?;
            }
        }
        Err(unavailable(format!("{} accepts no connections.", servers.join(","))))
    }

    /// Checks a published address and returns the URL to use. If the service needs a login and none is configured, the
    /// URL contains the Kafka login.
    async fn check_published(
        &self,
        service: Service,
        url: &Url,
        published: &Published,
        need: Need,
    ) -> Result<String, Unusable> {
        let protocol = self.target.protocol();
        let is_broker_local = is_loopback(&published.broker_host);
        let is_service_local = url.host_str().is_some_and(is_loopback);

        // `has_login` says whether requests will carry a login. With `Need::ForUsers` and SASL, a server passes on the
        // logins of its own users, even if it has no credential itself.
        let has_login =
            self.target.credential.is_some() || (need == Need::ForUsers && protocol.starts_with("SASL_"));
        let is_protected =
            (is_broker_local || protocol.ends_with("SSL")) && (is_service_local || url.scheme() == "https");
        if has_login && !is_protected {
            return Err(Unusable::Insecure);
        }

        // A loopback address that a remote broker publishes may be any program on this machine, so it gets no login.
        let is_remote_loopback = is_service_local && !is_broker_local;
        let (path, pointer) = service.cluster_id_location();
        let is_own = |body: &Json| {
            body.pointer(pointer)
                .and_then(Json::as_str)
                .is_some_and(|id| Some(id) == published.cluster_id.as_deref())
        };

        let mut base = origin(url);
        let mut probe = self.probe(service, &base, path, !is_remote_loopback).await;
        let may_need_login = match &probe {
            Probe::Response(status, body) => *status == StatusCode::UNAUTHORIZED && is_refusal(*status, body),
            Probe::Slow => true,
            Probe::Unreachable(_) => false,
        };
        if may_need_login
            && is_protected
            && !is_remote_loopback
            && !has_login
            && need != Need::ForUsers
            && let Some(user_info) = self.target.kafka_user_info()
        {
            base = base.replacen("://", &format!("://{user_info}@"), 1);

            // The login is now part of the URL, so the probe sends no other credential.
            probe = self.probe(service, &base, path, false).await;
        }

        match probe {
            Probe::Response(_, body) if is_own(&body) => Ok(base),
            _ if is_remote_loopback => Err(Unusable::RemoteLoopback),
            Probe::Unreachable(reason) => Err(Unusable::Unreachable(reason)),
            Probe::Response(StatusCode::UNAUTHORIZED, _) if need == Need::Optional => {
                Err(Unusable::NeedsLogin)
            }
            // The address is accepted, and the command's own request then reports the delay or the refusal.
            Probe::Slow => Ok(base),
            Probe::Response(status, body) if is_refusal(status, &body) => Ok(base),
            Probe::Response(..) => Err(Unusable::Foreign),
        }
    }

    /// Whether what responds at a guessed address is such a service, of any vendor.
    async fn is_service_at(&self, service: Service, url: &Url) -> Result<bool, Unusable> {
        let (mut path, mut pointer) = service.cluster_id_location();
        if service == Service::Registry {
            // Not every registry names its cluster.
            (path, pointer) = ("/config", "/compatibilityLevel");
        }
        match self.probe(service, &origin(url), path, false).await {
            Probe::Unreachable(_) => Ok(false),
            Probe::Slow => Err(Unusable::Unreachable("it does not respond".to_owned())),
            Probe::Response(StatusCode::UNAUTHORIZED, _) if self.target.credential.is_some() => Ok(true),
            Probe::Response(status, body) => Ok(body.pointer(pointer).is_some() || is_refusal(status, &body)),
        }
    }

    async fn probe(&self, service: Service, base: &str, path: &str, sends_login: bool) -> Probe {
        let Ok(url) = Url::parse(base) else {
            return Probe::Unreachable("it is not an HTTP address".to_owned());
        };
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        if let Err(error) = connect(&format!("{host}:{port}")).await {
            return Probe::Unreachable(error.to_string());
        }

        let mut target = self.target.clone();
        target.urls[service as usize] = Some(base.to_owned());
        if !sends_login {
            target.credential = None;
        }
        let exchange = async {
            let response = match Self::new(target).request(service, Method::GET, path, None).await {
                Ok(response) => response,
                Err(error) => return Probe::Unreachable(error.message),
            };
            let status = response.status();
            let body = read_body(response, RESPONSE_MAX).await.unwrap_or_default();
            Probe::Response(status, serde_json::from_slice(&body).unwrap_or_default())
        };
        timeout(RESPONSE_TIMEOUT, exchange).await.unwrap_or(Probe::Slow)
    }
}

async fn connect(address: &str) -> std::io::Result<TcpStream> {
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?
}

/// Whether a response has the error format of the services, and does not say that the path is unknown.
fn is_refusal(status: StatusCode, body: &Json) -> bool {
    status != StatusCode::NOT_FOUND && body["error_code"].is_number()
}

fn unavailable(message: String) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip_address(host).is_some_and(|address| address.is_loopback())
}
