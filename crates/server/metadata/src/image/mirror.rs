//! The state of cluster mirrors, which is stored in hidden configs.

use reports::mirrors::{Definition, PREFIX, PartitionMirror, State, TopicMirror, decode, key};

use super::{ConfigOverrides, Image, Resource, ResourceType};

impl Image {
    /// Returns a resource's configs without those of mirroring.
    pub fn visible_config(&self, resource: &Resource) -> ConfigOverrides {
        self.config(resource).into_iter().filter(|(name, _)| !name.starts_with(PREFIX)).collect()
    }

    /// Returns the mirrors with their names.
    pub fn mirrors(&self) -> Vec<(String, Definition)> {
        let (configs, prefix) = (self.config(&Resource::broker("")), key(""));
        configs
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?.to_owned(), decode(value)?)))
            .collect()
    }

    /// Returns a mirror.
    pub fn mirror(&self, name: &str) -> Option<Definition> {
        decode(self.config(&Resource::broker("")).get(key(name).as_str())?)
    }

    /// Returns the state of a topic that is or was mirrored. A state that cannot be decoded counts as paused, so that
    /// the topic stays read-only.
    pub fn topic_mirror(&self, topic: &str) -> Option<TopicMirror> {
        Some(decode(self.topic_config(topic).get(PREFIX)?).unwrap_or_default())
    }

    /// Returns whether only a mirror may change the topic.
    pub fn is_read_only(&self, topic: &str) -> bool {
        self.topic_mirror(topic).is_some_and(|topic| topic.state != State::Stopped)
    }

    /// Returns the topics of a mirror with their names.
    pub fn mirror_topics(&self, mirror: &str) -> impl Iterator<Item = (&str, TopicMirror)> {
        let topics = self.configs_of(ResourceType::Topic);
        topics
            .filter_map(|(topic, configs)| Some((&*topic.name, decode::<TopicMirror>(configs.get(PREFIX)?)?)))
            .filter(move |(_, topic)| topic.mirror == mirror)
    }

    /// Returns the stored state of a partition of a mirror topic.
    pub fn partition_mirror(&self, topic: &str, partition: i32) -> PartitionMirror {
        self.topic_config(topic)
            .get(key(partition).as_str())
            .and_then(|value| PartitionMirror::decode(value))
            .unwrap_or_default()
    }
}
