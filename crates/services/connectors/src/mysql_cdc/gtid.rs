//! Global transaction ids, which are the same on a primary and its replicas.

use std::collections::BTreeMap;
use std::fmt;

use uuid::Uuid;

use super::binlog::{Event, event};
use super::cursor::Cursor;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Gtid {
    /// `source` is a server's UUID, followed by `:TAG` if the transaction has one.
    MySql {
        source: String,
        number: u64,
    },
    MariaDb {
        domain: u64,
        server: u64,
        sequence: u64,
    },
}

impl Gtid {
    /// Returns the id that an event assigns to the next transaction.
    pub(super) fn of(event: &Event) -> Option<Self> {
        let mut body = event.body();
        match event.kind {
            event::GTID => {
                let source = Uuid::from_slice(&body.take(17)?[1..]).ok()?;
                Some(Self::MySql { source: source.to_string(), number: body.little(8)? })
            }
            event::TAGGED_GTID => tagged(body),
            event::MARIADB_GTID => Some(Self::MariaDb {
                sequence: body.little(8)?,
                domain: body.little(4)?,
                server: event.server_id.into(),
            }),
            _ => None,
        }
    }
}

/// Reads MySQL's tagged GTID. The event is a message with a header of three integers, and then fields that each follow
/// their field number.
fn tagged(mut body: Cursor<'_>) -> Option<Gtid> {
    let mut integer = || match body.0.first()?.trailing_ones() as usize {
        8 => body.byte().and(body.little(8)),
        ones => Some(body.little(ones + 1)? >> (ones + 1)),
    };
    let fields: Vec<u64> = (0..26).map(|_| integer()).collect::<Option<_>>()?;
    let [_, _, _, 0, _flags, 1, ref id @ .., 2, zigzag, 3, tag_length] = fields[..] else { return None };
    let id: Vec<u8> = id.iter().map(|byte| *byte as u8).collect();
    let tag = std::str::from_utf8(body.take(tag_length.try_into().ok()?)?).ok()?;
    Some(Gtid::MySql { source: format!("{}:{tag}", Uuid::from_slice(&id).ok()?), number: zigzag >> 1 })
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MySql { source, number } => write!(f, "{source}:{number}"),
            Self::MariaDb { domain, server, sequence } => write!(f, "{domain}-{server}-{sequence}"),
        }
    }
}

/// The transactions up to a position. A server uses one of the two maps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GtidSet {
    /// MySQL: the first and last numbers of sorted intervals that do not touch, by source.
    intervals: BTreeMap<String, Vec<(u64, u64)>>,
    /// MariaDB: the server id and sequence number of the last transaction, by domain.
    domains: BTreeMap<u64, (u64, u64)>,
}

impl GtidSet {
    /// Parses either server's notation.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut set = Self::default();
        let numbers =
            |text: &str| text.split('-').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let Some((id, parts)) = item.split_once(':') else {
                let [domain, server, sequence] = numbers(item)?[..] else { return None };
                set.domains.insert(domain, (server, sequence));
                continue;
            };
            let mut source = id.to_lowercase();
            for part in parts.split(':') {
                match numbers(part).as_deref() {
                    Some(&[only]) => set.add(&source, only, only),
                    Some(&[first, last]) if first <= last => set.add(&source, first, last),
                    Some(_) => return None,
                    None => source = format!("{id}:{part}").to_lowercase(),
                }
            }
        }
        Some(set)
    }

    fn add(&mut self, source: &str, first: u64, last: u64) {
        let intervals = self.intervals.entry(source.to_owned()).or_default();
        let from = intervals.partition_point(|(_, end)| end.saturating_add(1) < first);
        let to = intervals.partition_point(|(start, _)| *start <= last.saturating_add(1));
        let merged = intervals
            .drain(from..to)
            .fold((first, last), |union, interval| (union.0.min(interval.0), union.1.max(interval.1)));
        intervals.insert(from, merged);
    }

    fn has(&self, source: &str, first: u64, last: u64) -> bool {
        self.intervals.get(source).into_iter().flatten().any(|(start, end)| *start <= first && last <= *end)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn insert(&mut self, gtid: &Gtid) {
        match gtid {
            Gtid::MySql { source, number } => self.add(source, *number, *number),
            Gtid::MariaDb { domain, server, sequence } => {
                self.domains.insert(*domain, (*server, *sequence));
            }
        }
    }

    /// Whether a MariaDB server wrote the last transaction of a domain itself, unknown to the server that wrote `next`.
    pub(super) fn has_forked_on(&self, own_id: u64, next: &Gtid) -> bool {
        let Gtid::MariaDb { domain, server, sequence } = next else { return false };
        *server != own_id
            && self.domains.get(domain).is_some_and(|last| last.0 == own_id && last.1 >= *sequence)
    }

    /// Whether this set has every transaction of `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        other
            .intervals
            .iter()
            .all(|(source, all)| all.iter().all(|(first, last)| self.has(source, *first, *last)))
            && other.domains.iter().all(|(domain, last)| {
                self.domains.get(domain).is_some_and(|ours| ours == last || ours.1 > last.1)
            })
    }

    /// Whether this set ends with the same transaction as `other`, for each source that `other` has.
    pub(super) fn ends_like(&self, other: &Self) -> bool {
        let end = |set: &Self, source: &str| Some(set.intervals.get(source)?.last()?.1);
        other.intervals.keys().all(|source| end(self, source) == end(other, source))
            && other.domains.iter().all(|(domain, last)| self.domains.get(domain) == Some(last))
    }

    /// Whether this set has `gtid`, which a binlog lists after the transactions of `earlier`. MariaDB's sequence
    /// numbers need not increase, so there the order in the binlog decides.
    pub(super) fn contains(&self, gtid: &Gtid, earlier: &Self) -> bool {
        match gtid {
            Gtid::MySql { source, number } => self.has(source, *number, *number),
            Gtid::MariaDb { domain, .. } => {
                self.domains.get(domain).is_some_and(|last| earlier.domains.get(domain) != Some(last))
            }
        }
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mysql = self.intervals.iter().map(|(source, all)| {
            all.iter().fold(source.clone(), |text, (first, last)| format!("{text}:{first}-{last}"))
        });
        let mariadb =
            self.domains.iter().map(|(domain, (server, sequence))| format!("{domain}-{server}-{sequence}"));
        f.write_str(&mysql.chain(mariadb).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_merge_and_tags_are_sources_of_their_own() {
        let mut set = GtidSet::parse("A:1-3:5:9:t:1-2,\nb:7").unwrap();
        assert!(!set.covers(&GtidSet::parse("a:1-5").unwrap()));
        set.insert(&Gtid::MySql { source: "a".to_owned(), number: 4 });
        assert_eq!(set.to_string(), "a:1-5:9-9,a:t:1-2,b:7-7");
        assert_eq!(GtidSet::parse(&set.to_string()), Some(set));
    }
}
