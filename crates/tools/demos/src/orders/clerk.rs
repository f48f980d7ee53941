//! A clerk: a consume-transform-produce loop that turns commands into events, with one transaction per poll.
//!
//! ```text
//! partition assigned ─► wait for stable offsets ─► replay its events ─► current orders
//! poll ─► decide ─► events and offsets in one transaction ─► commit ─► update the orders
//! ```
//! Invariant: a clerk's state reflects committed events only.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::Offset;
use base::sync::Mutex;
use client::consumer::IsolationLevel;
use client::error::Result as ClientResult;
use client::{
    AutoOffsetReset, Consumer, ConsumerRecord, ListenerFuture, Producer, RebalanceListener, Record,
    TopicPartition, TransactionError, TransactionalProducer,
};
use terminal::failure::{Result, failed};
use terminal::runtime::block_on;

use super::rules::{Command, Event, Order, Orders};

/// The orders of each partition that the clerk owns.
type OrdersByPartition = Arc<Mutex<HashMap<i32, Orders>>>;

/// Runs `demo member orders SERVER COMMANDS EVENTS NAME` until it is killed or the driver exits.
pub(in super::super) fn run(arguments: &[String]) -> Result<()> {
    let [server, commands, events, name] = arguments else {
        return failed("clerks can be started only by their demo");
    };
    std::thread::spawn(|| {
        // The driver writes nothing; EOF means that it has exited.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        std::process::exit(0);
    });
    block_on(async {
        match work(server, commands, events, name).await {
            Ok(()) => Ok(()),
            Err(error) => failed(error.to_string()),
        }
    })
}

/// Turns the commands of one topic into the events of another, until an error ends it. `name` makes the clerk's
/// transactional id unique.
async fn work(
    server: &str,
    commands: &str,
    events: &str,
    name: &str,
) -> std::result::Result<(), TransactionError> {
    let mut producer = Producer::builder(server);
    producer.transaction_timeout = Duration::from_secs(10);
    let mut producer = producer.transactional(format!("{commands}-{name}")).await?;

    let known = OrdersByPartition::default();
    let mut options = Consumer::builder(server)
        .group_id(commands)
        .auto_commit(false)
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .max_poll_records(200);
    options.group.session_timeout = Some(Duration::from_secs(6));
    options.group.heartbeat_interval = Some(Duration::from_millis(500));
    let mut consumer = options.build().await?;
    consumer.on_rebalance(OrdersLoader {
        known: known.clone(),
        server: server.to_owned(),
        events: events.to_owned(),
    })?;
    consumer.subscribe([commands])?;

    loop {
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            continue;
        }
        match decide(&mut producer, &consumer, &known, events, &records).await {
            Ok(decided) => {
                let mut known = known.lock();
                for (partition, event) in decided {
                    if let Some(orders) = known.get_mut(&partition) {
                        orders.entry(event.order).or_default().take(event);
                    }
                }
            }
            Err(TransactionError::Fatal(error)) => return Err(TransactionError::Fatal(error)),
            Err(_) => {
                // Beginning a transaction first ends the one that is still open. The consumer then goes back to the
                // committed offsets, so that the commands of an aborted transaction are decided again.
                let _ = producer.begin().await?;
                seek_to_committed(&mut consumer).await?;
            }
        }
    }
}

/// Produces the events for a batch of commands, and returns the result once the transaction has committed.
async fn decide(
    producer: &mut TransactionalProducer,
    consumer: &Consumer,
    known: &OrdersByPartition,
    topic: &str,
    records: &[ConsumerRecord],
) -> std::result::Result<Vec<(i32, Event)>, TransactionError> {
    let mut transaction = producer.begin().await?;

    // Commands change copies of the orders, because the clerk's state must reflect only committed events.
    let (mut draft, mut decided) = (HashMap::<(i32, u64), Order>::new(), Vec::new());
    for record in records {
        let partition = record.partition.0;
        let id = record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
        let command = record.value.as_deref().and_then(Command::from_json);

        // A record that is no command is skipped, and its offset is committed with the others.
        let (Some(id), Some(command)) = (id, command) else { continue };
        let order = draft.entry((partition, id)).or_insert_with(|| {
            known.lock().get(&partition).and_then(|orders| orders.get(&id).copied()).unwrap_or_default()
        });
        let event = order.decide(id, command);
        order.take(event);
        decided.push((partition, event));
        transaction
            .send(Record::new(topic).partition(partition).key(id.to_string()).value(event.to_json()))
            .await?;
    }

    if let Some(group) = consumer.group_metadata() {
        transaction.send_offsets(consumer.consumed(), &group).await?;
    }
    loop {
        match transaction.commit().await {
            Err(TransactionError::Retriable(_)) => {}
            ended => return ended.map(|()| decided),
        }
    }
}

/// Seeks back to the group's committed offsets.
async fn seek_to_committed(consumer: &mut Consumer) -> ClientResult<()> {
    let partitions = consumer.assignment();
    for (partition, committed) in consumer.committed(&partitions).await? {
        let next = committed.map_or(Offset(0), |committed| committed.offset);
        // The seek fails only for a partition that has been revoked meanwhile.
        let _ = consumer.seek(&partition, next);
    }
    Ok(())
}

/// Loads the orders of a partition when it is assigned, and forgets them when it is revoked.
struct OrdersLoader {
    known: OrdersByPartition,
    server: String,
    events: String,
}

impl RebalanceListener for OrdersLoader {
    fn assigned<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            // OffsetFetch returns only when these partitions have no pending transactional offset commits.
            consumer.committed(partitions).await?;
            for partition in partitions {
                let orders = read(&self.server, &self.events, partition.partition.0).await?;
                self.known.lock().insert(partition.partition.0, orders.0);
            }
            Ok(())
        })
    }

    fn revoked<'a>(
        &'a mut self,
        _consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            partitions.iter().for_each(|partition| _ = self.known.lock().remove(&partition.partition.0));
            Ok(())
        })
    }
}

/// Rebuilds a partition's orders from its committed events. Also returns the number of out-of-sequence
/// events.
pub(super) async fn read(server: &str, events: &str, partition: i32) -> ClientResult<(Orders, u64)> {
    let place = [TopicPartition::new(events, partition)];
    // Read up to the current high watermark, which waits for every open transaction below it.
    let end = Consumer::builder(server).build().await?.end_offsets(&place).await?[&place[0]];
    let options = Consumer::builder(server).isolation_level(IsolationLevel::ReadCommitted);
    let mut consumer = options.max_poll_records(5000).build().await?;
    consumer.assign(place.clone())?;
    consumer.seek(&place[0], Offset(0))?;

    let (mut orders, mut faults) = (Orders::new(), 0);
    while consumer.position(&place[0]).await? < end {
        for record in consumer.poll(Duration::from_millis(100)).await? {
            let event = record.value.as_deref().and_then(Event::from_json);
            let is_next = event.is_some_and(|event| orders.entry(event.order).or_default().take(event));
            faults += u64::from(!is_next);
        }
    }
    Ok((orders, faults))
}
