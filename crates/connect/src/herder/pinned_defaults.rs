//! Chooses a connector's defaults once, when it is created, so that an upgrade never changes the output of an existing one.

use super::Herder;
use crate::config::Properties;

/// A plugin defines this key if some of its defaults differ from those of Confluent's connector.
const KEY: &str = "ottla.defaults";

impl Herder {
    /// Adds `ottla.defaults` to a configuration that is about to be stored.
    pub(super) fn pin_defaults(&self, name: &str, config: &mut Properties) {
        // A standalone worker creates its connectors at each start, so it cannot tell which are new.
        if self.worker().originals().contains_key("config.storage.topic")
            && self.plugin_of(config).is_ok_and(|plugin| plugin.keys.iter().any(|key| key.name == KEY))
        {
            pin(config, self.shared.configs.now().connectors.get(name));
        }
    }
}

/// An existing connector keeps its stored choice. A new one gets Confluent's defaults if it has Confluent's license
/// settings.
fn pin(config: &mut Properties, stored: Option<&Properties>) {
    let is_license = |name: &String| name.starts_with("confluent.topic") || name == "confluent.license";
    let choice = match stored {
        Some(stored) => stored.get(KEY).cloned(),
        None => config.keys().any(is_license).then(|| "confluent".to_owned()),
    };
    if let Some(choice) = choice {
        config.entry(KEY.to_owned()).or_insert(choice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_connector_with_license_settings_gets_confluents_defaults() {
        let property = |name: &str, value: &str| Properties::from([(name.to_owned(), value.to_owned())]);
        let (licensed, pinned) =
            (property("confluent.topic.bootstrap.servers", "a:1"), property(KEY, "confluent"));
        for (mut config, stored, expected) in [
            (licensed.clone(), None, Some("confluent")),
            (property("topics", "t"), None, None),
            (licensed.clone(), Some(&licensed), None),
            (property("topics", "t"), Some(&pinned), Some("confluent")),
            (property(KEY, "ottla"), Some(&pinned), Some("ottla")),
        ] {
            pin(&mut config, stored);
            assert_eq!(config.get(KEY).map(String::as_str), expected, "{stored:?}");
        }
    }
}
