//! The subscriptions of a consumer group's members, and the metadata hash of the subscribed topics.

use std::collections::BTreeMap;

use metadata::image::{Image, Topic};

use super::group::ConsumerGroup;
use super::member::Member;

/// A member's subscribed topic names and regular expression.
pub(super) type Subscription<'a> = (&'a [String], Option<&'a str>);

impl Member {
    pub(super) fn subscription(&self) -> Subscription<'_> {
        (&self.metadata.subscribed_topic_names, self.expression())
    }
}

impl ConsumerGroup {
    /// Whether any member subscribes to the topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| self.subscribes_to(member, topic))
    }

    /// Whether this member subscribes to the topic. An unresolved regular expression matches nothing.
    pub(super) fn subscribes_to(&self, member: &Member, topic: &str) -> bool {
        let (names, expression) = member.subscription();
        let is_named = names.binary_search_by(|name| name.as_str().cmp(topic)).is_ok();
        is_named || self.matched(expression).any(|matched| matched == topic)
    }

    /// Iterates over the topics to which a regular expression was last resolved.
    fn matched(&self, expression: Option<&str>) -> impl Iterator<Item = &str> {
        let resolved = expression.and_then(|expression| self.expressions.get(expression));
        resolved.into_iter().flat_map(|resolved| &resolved.topics).map(String::as_str)
    }

    /// Returns the distinct subscriptions, numbered from 0. Most groups have a single subscription.
    pub(super) fn subscriptions(&self) -> BTreeMap<Subscription<'_>, usize> {
        let mut numbers = BTreeMap::new();
        for member in self.members.values() {
            let next = numbers.len();
            numbers.entry(member.subscription()).or_insert(next);
        }
        numbers
    }

    /// Iterates over the existing topics of a subscription.
    pub(super) fn topics_of<'a>(
        &'a self,
        (names, expression): Subscription<'a>,
        image: &'a Image,
    ) -> impl Iterator<Item = &'a Topic> {
        let names = names.iter().map(String::as_str).chain(self.matched(expression));
        names.filter_map(|name| image.topic_by_name(name))
    }

    /// Returns the existing topics that any member subscribes to, by name.
    pub(super) fn topics<'a>(&'a self, image: &'a Image) -> BTreeMap<&'a str, &'a Topic> {
        let subscriptions = self.subscriptions().into_keys();
        let topics = subscriptions.flat_map(|subscription| self.topics_of(subscription, image));
        topics.map(|topic| (topic.name.as_ref(), topic)).collect()
    }

    /// Returns the metadata hash of the subscribed topics.
    pub(super) fn metadata_hash(&self, image: &Image) -> i64 {
        crate::topic_hash::metadata_hash(self.topics(image).into_keys(), image)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::tests::{cluster, subscriber_record};

    #[test]
    fn topics_have_the_hash_that_apache_kafka_writes() {
        // The expected hashes are from records that Apache Kafka 4.3.0 wrote on such a cluster.
        let image = cluster(&[
            ("five", "ebtOc_zhTrqza7yG7t2fCg", 5),
            ("forty", "cE16gLPyTzaqG5Wpx-M2EA", 40),
            ("nine", "f5Qov0z2TqKPtUYLRP6TJA", 9),
        ]);
        let check = |topics: &[&str], expect: i64| {
            let mut group = ConsumerGroup::default();
            group.apply(&subscriber_record("m", topics));
            assert_eq!(group.metadata_hash(&image), expect, "{topics:?}");
        };
        check(&[], 0);
        check(&["nothing"], 0);
        check(&["five"], 1_242_845_856_889_070_822);
        check(&["nine", "forty"], 3_646_144_248_487_985_961);
    }
}
