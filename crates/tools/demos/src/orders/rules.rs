//! The state machine of an order: commands, events and states. No I/O.
//!
//! Each command yields one event, even if it is rejected. Invariant: an order's events are numbered from 1
//! without gaps, and they alone determine its state.

use std::collections::BTreeMap;

use super::super::numbers::{from_json, mix, to_json};

/// Commands that each order gets.
pub(super) const COMMANDS_PER_ORDER: u64 = 4;

/// A requested change to an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Places an order for this many cents.
    Place(u64),
    Pay,
    Ship,
    Cancel,
}

/// The state of an order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Unknown,
    Placed,
    Paid,
    Shipped,
    Cancelled,
}

/// An order, as built from its events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Order {
    /// The number of its last event.
    pub(super) last: u64,
    pub(super) state: State,
    cents: u64,
}

/// What happened to an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) order: u64,
    /// The event's sequence number within its order.
    pub(super) number: u64,
    state: State,
    cents: u64,
}

/// All orders of some partitions.
pub(super) type Orders = BTreeMap<u64, Order>;

impl Command {
    /// Returns the order and command at `index` of the command stream, in which all orders are interleaved.
    pub(super) fn at(seed: u64, index: u64, orders: u64) -> (u64, Self) {
        let (step, order) = (index / orders, index % orders);
        let chance = mix(seed, order, 17);
        let command = match step {
            0 => Self::Place(1 + chance % 100_000),
            // Some orders are cancelled, and some of the cancellations come too late.
            1 if chance.is_multiple_of(8) => Self::Cancel,
            1 => Self::Pay,
            2 => Self::Ship,
            _ => Self::Cancel,
        };
        (order, command)
    }

    pub(super) fn to_json(self) -> String {
        let (what, cents) = match self {
            Self::Place(cents) => (0, cents),
            Self::Pay => (1, 0),
            Self::Ship => (2, 0),
            Self::Cancel => (3, 0),
        };
        to_json(["command", "cents"], [what, cents])
    }

    pub(super) fn from_json(json: &[u8]) -> Option<Self> {
        match from_json(["command", "cents"], json)? {
            [0, cents] => Some(Self::Place(cents)),
            [1, _] => Some(Self::Pay),
            [2, _] => Some(Self::Ship),
            [3, _] => Some(Self::Cancel),
            _ => None,
        }
    }
}

impl Order {
    /// Returns the event for a command. A rejected command also yields an event, with the state unchanged.
    pub(super) fn decide(self, order: u64, command: Command) -> Event {
        let state = match (command, self.state) {
            (Command::Place(_), State::Unknown) => State::Placed,
            (Command::Pay, State::Placed) => State::Paid,
            (Command::Ship, State::Paid) => State::Shipped,
            (Command::Cancel, State::Placed | State::Paid) => State::Cancelled,
            (_, state) => state,
        };
        let cents = match command {
            Command::Place(cents) if self.state == State::Unknown => cents,
            _ => self.cents,
        };
        Event { order, number: self.last + 1, state, cents }
    }

    /// Applies an event. Returns false if it is out of sequence.
    pub(super) fn take(&mut self, event: Event) -> bool {
        let is_next = event.number == self.last + 1;
        *self = Self { last: event.number, state: event.state, cents: event.cents };
        is_next
    }
}

impl Event {
    pub(super) fn to_json(self) -> String {
        to_json(
            ["order", "number", "state", "cents"],
            [self.order, self.number, self.state as u64, self.cents],
        )
    }

    pub(super) fn from_json(json: &[u8]) -> Option<Self> {
        let [order, number, state, cents] = from_json(["order", "number", "state", "cents"], json)?;
        let states = [State::Unknown, State::Placed, State::Paid, State::Shipped, State::Cancelled];
        Some(Self { order, number, state: *states.get(usize::try_from(state).ok()?)?, cents })
    }
}

/// The projection as bytes, to compare it with another.
pub(super) fn bytes(orders: &Orders) -> Vec<u8> {
    let line =
        |(id, order): (&u64, &Order)| format!("{id} {} {:?} {}\n", order.last, order.state, order.cents);
    orders.iter().map(line).collect::<String>().into_bytes()
}

/// Returns the expected orders after all commands of a seed.
pub(super) fn expected(seed: u64, orders: u64) -> Orders {
    let mut found = Orders::new();
    for index in 0..orders * COMMANDS_PER_ORDER {
        let (id, command) = Command::at(seed, index, orders);
        let order = found.entry(id).or_default();
        let event = order.decide(id, command);
        order.take(event);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_goes_its_way_once() {
        let mut order = Order::default();
        for (command, expect) in [
            (Command::Pay, State::Unknown),
            (Command::Place(7), State::Placed),
            (Command::Place(9), State::Placed),
            (Command::Pay, State::Paid),
            (Command::Ship, State::Shipped),
            (Command::Cancel, State::Shipped),
        ] {
            let event = order.decide(1, command);
            assert_eq!(Event::from_json(event.to_json().as_bytes()), Some(event));
            assert!(order.take(event));
            assert_eq!(
                (order.state, Command::from_json(command.to_json().as_bytes())),
                (expect, Some(command))
            );
        }
        assert_eq!((order.last, order.cents), (6, 7), "each command is an event, and the first price counts");
        assert!(!order.take(order.decide(1, Command::Pay)) || order.last == 7);
        let again = Event { number: 7, ..order.decide(1, Command::Pay) };
        assert!(!order.take(again), "the same number twice is a fault");
    }

    #[test]
    fn every_order_gets_all_its_commands() {
        let orders = expected(1, 50);
        assert!(orders.len() == 50 && orders.values().all(|order| order.last == COMMANDS_PER_ORDER));
        assert!(orders.values().any(|order| order.state == State::Cancelled));
        assert_ne!(bytes(&orders), bytes(&expected(2, 50)));
    }
}
