//! The application: three rules over the same activities.
//!
//! ```text
//! activities ─┬─ posts by user, one-minute windows ───► users with more than 20 posts
//!             ├─ posts by text, five-minute windows ──► texts that five users posted
//!             └─ logins, self-joined ─────────────────► users in two countries within two minutes
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use streams::{JoinWindows, StreamsBuilder, TimeWindows, Topology};

use super::crowd::{
    Activity, COPY, COPY_USERS, COPY_WINDOW, FLOOD, FLOOD_POSTS, FLOOD_WINDOW, JOURNEY, JOURNEY_WINDOW, Kind,
};

/// A long grace period: partitions progress at different speeds, and after a kill one lags far behind.
const GRACE: Duration = Duration::from_secs(3600);

/// The distinct ids seen, up to one more than the limit, and when the last of them was sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Seen {
    numbers: BTreeSet<u64>,
    sent_us: u64,
}

/// A login's country and time.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Login {
    country: u64,
    sent_us: u64,
}

streams::json_serde!(Activity, Seen, Login);

impl Seen {
    /// Adds an id. Duplicates have no effect.
    fn with(mut self, number: u64, sent_us: u64, limit: usize) -> Self {
        if self.numbers.len() <= limit && self.numbers.insert(number) {
            self.sent_us = sent_us;
        }
        self
    }
}

/// Builds the three rules, which read the topic `activities` and write the topic `alerts`. An alert's key names the
/// rule and its subject, and its value is the time at which the deciding activity was sent.
pub(super) fn topology(activities: &str, alerts: &str) -> streams::Result<Topology> {
    let builder = StreamsBuilder::new();
    let activities = builder.stream::<String, Activity>(activities);
    let posts = activities.filter(|_, activity| activity.kind == Kind::Post);

    // An alert is sent when the number of ids equals its limit. A `Seen` grows one id beyond that, so further ids
    // cause no more alerts.
    let minute = TimeWindows::of_size(Duration::from_millis(FLOOD_WINDOW)).grace(GRACE);
    posts
        .group_by_key()
        .windowed_by(minute)
        .materialized("posts-by-user")
        .aggregate(Seen::default, |_, post, seen| seen.with(post.number, post.sent_us, FLOOD_POSTS))
        .to_stream()
        .filter(|_, seen| seen.numbers.len() == FLOOD_POSTS)
        .map(|user, seen| {
            (format!("{FLOOD} {}", user.map_or("", |user| &user.key)), seen.sent_us.to_string())
        })
        .to(alerts);

    let minutes = TimeWindows::of_size(Duration::from_millis(COPY_WINDOW)).grace(GRACE);
    posts
        .group_by(|_, post| post.text.clone())
        .windowed_by(minutes)
        .materialized("users-by-text")
        .aggregate(Seen::default, |_, post, seen| seen.with(post.user, post.sent_us, COPY_USERS))
        .to_stream()
        .filter(|_, seen| seen.numbers.len() == COPY_USERS)
        .map(|text, seen| (format!("{COPY} {}", text.map_or("", |text| &text.key)), seen.sent_us.to_string()))
        .to(alerts);

    let logins = activities.filter(|_, activity| activity.kind == Kind::Login);
    let logins = logins.map_values(|login| Login { country: login.country, sent_us: login.sent_us });
    let near = JoinWindows::of_time_difference(Duration::from_millis(JOURNEY_WINDOW)).grace(GRACE);
    logins
        .join(&logins, near, |left, right| (left.country != right.country, left.sent_us.max(right.sent_us)))
        .filter(|_, (differ, _)| *differ)
        .map(|user, (_, sent_us)| {
            (format!("{JOURNEY} {}", user.map_or("", |user| user)), sent_us.to_string())
        })
        .to(alerts);
    builder.build()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use client::Record;
    use streams::TestDriver;

    use super::super::crowd::Crowd;
    use super::*;

    #[test]
    fn the_rules_find_what_the_seed_says() {
        let crowd = Crowd { seed: 2000, begin: 1_800_000, users: 200, activities: 80_000 };
        let mut driver = TestDriver::new(&topology("activities", "alerts").unwrap()).unwrap();
        for index in 0..crowd.activities {
            let (user, activity) = crowd.activity(index, 0);
            let value = serde_json::to_vec(&activity).unwrap();
            let record = Record::new("activities").key(user.to_string()).value(value);
            driver.pipe_record(record.timestamp(crowd.time(index))).unwrap();
        }
        let alerts = driver.read_pairs::<String, String>("alerts").unwrap();
        let found: BTreeSet<String> = alerts.into_iter().map(|(alert, _)| alert).collect();
        assert_eq!(found, crowd.expected());
        for rule in [FLOOD, COPY, JOURNEY] {
            assert!(found.iter().any(|alert| alert.starts_with(rule)), "{rule}");
        }
    }
}
