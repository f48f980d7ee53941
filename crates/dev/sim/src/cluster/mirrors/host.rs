//! The mirrors' clock and connections. Requests are delayed and lost, and may arrive after their sender has given up.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use base::config::Properties;
use base::sync::Mutex;
use base::time::Now;
use broker::broker::Broker;
use broker::log_dirs::LogDirs;
use futures_channel::oneshot;
use futures_util::future::{Either, FutureExt, LocalBoxFuture, select};
use net::peer::PeerError;
use protocol::api::ApiKey;
use protocol::request::{Request, Response, decode_response_header};
use wire::reader::Reader;

use crate::cluster::client::frame_from;
use crate::cluster::plan::place;
use crate::cluster::recovery::scheduler::{Call, Mailbox};
use crate::random::Random;

/// The network of the mirrors and clients.
pub(super) struct Link {
    mailbox: Arc<Mutex<Mailbox>>,
    random: RefCell<Random>,
    /// The clusters cannot reach each other.
    pub(super) is_cut: Cell<bool>,
    /// The mirrors' offset commits, to be delivered again.
    pub(super) commits: RefCell<Vec<Request>>,
    /// The source's highest version of Fetch: 12 names its topics.
    fetch_version: i16,
}

impl Link {
    pub(super) fn new(mailbox: Arc<Mutex<Mailbox>>, mut random: Random) -> Self {
        let fetch_version = *random.pick(&[12, i16::MAX]);
        Self {
            mailbox,
            random: random.into(),
            is_cut: false.into(),
            commits: RefCell::default(),
            fetch_version,
        }
    }

    pub(super) fn sleep(&self, ms: i64) -> LocalBoxFuture<'static, ()> {
        let ((sender, receiver), mut mailbox) = (oneshot::channel(), self.mailbox.lock());
        let at = mailbox.now.mono.plus_ms(ms);
        mailbox.timers.retain(|(_, timer)| !timer.is_canceled());
        mailbox.timers.push((at, sender));
        receiver.map(drop).boxed_local()
    }

    /// Returns `None` after a timeout or a disconnect.
    pub(super) async fn call(
        &self,
        client: &str,
        (cluster, place): (usize, usize),
        request: &Request,
        version_max: i16,
        timeout_ms: i64,
    ) -> Option<Response> {
        let ((responder, response), key) = (oneshot::channel(), request.api_key());
        let version = key.api()?.max.min(version_max).min(if key == ApiKey::FETCH {
            self.fetch_version
        } else {
            i16::MAX
        });
        self.mailbox.lock().calls.push(Call {
            cluster,
            place,
            frame: frame_from(client, version, request),
            responder,
        });
        let Either::Left((frame, _)) = select(pin!(response), self.sleep(timeout_ms)).await else {
            return None;
        };
        let mut body = Reader::new(frame.ok()?);
        decode_response_header(key, version, &mut body).expect("a response has a header");
        let mut response = Response::decode(key, version, &mut body).expect("a response can be decoded");
        if let Response::Metadata(metadata) = &mut response {
            // A broker advertises the port that was dialled, which is the same on all simulated connections.
            metadata
                .brokers
                .iter_mut()
                .for_each(|one| one.port = crate::cluster::plan::port(one.node_id as usize) as i32);
        }
        Some(response)
    }

    /// Carries a message one way. Returns `None` if it is lost.
    async fn travel(&self, is_remote: bool) -> Option<()> {
        let fate = self.random.borrow_mut().below(300);
        if let Some(ms) = [5, 5, 40, 40, 700].get(fate as usize) {
            self.sleep(*ms).await;
        }
        (fate > 0 && !(is_remote && self.is_cut.get())).then_some(())
    }
}

pub(super) struct SimulatedHost {
    pub(super) link: Rc<Link>,
    pub(super) cluster: usize,
    pub(super) broker: Arc<Broker>,
    pub(super) dirs: Arc<LogDirs>,
}

#[derive(Clone)]
struct Connection {
    link: Rc<Link>,
    to: (usize, usize),
    is_remote: bool,
}

impl mirror::Host for SimulatedHost {
    fn now(&self) -> Now {
        self.link.mailbox.lock().now
    }

    fn sleep(&self, ms: i64) -> LocalBoxFuture<'static, ()> {
        self.link.sleep(ms)
    }

    fn connect(&self, address: &str, login: Option<&Properties>) -> Rc<dyn mirror::Connection> {
        let to =
            (self.cluster ^ usize::from(login.is_some()), place(address).expect("it is a broker's address"));
        Rc::new(Connection { link: self.link.clone(), to, is_remote: login.is_some() })
    }

    fn write_checkpoints(&self) {
        self.dirs.write_checkpoints(&self.broker);
    }
}

impl mirror::Connection for Connection {
    fn call(
        &self,
        request: Request,
        version_max: i16,
        timeout_ms: i64,
    ) -> LocalBoxFuture<'static, Result<Response, PeerError>> {
        let Self { link, to, is_remote } = self.clone();
        if matches!(request, Request::OffsetCommit(_)) {
            link.commits.borrow_mut().push(request.clone());
        }
        let exchange = async move {
            link.travel(is_remote).await?;
            let response =
                link.call(reports::mirrors::CLIENT_ID, to, &request, version_max, timeout_ms).await;
            link.travel(is_remote).await.and(response)
        };
        exchange
            .map(|response| response.ok_or_else(|| PeerError::Lost("no response".to_owned())))
            .boxed_local()
    }
}
