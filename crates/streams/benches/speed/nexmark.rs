//! Four queries of the Nexmark auction benchmark, over persons, auctions and bids.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::Record;
use serde::{Deserialize, Serialize};
use streams::{JoinWindows, StreamsBuilder, TimeWindows, json_serde};

use crate::mix;

#[derive(Clone, Serialize, Deserialize)]
struct Person {
    id: u64,
    name: String,
    city: String,
    state: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Auction {
    id: u64,
    seller: u64,
    category: u64,
    opens: i64,
    expires: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Bid {
    auction: u64,
    bidder: u64,
    price: i64,
    time: i64,
}

/// A valid bid, with the category of its auction.
#[derive(Clone, Serialize, Deserialize)]
struct Price {
    category: u64,
    price: i64,
    counts: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Sum {
    sum: i64,
    count: u64,
}

/// An auction with its bids in a window.
#[derive(Clone, Serialize, Deserialize)]
struct Hot {
    auction: String,
    bids: i64,
}

json_serde!(Person, Auction, Bid, Price, Sum, Hot);

pub(crate) const TOPICS: [&str; 7] = ["persons", "auctions", "bids", "q3", "q4", "q5", "q8"];

/// Of 50 events one is a person, three are auctions, the others bids.
const EVENTS: u64 = 5_000_000;
const GROUP: u64 = 50;
const PERSONS: u64 = EVENTS / GROUP;
const AUCTIONS: u64 = 3 * PERSONS;
/// Only the first events include bids, which would otherwise dominate the measurement.
const WITH_BIDS: u64 = 500_000;
const BIDS: u64 = WITH_BIDS / GROUP * (GROUP - 4);
const EVENTS_IN_MS: u64 = 10;

/// Adds a query and returns its number of input records.
pub(crate) fn query(builder: &StreamsBuilder, name: &str) -> Option<u64> {
    let seconds = Duration::from_secs;
    Some(match name {
        // Sellers in one category and three states.
        "q3" => {
            let auctions =
                builder.table::<String, Auction>("auctions").filter(|_, auction| auction.category == 10);
            let persons = builder
                .table::<String, Person>("persons")
                .filter(|_, person| ["OR", "ID", "CA"].contains(&person.state.as_str()));
            auctions
                .join_on(
                    &persons,
                    |_, auction| Some(auction.seller.to_string()),
                    |auction, person| {
                        format!("{} {} {} {}", person.name, person.city, person.state, auction.id)
                    },
                )
                .to_stream()
                .to("q3");
            PERSONS + AUCTIONS
        }
        // The average of the highest bids by category.
        "q4" => {
            let auctions = builder.table::<String, Auction>("auctions");
            let bids = builder.stream::<String, Bid>("bids");
            let highest = bids
                .join_table(&auctions, |bid, auction| Price {
                    category: auction.category,
                    price: bid.price,
                    counts: (auction.opens..=auction.expires).contains(&bid.time),
                })
                .filter(|_, price| price.counts)
                .group_by_key()
                .reduce(|highest, price| if price.price > highest.price { price.clone() } else { highest });
            highest
                .group_by(|_, price| (price.category.to_string(), price.price))
                .aggregate(
                    || Sum { sum: 0, count: 0 },
                    |_, price, all| Sum { sum: all.sum + price, count: all.count + 1 },
                    |_, price, all| Sum { sum: all.sum - price, count: all.count - 1 },
                )
                .to_stream()
                .map_values(|all| if all.count == 0 { 0.0 } else { all.sum as f64 / all.count as f64 })
                .to("q4");
            AUCTIONS + BIDS
        }
        // The auction with the most bids of the last ten seconds, every two seconds.
        "q5" => {
            let bids = builder.stream::<String, Bid>("bids").group_by_key();
            bids.windowed_by(TimeWindows::of_size(seconds(10)).advance_by(seconds(2)).grace(seconds(60)))
                .count()
                .to_stream()
                .map(|key, bids| {
                    let key = key.expect("a window has a key");
                    (key.window.start.to_string(), Hot { auction: key.key.clone(), bids: *bids })
                })
                .group_by_key()
                .reduce(
                    |hottest, auction| if auction.bids > hottest.bids { auction.clone() } else { hottest },
                )
                .to_stream()
                .to("q5");
            BIDS
        }
        // Persons that open an auction within ten seconds of registering.
        "q8" => {
            let persons = builder.stream::<String, Person>("persons");
            let auctions = builder.stream::<String, Auction>("auctions");
            let sellers = auctions.select_key(|_, auction| auction.seller.to_string());
            persons
                .join(
                    &sellers,
                    JoinWindows::of_time_difference(seconds(10)).grace(seconds(60)),
                    |person, auction| format!("{} {} {}", person.id, person.name, auction.opens),
                )
                .to("q8");
            PERSONS + AUCTIONS
        }
        _ => return None,
    })
}

/// Returns all events in order; the last one has the current time.
pub(crate) fn events() -> impl Iterator<Item = Record> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let begin = now - EVENTS / EVENTS_IN_MS;
    let is_written = |event: &u64| *event < WITH_BIDS || event % GROUP < 4;
    (0..EVENTS).filter(is_written).map(move |event| {
        let time = (begin + event / EVENTS_IN_MS) as i64;
        let (group, place, chance) = (event / GROUP, event % GROUP, mix(event));
        let json = |topic: &'static str, key: u64, value: serde_json::Result<Vec<u8>>| {
            let value = value.expect("it is plain data");
            Record::new(topic).key(key.to_string()).value(value).timestamp(time)
        };
        // One of the last hundred.
        let recent = |last: u64| last.saturating_sub(chance % 100);
        match place {
            0 => {
                let [state, city] =
                    [["OR", "Portland"], ["ID", "Boise"], ["CA", "Bend"], ["WA", "Kent"], ["AZ", "Phoenix"]]
                        [chance as usize % 5];
                let person = Person {
                    id: group,
                    name: format!("person {group}"),
                    city: city.to_owned(),
                    state: state.to_owned(),
                };
                json("persons", group, serde_json::to_vec(&person))
            }
            1..=3 => {
                let id = group * 3 + place - 1;
                let auction = Auction {
                    id,
                    seller: recent(group),
                    category: 10 + chance / 100 % 5,
                    opens: time,
                    expires: time + 2_000,
                };
                json("auctions", id, serde_json::to_vec(&auction))
            }
            _ => {
                let auction = recent(group * 3 + 2);
                let price = (chance / 100 % 10_000 + 1).cast_signed();
                let bid = Bid { auction, bidder: chance % (group + 1), price, time };
                json("bids", auction, serde_json::to_vec(&bid))
            }
        }
    })
}
