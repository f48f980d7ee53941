//! A client's one request in flight.

use base::time::{MonoTime, Now};
use protocol::api::ApiKey;
use protocol::request::{Request, Response, decode_response_header};
use wire::reader::Reader;

use crate::cluster::client::frame_from;
use crate::cluster::machine::Machine;
use crate::network::ConnectionId;
use crate::random::Random;
use crate::transcript::Transcript;

const REQUEST_TIMEOUT_MS: i64 = 20_000;

/// A machine, and a connection to it.
pub(super) type Connection = (usize, ConnectionId);

/// The environment of a client's step.
pub(super) struct Stage<'a> {
    pub(super) machines: &'a mut [Machine],
    pub(super) random: &'a mut Random,
    pub(super) transcript: &'a mut Transcript,
    pub(super) now: Now,
}

/// A stage, or something that contains one.
pub(super) trait OnStage {
    fn stage(&mut self) -> Stage<'_>;
}

impl OnStage for Stage<'_> {
    fn stage(&mut self) -> Stage<'_> {
        Stage { machines: self.machines, random: self.random, transcript: self.transcript, now: self.now }
    }
}

#[derive(Default)]
pub(super) struct Link {
    in_flight: Option<(Connection, ApiKey, i16)>,
    /// The timeout of the request in flight, or the end of a pause.
    due: MonoTime,
}

impl Link {
    pub(super) fn due(&self) -> MonoTime {
        self.due
    }

    pub(super) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        self.due <= now.mono || self.in_flight.is_some_and(|((to, id), ..)| machines[to].network.readable(id))
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn pause(&mut self, scene: &mut impl OnStage, max_ms: i64) {
        let scene = &mut scene.stage();
        self.due = scene.now.mono.plus_ms(scene.random.range(0, max_ms));
    }

    pub(super) fn stop(&mut self) {
        self.due = MonoTime(u64::MAX);
    }

    /// Connects, or pauses if that fails.
    pub(super) fn connect(&mut self, scene: &mut impl OnStage, to: Option<usize>) -> Option<Connection> {
        let scene = &mut scene.stage();
        let connection = to.and_then(|to| Some((to, scene.machines[to].network.connect()?)));
        self.pause(scene, 300);
        connection
    }

    pub(super) fn send(
        &mut self,
        scene: &mut impl OnStage,
        (to, id): Connection,
        version: i16,
        request: &Request,
    ) {
        let scene = &mut scene.stage();
        scene.transcript.line(format_args!("to m{to}: {request:?}"));
        scene.machines[to].network.send(id, frame_from("queue", version, request));
        (self.in_flight, self.due) =
            (Some(((to, id), request.api_key(), version)), scene.now.mono.plus_ms(REQUEST_TIMEOUT_MS));
    }

    /// Takes the response; `None` after a timeout or a disconnect. Closes the connection unless it is to be
    /// kept.
    pub(super) fn receive(&mut self, scene: &mut impl OnStage, keeps_connection: bool) -> Option<Response> {
        let scene = &mut scene.stage();
        let ((to, id), api, version) = self.in_flight.take()?;
        let network = &mut scene.machines[to].network;
        let response = network.receive(id).map(Reader::new).map(|mut body| {
            decode_response_header(api, version, &mut body).expect("a response has a header");
            Response::decode(api, version, &mut body).expect("a response can be decoded")
        });
        if !keeps_connection {
            network.close_by_client(id);
        }
        scene.transcript.line(format_args!("from m{to}: {response:?}"));
        self.pause(scene, 10);
        response
    }
}

/// The leader of a partition, by the metadata of any broker.
pub(super) fn leader(
    scene: &mut impl OnStage,
    topic: &str,
    partition: i32,
) -> Option<(base::uuid::Uuid, usize)> {
    let scene = &mut scene.stage();
    let image = scene.machines[Machine::any_broker(scene.machines, scene.random)].image()?;
    let topic = image.topic_by_name(topic)?;
    Some((topic.id.0, usize::try_from(topic.partition(base::ids::PartitionIndex(partition))?.leader.0).ok()?))
}
