//! Proves that a broker's process has exited, so that the controller need not wait for its session to expire.
//!
//! Every controller, active or not, probes each broker and notes at which address that broker epoch responds.
//! The proof has two parts: a reason for suspicion (the heartbeat connection closed, or this controller just
//! became active), and a refused connection at an address where the process responded within the last session
//! timeout. In all other cases the session decides, as in Kafka.
//!
//! A new active controller suspects all brokers, and a new firewall rule makes all of them refuse. So after a
//! takeover, a refusal counts only once another broker has responded.

use std::collections::{BTreeMap, BTreeSet};

use base::config::SecurityProtocol;
use base::ids::{BrokerEpoch, NodeId};
use base::time::{MonoTime, Now};
use metadata::image::{Endpoint, Image};
use net::node_identity::Identity;
use net::peer::{PeerError, Route};
use protocol::request::Response;

/// How many probes follow a suspicion. An exiting process may reset a connection before its listener closes.
const SUSPICION_PROBES: u32 = 4;

/// The liveness probe state of each unfenced broker.
pub(crate) struct FailureDetector {
    session_timeout_ms: i64,
    brokers: BTreeMap<NodeId, WatchedBroker>,
    /// The brokers that are suspected only because of a takeover, while no broker has responded since.
    unconfirmed: BTreeSet<NodeId>,
}

struct WatchedBroker {
    identity: Identity,
    endpoints: Vec<Endpoint>,
    /// The index in `endpoints` of the endpoint to probe.
    current: usize,
    /// When the process last responded at that endpoint, if that was within the session timeout.
    reached_at: Option<MonoTime>,
    /// When the next probe is due, or `None` while a probe is in flight.
    next_probe: Option<MonoTime>,
    /// How many probes of the current suspicion are left.
    suspicion_probes: u32,
}

pub(crate) fn probe_route(endpoint: &Endpoint) -> Route {
    if endpoint.security_protocol == SecurityProtocol::Plaintext as i16 {
        Route::Plaintext
    } else {
        Route::InterBroker
    }
}

impl FailureDetector {
    pub(crate) fn new(session_timeout_ms: i64) -> Self {
        Self { session_timeout_ms, brokers: BTreeMap::new(), unconfirmed: BTreeSet::new() }
    }

    /// Watches the unfenced brokers other than `own`. The inter-broker `listener` is tried first.
    pub(crate) fn watch(&mut self, image: &Image, own: NodeId, listener: &str) {
        self.brokers.retain(|id, watched| {
            image.broker(*id).is_some_and(|broker| !broker.fenced && broker.epoch == watched.identity.epoch)
        });

        // This node has credentials for no other secured listener.
        let is_usable =
            |endpoint: &Endpoint| endpoint.name == listener || probe_route(endpoint) == Route::Plaintext;
        for broker in image
            .brokers()
            .filter(|broker| broker.id != own && !broker.fenced && broker.endpoints.iter().any(is_usable))
        {
            self.brokers.entry(broker.id).or_insert_with(|| {
                let mut endpoints = broker.endpoints.clone();
                endpoints.retain(is_usable);
                endpoints.sort_by_key(|endpoint| endpoint.name != listener);
                let identity = Identity::new(image.cluster_id(), broker.id, broker.epoch);
                WatchedBroker {
                    identity,
                    endpoints,
                    current: 0,
                    reached_at: None,
                    next_probe: Some(MonoTime(0)),
                    suspicion_probes: 0,
                }
            });
        }
    }

    /// Probes at once the brokers that `is_suspected` selects.
    pub(crate) fn suspect(&mut self, is_suspected: impl Fn(NodeId, BrokerEpoch) -> bool) {
        for (id, watched) in
            self.brokers.iter_mut().filter(|(id, watched)| is_suspected(**id, watched.identity.epoch))
        {
            self.unconfirmed.remove(id);
            watched.suspicion_probes = SUSPICION_PROBES;
            watched.next_probe = watched.next_probe.and(Some(MonoTime(0)));
        }
    }

    /// Probes all brokers at once, because this controller has become active.
    pub(crate) fn suspect_all(&mut self) {
        self.suspect(|_, _| true);
        if self.brokers.len() > 1 {
            self.unconfirmed = self.brokers.keys().copied().collect();
        }
    }

    /// Returns the probes to send now.
    pub(crate) fn due_probes(&mut self, now: Now) -> Vec<(NodeId, BrokerEpoch, Endpoint)> {
        let due = self.brokers.iter_mut().filter_map(|(id, watched)| {
            watched.next_probe.take_if(|at| *at <= now.mono)?;
            Some((*id, watched.identity.epoch, watched.endpoints[watched.current].clone()))
        });
        due.collect()
    }

    /// Handles the result of a probe. Returns `true` if the process is proven to have exited.
    pub(crate) fn on_probe(
        &mut self,
        id: NodeId,
        epoch: BrokerEpoch,
        result: &Result<Response, PeerError>,
        now: Now,
    ) -> bool {
        let Some(watched) = self.brokers.get_mut(&id).filter(|watched| watched.identity.epoch == epoch)
        else {
            return false;
        };

        // `probes_left` is above 0 only while the broker is suspected.
        let probes_left = std::mem::take(&mut watched.suspicion_probes);
        watched.next_probe = Some(now.mono.plus_ms(self.session_timeout_ms / 3));
        watched.reached_at.take_if(|at| at.plus_ms(self.session_timeout_ms) < now.mono);

        match result {
            Ok(Response::ApiVersions(response))
                if Identity::read(response).as_ref() == Some(&watched.identity) =>
            {
                watched.reached_at = Some(now.mono);

                // A broker has responded, so refusals now count for the brokers that were suspected only because of a
                // takeover.
                let unconfirmed = std::mem::take(&mut self.unconfirmed);
                self.suspect(|other, _| other != id && unconfirmed.contains(&other));
            }
            // A refused connection at an address that responded recently is the proof, if the broker is suspected.
            Err(PeerError::Refused(_)) if watched.reached_at.is_some() => {
                return probes_left > 0 && !self.unconfirmed.contains(&id);
            }

            // Any other failure proves nothing. A suspected broker is probed again at once, while it has probes left.
            Err(_) if watched.reached_at.is_some() => {
                if probes_left > 1 {
                    watched.suspicion_probes = probes_left - 1;
                    watched.next_probe = Some(now.mono);
                }
            }
            // This endpoint does not lead to the process, so the next one is tried.
            _ => {
                watched.reached_at = None;
                watched.current = (watched.current + 1) % watched.endpoints.len();
                if watched.current > 0 {
                    watched.next_probe = Some(now.mono);
                }
            }
        }
        false
    }

    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.brokers.values().filter_map(|watched| watched.next_probe).min()
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::api_versions_response::ApiVersionsResponse;

    use super::*;

    /// Returns the brokers that are proven dead after a takeover, if those in `refusing` refuse connections.
    fn dead_after_takeover(refusing: &[i32]) -> Vec<i32> {
        let (mut detector, now) = (FailureDetector::new(9_000), Now::default());
        let identity = |id| Identity::new("cluster", id, BrokerEpoch(7));
        for id in [1, 2, 3].map(NodeId) {
            let endpoint = Endpoint { name: "A".into(), host: "host".into(), port: 1, security_protocol: 0 };
            let watched = WatchedBroker {
                identity: identity(id),
                endpoints: vec![endpoint],
                current: 0,
                reached_at: Some(now.mono),
                next_probe: Some(now.mono.plus_ms(3_000)),
                suspicion_probes: 0,
            };
            detector.brokers.insert(id, watched);
        }
        detector.suspect_all();
        let mut dead = Vec::new();
        for _ in 0..SUSPICION_PROBES {
            for (id, epoch, _) in detector.due_probes(now) {
                let mut response = ApiVersionsResponse::default();
                identity(id).write(&mut response);
                let result = match refusing.contains(&id.0) {
                    true => Err(PeerError::Refused(String::new())),
                    false => Ok(Response::ApiVersions(response)),
                };
                dead.extend(detector.on_probe(id, epoch, &result, now).then_some(id.0));
            }
        }
        dead.dedup();
        dead
    }

    #[test]
    fn refusals_from_all_brokers_at_once_prove_no_death() {
        assert_eq!(dead_after_takeover(&[1, 2, 3]), [0; 0]);
        for refusing in [&[1][..], &[3], &[1, 2]] {
            assert_eq!(dead_after_takeover(refusing), refusing);
        }
    }
}
