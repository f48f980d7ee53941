//! The users' activities and their times, all derived from a seed. No I/O.
//!
//! The expected alerts are computed here with plain loops over all activities, so that the check shares no
//! code with the application.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::super::numbers::mix;

pub(super) const FLOOD: &str = "posts too much: user";
pub(super) const COPY: &str = "posted by many:";
pub(super) const JOURNEY: &str = "in two countries at once: user";

/// More than 20 posts in a one-minute tumbling window.
pub(super) const FLOOD_POSTS: usize = 21;
pub(super) const FLOOD_WINDOW: u64 = 60_000;
/// The same text from this many users in a five-minute tumbling window.
pub(super) const COPY_USERS: usize = 5;
pub(super) const COPY_WINDOW: u64 = 300_000;
/// The maximum time between two logins from different countries that raises an alert.
pub(super) const JOURNEY_WINDOW: u64 = 120_000;

/// A run spans ten minutes of event time, whatever its real duration.
pub(super) const DURATION: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Post,
    Like,
    View,
    Login,
}

/// A user's action.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Activity {
    /// The index among all activities.
    pub(super) number: u64,
    pub(super) user: u64,
    pub(super) kind: Kind,
    pub(super) text: String,
    pub(super) country: u64,
    pub(super) sent_us: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Crowd {
    pub(super) seed: u64,
    /// When the event time begins, in milliseconds since the epoch.
    pub(super) begin: u64,
    pub(super) users: u64,
    pub(super) activities: u64,
}

impl Crowd {
    /// Returns the event time of the activity at `index`, in milliseconds since the epoch.
    pub(super) fn time(&self, index: u64) -> i64 {
        (self.begin + index * DURATION / self.activities) as i64
    }

    /// Returns a user and an activity. One activity in 20 comes from a few users that only post, one post in
    /// 100 has one of a few shared texts, and one login in 100 comes from abroad.
    pub(super) fn activity(&self, index: u64, sent_us: u64) -> (u64, Activity) {
        let random = |purpose, below: u64| mix(self.seed, index, purpose) % below;
        let floods = random(1, 20) == 0;
        let user = if floods { random(2, (self.users / 400).max(1)) } else { random(2, self.users) };
        let kind = match random(3, 100) {
            _ if floods => Kind::Post,
            0..20 => Kind::Post,
            20..50 => Kind::Like,
            50..95 => Kind::View,
            _ => Kind::Login,
        };
        let text = match kind {
            Kind::Post if random(4, 100) == 0 => format!("buy {}", random(5, 20)),
            Kind::Post => format!("thought {}", mix(self.seed, index, 5)),
            _ => String::new(),
        };
        let abroad = u64::from(random(6, 100) == 0);
        let country = (mix(self.seed, user, 7) + abroad) % 5;
        (user, Activity { number: index, user, kind, text, country, sent_us })
    }

    /// Returns the expected alerts.
    pub(super) fn expected(&self) -> BTreeSet<String> {
        let (mut posts, mut texts) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, BTreeSet<u64>>::new());
        let mut logins = BTreeMap::<u64, Vec<(u64, u64)>>::new();
        for index in 0..self.activities {
            let (time, (user, activity)) = (self.time(index) as u64, self.activity(index, 0));
            match activity.kind {
                Kind::Post => {
                    *posts.entry((user, time / FLOOD_WINDOW)).or_default() += 1;
                    texts.entry((activity.text, time / COPY_WINDOW)).or_default().insert(user);
                }
                Kind::Login => logins.entry(user).or_default().push((time, activity.country)),
                Kind::Like | Kind::View => {}
            }
        }

        let floods = posts.into_iter().filter(|(_, posts)| *posts >= FLOOD_POSTS);
        let copies = texts.into_iter().filter(|(_, users)| users.len() >= COPY_USERS);
        let far = |(first_time, from): &(u64, u64), (second_time, to): &(u64, u64)| {
            from != to && first_time.abs_diff(*second_time) <= JOURNEY_WINDOW
        };
        let journeys = logins
            .into_iter()
            .filter(|(_, all)| all.iter().any(|first| all.iter().any(|second| far(first, second))));
        let mut expected: BTreeSet<String> = floods.map(|((user, _), _)| format!("{FLOOD} {user}")).collect();
        expected.extend(copies.map(|((text, _), _)| format!("{COPY} {text}")));
        expected.extend(journeys.map(|(user, _)| format!("{JOURNEY} {user}")));
        expected
    }
}
