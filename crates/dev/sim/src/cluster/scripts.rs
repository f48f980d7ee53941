//! Scripted tests, on an otherwise healthy cluster, of interleavings that random seeds rarely reach.

use base::ids::PartitionIndex;
use protocol::request::Request;

use super::client::produce;
use super::operator::{Order, TIMEOUT_MS};
use super::{Options, Plan, Random, World};
use crate::builders;
use crate::record::RecordId;

const TOPIC: &str = "scripted";

impl World {
    /// Starts three brokers, and creates a topic with one partition on `broker_ids`.
    fn calm(broker_ids: Vec<i32>) -> Self {
        let mut random = Random::new(0);
        let plan = Plan { brokers: 3, writers: 0, weak: None, session_ms: 9000, ..Plan::draw(&mut random) };
        let mut world = Self::of(plan, random, &Options { seed: 0, mode: None, steps: 0, trace: false });
        world.start_all().unwrap();
        world.bring_to_end().unwrap();
        let request = builders::create_topics(TIMEOUT_MS, [builders::topic_on(TOPIC, broker_ids)]);
        world.order(Order::new(&Request::CreateTopics(request), 7, String::new()));
        world
    }

    /// Sends a request to broker 1 and runs for 100 ms, which is less than a replica fetch waits.
    fn order(&mut self, order: Order) {
        self.operator.send(order, 1, &mut self.machines).unwrap();
        let until = self.clock.now().mono.plus_ms(100);
        // A dummy stall, whose end makes the clock stop at that time.
        self.ways.stalled.push((0, 0, until));
        while self.clock.now().mono < until {
            self.step().unwrap();
        }
    }

    fn write(&mut self, record: u64) {
        let topic = self.machines[1].image().unwrap().topic_by_name(TOPIC).unwrap().id;
        let request = produce(topic, 0, RecordId(record), 1, self.clock.now());
        self.order(Order::new(&Request::Produce(request), 13, String::new()));
    }

    /// Returns the records of a broker's replica, if it has one.
    fn records(&self, place: usize) -> Option<Vec<u64>> {
        let topic = self.machines[place].image()?.topic_by_name(TOPIC)?.id;
        let log = self.machines[place].log(topic, PartitionIndex(0))?;
        Some(log.records.unwrap().iter().map(|seen| seen.record.0).collect())
    }
}

#[test]
fn a_late_answer_does_not_go_into_the_new_log_of_a_replica_that_was_away() {
    let mut world = World::calm(vec![1, 2]);
    world.write(1);
    // Broker 2 has a fetch in flight, and the stall delays its response.
    world.ways.stalled.push((1, 2, world.clock.now().mono.plus_ms(20_000)));
    world.write(2);
    assert_eq!(world.records(2), Some(vec![1]));
    world.order(Order::reassign(TOPIC, 0, Some(vec![1])));
    assert_eq!(world.records(2), None);
    world.order(Order::reassign(TOPIC, 0, Some(vec![1, 2])));
    assert_eq!(world.records(2), Some(Vec::new()));
    world.bring_to_end().unwrap();
    assert_eq!(world.records(2), Some(vec![1, 2]));
}
