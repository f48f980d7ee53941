//! The other servers of the service. Each announces its address in the command topic, and is a member while it responds.
//!
//! An announcement has two secrets, so only servers that can read that topic take part. Requests carry the
//! first, and responses the second.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use http_server::{Client, StatusCode};
use registry::Shared;
use serde::{Deserialize, Serialize};

use super::{Miss, PageRequest, ShardId, placement};
use crate::server::command_replay::State;
use crate::storage::sorted_runs::{put_entry, take_entry};
use crate::storage::table_store::Page;

pub(crate) const STATUS_PATH: &str = "/v1/peer/status";
pub(crate) const PAGE_PATH: &str = "/v1/peer/page";
pub(crate) const SECRET_HEADER: &str = "x-ottla-peer-secret";

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The timeout of a request to a peer, after which a standby is asked instead.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A server that restarts within this time keeps its shards.
const GRACE: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) id: u64,
    pub(crate) url: String,
    pub(crate) request_secret: String,
    pub(crate) response_secret: String,
    /// The server's cluster, because a mirror also copies the announcements of another cluster's servers. Releases
    /// before 1.1 name no cluster.
    cluster_id: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// A hash of the members that the server sees.
    pub(super) view: u64,
    /// Whether the server has loaded all the shards that it has among those members.
    pub(super) is_settled: bool,
}

/// The query string of a page request.
#[derive(Deserialize)]
pub(crate) struct PageParameters {
    table: i64,
    shard: usize,
    from: String,
    to: Option<String>,
    budget: usize,
    #[serde(default)]
    offset_min: i64,
}

impl PageParameters {
    pub(crate) fn request(self) -> Option<PageRequest> {
        let from = BASE64.decode(self.from).ok()?;
        let to = self.to.map(|to| BASE64.decode(to)).transpose().ok()?;
        Some(PageRequest {
            table: self.table,
            shard: self.shard,
            from,
            to,
            budget: self.budget.min(1 << 20),
            offset_min: self.offset_min,
        })
    }
}

/// Encodes a page as one block entry. The key is the start of the next page, or empty if there is none, and the value
/// is the rows.
pub(crate) fn encode_page(page: &Page) -> Vec<u8> {
    let mut body = Vec::new();
    put_entry(&mut body, page.next.as_deref().unwrap_or_default(), &page.rows);
    body
}

struct Peer {
    announcement: Arc<Announcement>,
    announced_at: Instant,
    responded_at: Option<Instant>,
    probe_at: Instant,
    /// `None` if the last request to the peer failed.
    status: Option<Status>,
}

impl Peer {
    fn is_member(&self) -> bool {
        self.responded_at.is_some_and(|at| at.elapsed() < GRACE)
    }
}

pub(crate) struct Peers {
    id: u64,
    /// This server's announcement, and its client for requests to peers. Set once this server listens.
    own: OnceLock<(Announcement, Client)>,
    others: Mutex<BTreeMap<u64, Peer>>,
}

impl Peers {
    pub(super) fn new(id: u64) -> Self {
        Self { id, own: OnceLock::new(), others: Mutex::default() }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns what this server must write to the command topic.
    pub(crate) fn advertise(&self, url: String, cluster_id: Option<String>, client: Client) -> &Announcement {
        let (request_secret, response_secret) = (security::random_text(), security::random_text());
        &self
            .own
            .get_or_init(|| {
                (Announcement { id: self.id, url, request_secret, response_secret, cluster_id }, client)
            })
            .0
    }

    /// Returns the secret for the response, if the request has the right one.
    pub(crate) fn admit(&self, secret: &[u8]) -> Option<&str> {
        let (own, _) = self.own.get()?;
        security::secrets_match(secret, own.request_secret.as_bytes()).then_some(&own.response_secret)
    }

    /// Returns the ids of the members, including this server.
    pub(crate) fn members(&self) -> Vec<u64> {
        self.others
            .lock()
            .iter()
            .filter(|(_, peer)| peer.is_member())
            .map(|(id, _)| *id)
            .chain([self.id])
            .collect()
    }

    pub(super) fn all_report(&self, status: Status) -> bool {
        self.others.lock().values().all(|peer| !peer.is_member() || peer.status == Some(status))
    }

    /// The other members in the order in which to ask them for a shard: by rank, but those that failed come last.
    pub(super) fn candidates(&self, shard: ShardId, copies: usize) -> Vec<Arc<Announcement>> {
        let ranked = placement::ranked(&self.members(), shard, copies);
        let others = self.others.lock();
        let mut peers: Vec<&Peer> = ranked.iter().filter_map(|id| others.get(id)).collect();
        peers.sort_by_key(|peer| peer.status.is_none());
        peers.into_iter().map(|peer| peer.announcement.clone()).collect()
    }

    /// Probes the announced servers until the task is aborted.
    pub(crate) async fn watch(&self, state: &Shared<State>) {
        let cluster_id = self.own.get().and_then(|(own, _)| own.cluster_id.clone());
        loop {
            let mut announced = state.read().servers.clone();
            announced.retain(|_, server| server.cluster_id.is_none() || server.cluster_id == cluster_id);
            let due = self.due(announced);
            futures_util::future::join_all(due.iter().map(|peer| self.probe(peer))).await;
            tokio::time::sleep(PROBE_INTERVAL / 4).await;
        }
    }

    /// Updates the peers from their announcements, and returns those that are due for a probe.
    fn due(&self, announced: BTreeMap<u64, Arc<Announcement>>) -> Vec<Arc<Announcement>> {
        let (mut others, now) = (self.others.lock(), Instant::now());
        others.retain(|id, _| announced.contains_key(id));
        for (id, announcement) in announced.into_iter().filter(|(id, _)| *id != self.id) {
            let known = others.get(&id);
            if known.is_none_or(|peer| peer.announcement != announcement) {
                let responded_at = known.and_then(|peer| peer.responded_at);
                others.insert(
                    id,
                    Peer { announcement, announced_at: now, responded_at, probe_at: now, status: None },
                );
            }
        }
        others.values().filter(|peer| peer.probe_at <= now).map(|peer| peer.announcement.clone()).collect()
    }

    async fn probe(&self, announcement: &Announcement) {
        let response = self.get(announcement, STATUS_PATH).await;
        let status = response.and_then(|(_, body)| serde_json::from_slice(&body).ok());
        let mut others = self.others.lock();
        let Some(peer) = others.get_mut(&announcement.id) else { return };
        if status.is_some() != peer.status.is_some() {
            tracing::info!(
                server = announcement.url,
                responds = status.is_some(),
                "a SQL server changed its state"
            );
        }

        if status.is_some() {
            peer.responded_at = Some(Instant::now());
        }
        peer.status = status;

        // The longer a peer has been silent, the less often it is probed.
        let silence = peer.responded_at.map_or(peer.announced_at, |at| at.max(peer.announced_at)).elapsed();
        peer.probe_at = Instant::now() + (silence / 10).clamp(PROBE_INTERVAL, PROBE_INTERVAL_MAX);
    }

    /// Sends a request to a peer. Returns `None` if it fails, or if the response lacks the peer's secret.
    async fn get(&self, peer: &Announcement, path: &str) -> Option<(StatusCode, Bytes)> {
        let request =
            self.own.get()?.1.get(format!("{}{path}", peer.url)).header(SECRET_HEADER, &peer.request_secret);
        let response = request.timeout(TIMEOUT).send().await.ok()?;
        let is_authentic = security::secrets_match(
            response.headers().get(SECRET_HEADER)?.as_bytes(),
            peer.response_secret.as_bytes(),
        );
        if !is_authentic {
            return None;
        }
        let status = response.status();
        Some((status, response.bytes().await.ok()?))
    }

    pub(super) async fn page(&self, peer: &Announcement, request: &PageRequest) -> Result<Page, Miss> {
        let PageRequest { table, shard, from, to, budget, offset_min } = request;
        let to = to.as_ref().map(|to| format!("&to={}", BASE64.encode(to))).unwrap_or_default();
        let path = format!(
            "{PAGE_PATH}?table={table}&shard={shard}&budget={budget}&offset_min={offset_min}&from={}{to}",
            BASE64.encode(from)
        );

        match self.get(peer, &path).await {
            Some((StatusCode::OK, body)) => {
                let (next, rows) = take_entry(&mut &body[..]).ok_or(Miss::Absent)?;
                Ok(Page { rows: body.slice_ref(rows), next: (!next.is_empty()).then(|| next.to_vec()) })
            }
            Some((StatusCode::SERVICE_UNAVAILABLE, problem)) => Err(Miss::Loading(
                (!problem.is_empty()).then(|| String::from_utf8_lossy(&problem).into_owned()),
            )),
            Some((StatusCode::CONFLICT, reason)) => {
                Err(Miss::Halted(String::from_utf8_lossy(&reason).into_owned()))
            }
            Some(_) => Err(Miss::Absent),
            None => {
                self.others.lock().entry(peer.id).and_modify(|peer| peer.status = None);
                Err(Miss::Absent)
            }
        }
    }
}
