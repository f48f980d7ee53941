//! The credentials of a request or connection, which can be checked again while it lasts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use net::transport::{LoginBudget, Transport};
use security::{Error, Principal, Result};
use tokio::net::TcpStream;

use super::authentication::has_password;
use super::listener::{Peer, handshake};
use super::{Access, Caller, Credentials, error};

/// How often the login of a lasting request is checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The inputs for authenticating a request.
pub(super) struct Sender {
    pub(super) access: Arc<Access>,
    /// The password of a private listener.
    pub(super) password: Option<Arc<str>>,
    pub(super) peer: Peer,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) path: String,
    /// Whether the request may be served without a login.
    pub(super) is_open: bool,
}

impl Sender {
    pub(super) async fn authenticate(&self) -> std::result::Result<Caller, Response> {
        let (authorization, peer) =
            (self.authorization.as_ref(), (self.peer.address, self.peer.principal.as_ref()));
        match (&self.password, &self.access.login) {
            (Some(password), _) if has_password(authorization, password) => Ok(Caller::default()),
            (Some(_), _) => {
                Err(error(StatusCode::UNAUTHORIZED, "This port is for services of the same process."))
            }
            (None, Some(login)) => login.caller(&self.path, authorization, peer, self.is_open).await,
            (None, None) => Ok(Caller::default()),
        }
    }
}

/// A client's unverified identity.
#[derive(Clone)]
#[non_exhaustive]
pub struct Identity(pub(super) Arc<Sender>);

impl Identity {
    /// The same client with a password or a token.
    #[must_use]
    pub fn with_credentials(&self, credentials: &Credentials) -> Self {
        let header = match credentials {
            Credentials::Basic(user, password) => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            Credentials::Bearer(token) => format!("Bearer {token}"),
        };
        Self::of_connection(self.0.access.clone(), self.0.peer.clone(), header.parse().ok())
    }

    fn of_connection(access: Arc<Access>, peer: Peer, authorization: Option<HeaderValue>) -> Self {
        Self(Arc::new(Sender {
            access,
            password: None,
            peer,
            authorization,
            path: "no path".to_owned(),
            is_open: false,
        }))
    }

    /// Checks the credentials, and returns the current permissions.
    ///
    /// # Errors
    /// [`Error::Authentication`], or [`Error::Unavailable`] if logins cannot be checked now.
    pub async fn caller(&self) -> Result<Caller> {
        self.0.authenticate().await.map_err(|response| refusal(&response))
    }

    /// Checks the credentials, and returns the principal and address to store with work that outlives its request. Returns
    /// `None` on a listener without logins and ACLs, and for the node's other services.
    ///
    /// # Errors
    /// The same as [`Self::caller`].
    pub async fn principal(&self) -> Result<Option<(Principal, IpAddr)>> {
        let Sender { access, password, peer, authorization, path, is_open } = &*self.0;
        let (Some(login), None) = (&access.login, password) else { return Ok(None) };
        let principal = login
            .principal(path, authorization.as_ref(), (peer.address, peer.principal.as_ref()), *is_open)
            .await;
        Ok(principal.map_err(|response| refusal(&response))?.map(|principal| (principal, peer.address)))
    }

    /// Whether the login, or a permission that `caller` has used, is known to no longer hold.
    pub async fn is_revoked(&self, caller: &Caller) -> bool {
        match self.caller().await {
            Ok(current) => !caller.is_covered_by(&current),
            Err(error) => !matches!(error, Error::Unavailable(_)),
        }
    }

    /// Completes once [`Self::is_revoked`] is true.
    pub async fn revoked(&self, caller: &Caller) {
        tokio::time::sleep(CHECK_INTERVAL).await;
        while !self.is_revoked(caller).await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn refusal(response: &Response) -> Error {
    match response.status() {
        StatusCode::SERVICE_UNAVAILABLE => {
            Error::Unavailable("logins cannot be checked now: see the server's log".to_owned())
        }
        _ => Error::Authentication("authentication failed".to_owned()),
    }
}

impl Access {
    /// Whether the users and ACLs of a Kafka cluster apply.
    pub fn has_cluster_users(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.has_cluster_users())
    }

    /// The current permissions of a stored [principal](Identity::principal).
    ///
    /// # Errors
    /// If the ACLs cannot be read now.
    pub async fn permissions_of(&self, principal: &Principal, address: IpAddr) -> Result<Caller> {
        match &self.login {
            Some(login) => login.authorize(principal, address).await,
            None => Ok(Caller::default()),
        }
    }

    /// Whether any listener has a certificate, which [`Self::accept`] can use.
    pub fn offers_tls(&self) -> bool {
        self.tls.is_some() || self.more.iter().any(|(_, tls)| tls.is_some())
    }

    /// Accepts a connection of a protocol other than HTTP under the same rules. With `alpn`, a TLS handshake for that
    /// protocol is performed. The caller bounds the time. Returns `None` if the handshake fails.
    pub async fn accept(
        self: &Arc<Self>,
        stream: TcpStream,
        alpn: Option<&[u8]>,
        budget: &LoginBudget,
    ) -> Option<(Transport, Identity)> {
        let mut address = stream.peer_addr().ok()?;
        if self.alias_at(stream.local_addr().ok()?).is_some() {
            address = net::loopback::peer_of_alias(address);
        }
        let peer = Peer::plain(address);

        let (transport, peer) = match alpn {
            None => (stream.into(), peer),
            Some(alpn) => {
                let tls =
                    self.tls.iter().chain(self.more.iter().flat_map(|(_, tls)| tls)).next()?.current().0;
                let mut config = tls.config.clone();
                Arc::make_mut(&mut config).alpn_protocols = vec![alpn.to_vec()];
                handshake(stream, peer, (tls, config), budget.clone())
                    .await
                    .filter(|(_, peer)| !peer.lacks_tls)?
            }
        };
        Some((transport, Identity::of_connection(self.clone(), peer, None)))
    }
}
