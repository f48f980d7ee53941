//! From an accepted socket to a session: connection rate quotas, then the TLS handshake.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use broker::request_context::{ConnectionContext, ListenerContext};
use broker::session::BrokerSession;
use net::connection::{Closed, serve_in_slot};
use net::framing::FrameError;
use net::listener::ConnectionSlot;
use net::outgoing_handshake::is_tls_record;
use net::transport::{LOGIN_TIMEOUT_MS, LoginBudget, Transport, tls_failure};
use security::Principal;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::listeners::Service;

const CREATION_RATE: &str = "max.connection.creation.rate";

/// Admits the connections of one listener.
pub struct Admission {
    listener: Arc<ListenerContext>,
    service: Service,
    budget: LoginBudget,
}

impl Admission {
    /// Creates the admission state of `listener`.
    pub fn new(listener: Arc<ListenerContext>, service: Service) -> Self {
        Self { listener, service, budget: LoginBudget::default() }
    }

    /// Counts a new connection against the rates of the listener and the node, and returns how long to pause.
    pub fn pause(&self) -> Duration {
        let broker = &self.service.broker;
        let name = self.listener.name.as_str();
        let now = self.service.clock.now().mono;
        let (config, layers) = (broker.config(), broker.layers());

        let setting = format!("listener.name.{}.{CREATION_RATE}", name.to_lowercase());
        let listener_rate = [&layers.dynamic_broker, &layers.dynamic_default, &layers.static_broker]
            .iter()
            .find_map(|layer| layer.get(&setting)?.trim().parse().ok());

        // The rate of the whole node, whose meter has the empty name, does not apply to the listeners that nodes use.
        let is_protected =
            self.listener.is_controller || self.service.protected_listener.as_deref() == Some(name);
        let rates =
            [(name, listener_rate), ("", (!is_protected).then_some(config.max_connection_creation_rate))];
        let delays = rates.into_iter().filter_map(|(name, rate)| {
            let rate = rate.filter(|rate| *rate < i32::MAX)?;
            Some(
                broker
                    .quotas()
                    .connection_meter(("listener", name), rate.into(), &config, now)
                    .record_capped(1.0, now),
            )
        });
        milliseconds(delays.max().unwrap_or(0))
    }

    /// Serves a connection until it closes.
    pub async fn serve(&self, stream: TcpStream, peer: IpAddr, slot: ConnectionSlot) -> Closed {
        let Service { broker, limits, clock, security, .. } = &self.service;
        let context = match stream.local_addr() {
            Ok(dialled) => ConnectionContext::new(self.listener.clone(), dialled, peer),
            Err(error) => return error.into(),
        };

        // A connection may be evicted to make room for a newer one, even during its handshake. `principal` is that of
        // the client's certificate, if it has one and the listener does not use SASL.
        let admitted = tokio::select! {
            admitted = Box::pin(self.admit(stream, peer)) => admitted,
            () = slot.evicted() => Err(Closed::Idle),
        };
        let (transport, principal) = match admitted {
            Ok(admitted) => admitted,
            Err(closed) => return closed,
        };

        let closed = serve_in_slot(transport, limits.clone(), *clock, slot, |waker| {
            let mut session = BrokerSession::new(broker.clone(), context, waker);
            if security.current().sasl.contains_key(&self.listener.name) {
                // The closure looks the SASL server up at each login, so that a re-authentication uses reloaded
                // credentials.
                let (security, listener) = (security.clone(), self.listener.clone());
                session.require_sasl(
                    Arc::new(move || security.current().sasl[&listener.name].clone()),
                    clock.now(),
                );
            }
            principal.into_iter().for_each(|principal| session.authenticate_by_certificate(principal));
            session
        })
        .await;

        // An oversized frame may show that the client expects another protocol, which is logged as a failed login.
        match closed {
            Closed::Frame(FrameError::TooLarge { size, .. }) if is_tls_record(size) => self.reject(
                peer,
                "TLS",
                "the client speaks TLS, but the listener does not; correct security.protocol",
            ),

            // A frame limit other than that of requests is the one that applies during a SASL login.
            Closed::Frame(FrameError::TooLarge { size, limit }) if limit != limits.request_max_bytes => self
                .reject(
                    peer,
                    "SASL",
                    &format!("a frame of {size} bytes exceeds sasl.server.max.receive.size"),
                ),
            closed => closed,
        }
    }

    /// Checks the address's rate and completes the TLS handshake. Also returns the principal of the client's
    /// certificate, unless the listener uses SASL.
    async fn admit(&self, stream: TcpStream, peer: IpAddr) -> Result<(Transport, Option<Principal>), Closed> {
        self.check_address_rate(peer).await?;

        let loaded = self.service.security.current();
        let tls = loaded.tls.get(&self.listener.name);
        let handshake = Transport::accept(stream, tls.map(|tls| tls.config.clone()), &self.budget);
        let transport = timeout(Duration::from_millis(LOGIN_TIMEOUT_MS as u64), handshake)
            .await
            .map_err(|_| Closed::Idle)?;
        let transport = transport.map_err(|error| {
            tls_failure(&error).map_or(Closed::ByClient, |reason| self.reject(peer, "TLS", &reason))
        })?;

        let presented =
            tls.zip(transport.peer_certificate()).filter(|_| !loaded.sasl.contains_key(&self.listener.name));
        let principal = presented.map(|(tls, certificate)| tls.principal(certificate)).transpose();
        Ok((transport, principal.map_err(|error| self.reject(peer, "TLS", &error.to_string()))?))
    }

    /// Applies the connection rate quota of the client's address. As in Kafka, a connection beyond the quota is not
    /// counted, and is closed after the throttle time.
    async fn check_address_rate(&self, peer: IpAddr) -> Result<(), Closed> {
        let (broker, now) = (&self.service.broker, self.service.clock.now().mono);
        let meter = broker
            .quotas()
            .address_meter(peer, &broker.config(), now)
            .filter(|_| !self.listener.is_controller);
        let Some(meter) = meter else { return Ok(()) };
        let delay_ms = meter.record_capped(1.0, now);
        if delay_ms <= 0 {
            return Ok(());
        }

        meter.record_capped(-1.0, now);
        sleep(milliseconds(delay_ms)).await;
        Err(Closed::Session("the address exceeds its connection_creation_rate".to_owned()))
    }

    /// Writes a failed login to the audit log, and returns the reason for closing the connection.
    fn reject(&self, peer: IpAddr, mechanism: &str, reason: &str) -> Closed {
        let access = self.service.broker.access();
        access.audit_login(
            &access.caller(Principal::anonymous(), peer, &self.listener.name, false),
            mechanism,
            Err(reason),
        );
        Closed::Session(reason.to_owned())
    }
}

fn milliseconds(ms: i32) -> Duration {
    Duration::from_millis(ms.unsigned_abs().into())
}
