//! Delivers the clients' requests to brokers, collects the responses, and passes both to the checks.
//!
//! Invariant: a broker reads a request as soon as it arrives, and a response is collected as soon as the
//! coordinator produces it, so the checks see the true order of both.

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use groups::{GroupRequest, OFFSETS_TOPIC};
use metadata::image::Image;

use super::{Clients, Cluster};
use crate::check::Violation;
use crate::cluster::client::frame_from;
use crate::cluster::groups::call::{Answer, Call, CallId, Incarnation, Life, Question};
use crate::cluster::groups::wire;
use crate::cluster::machine::{Machine, Turn};

/// The only partition of the offsets topic.
const PARTITION: PartitionIndex = PartitionIndex(0);

/// Returns the machine that is the group coordinator according to this image.
pub(super) fn coordinator(image: &Image) -> Option<usize> {
    usize::try_from(image.topic_by_name(OFFSETS_TOPIC)?.partition(PARTITION)?.leader.0).ok()
}

fn epoch(image: &Image) -> i32 {
    let partition = image.topic_by_name(OFFSETS_TOPIC).and_then(|topic| topic.partition(PARTITION));
    partition.map_or(0, |partition| partition.leader_epoch.0)
}

fn life(machines: &[Machine], place: usize) -> Life {
    (place, machines[place].network.life, machines[place].node().map_or(0, |node| node.group_loads()))
}

impl Clients {
    /// Updates the checks after a machine's turn.
    pub(in crate::cluster) fn after(
        &mut self,
        place: usize,
        turn: Turn,
        cluster: &mut Cluster<'_>,
    ) -> Result<(), Violation> {
        let Some(node) = cluster.machines[place].node() else { return Ok(()) };
        let image = node.image();
        if image.offset() > self.image.offset() {
            let gone = self.image.topics().filter(|topic| image.topic_by_id(topic.id).is_none());
            gone.for_each(|topic| self.checks.topic_gone(topic.id));
            self.image = image;
        }
        if let Some(replica) = node.hosted(OFFSETS_TOPIC, PARTITION) {
            self.log.follow(replica.shared.reader()).iter().for_each(|group| self.checks.group_gone(group));
        }
        self.log.is_compacted |= node.has_cleaned();
        if turn != Turn::Groups {
            return Ok(());
        }
        if let Some((end, known)) = node.committed_groups() {
            self.log.check_known(*end, known, &self.plan.group_names())?;
        }
        let life @ (_, _, loads) = life(cluster.machines, place);
        if loads > 0 && self.lives.insert(place, life) != Some(life) {
            self.counts.lives += 1;
        }
        for (_, _, connection) in self.open.iter().filter(|(_, to, _)| *to == place) {
            cluster.machines[place].serve(*connection, &mut self.random, cluster.now);
        }
        self.take_answers(cluster)
    }

    /// Delivers a request to the client's cached coordinator, or to the one that a random broker's metadata
    /// names.
    pub(super) fn ask(
        &mut self,
        client: usize,
        id: CallId,
        (api_version, question): (i16, Question),
        cluster: &mut Cluster<'_>,
    ) -> Result<(), Violation> {
        let (seat, machines, now) = (&mut self.clients[client], &mut *cluster.machines, cluster.now);
        let any = Machine::any_broker(machines, &mut self.random);
        seat.coordinator = seat.coordinator.or_else(|| coordinator(&*machines[any].image()?));
        // A broker accepts clients only once it is registered and unfenced.
        let serving = seat.coordinator.filter(|to| machines[*to].is_serving());
        let reached =
            serving.and_then(|to| Some((to, machines[to].image()?, machines[to].network.connect()?)));
        let Some((to, image, connection)) = reached else {
            self.tell(client, id, None, now);
            return Ok(());
        };
        let name = seat.client.name();
        cluster.transcript.line(format_args!("{name} asks m{to} {id}: {question}"));
        machines[to].network.send(connection, frame_from(name, api_version, &wire::request(&question)));
        machines[to].serve(connection, &mut self.random, now);
        self.counts.asked += 1;
        let (order, life) = ((epoch(&image), self.counts.asked), life(machines, to));
        let incarnation = Incarnation::After(self.log.gone(question.group()));
        let call =
            Call { id, client, api_version, question, image, order, life, incarnation, asked_at: now.mono };
        self.checks.asked(&call);
        self.open.push((call, to, connection));
        self.take_answers(cluster)
    }

    /// Collects the responses and disconnects of all connections.
    pub(super) fn take_answers(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Violation> {
        let done = self
            .open
            .extract_if(.., |(_, to, connection)| cluster.machines[*to].network.readable(*connection));
        for (mut call, to, connection) in done.collect::<Vec<_>>() {
            let network = &mut cluster.machines[to].network;
            let answer = network.receive(connection).map(|frame| wire::answer(&call, frame));
            network.close_by_client(connection);
            cluster.transcript.line(format_args!("  {}: {answer:?}", call.id));
            let answer = answer.filter(|_| self.is_binding(&call));
            match &answer {
                Some(answer) => self.answered(&mut call, answer)?,
                None => self.checks.unanswered(&call),
            }
            self.tell(call.client, call.id, answer, cluster.now);
        }
        Ok(())
    }

    /// Whether a response is checked. As in Kafka, a deposed coordinator keeps answering requests that need
    /// no write. Those responses carry no guarantee and are dropped; an offset commit that it acknowledges
    /// still counts.
    fn is_binding(&self, call: &Call) -> bool {
        epoch(&call.image) == epoch(&self.image)
            || matches!(call.question, Question::Decide(GroupRequest::OffsetCommit(_)))
    }

    fn answered(&mut self, call: &mut Call, answer: &Answer) -> Result<(), Violation> {
        if call.incarnation != Incarnation::After(self.log.gone(call.question.group())) {
            call.incarnation = Incarnation::Unknown(call.id);
        }
        self.counts.failed += u64::from(*answer == Err(ErrorCode::UNKNOWN_SERVER_ERROR));
        self.phase.answered(answer);
        self.checks.answered(call, answer)
    }
}
