//! The REST operations on a connector's owner, and what a user may configure and see.

use http_server::{Caller, Operation, ResourceType};
use serde_json::{Value as Json, json};

use super::{Herder, Refusal};
use crate::config::Properties;
use crate::owners::{Owner, Owners, needs};

type Result<T> = std::result::Result<T, Refusal>;

pub(super) const HIDDEN: &str =
    "The message is hidden, because it can quote records and settings that you may not read.";

impl Herder {
    pub(crate) fn owners(&self) -> &Owners {
        &self.shared.owners
    }

    /// Returns a connector's `{owner}`, which is null if it has none.
    pub(crate) fn owner(&self, name: &str) -> Result<Json> {
        self.config(name)?;
        Ok(json!({"owner": self.configs_now().owners.get(name).map(|owner| &owner.principal)}))
    }

    /// Gives a connector to another user. The connector is paused if that user lacks a permission.
    pub(crate) async fn set_owner(&self, name: &str, owner: &Owner) -> Result<Json> {
        let _turn = self.shared.writing.lock().await;
        let config = self.config(name)?;
        let release = self.release_to_store(name, &config).await;
        self.shared.configs.write_connector(name, &config, release, Some(owner), None).await?;
        self.owner(name)
    }

    /// Checks that a user has the permissions that a configuration is known to need.
    pub(crate) fn check_needs(&self, caller: &Caller, config: &Properties) -> Result<()> {
        let providers = &self.shared.providers;
        let needs = needs(&providers.resolve(config)?, self.plugin_of(config)?.is_source());
        let checked =
            needs.iter().try_for_each(|(operation, kind, name)| caller.check(*operation, *kind, name));
        checked.map_err(|denied| Refusal::new(403, providers.redactor(config)(&denied.to_string())))
    }

    /// Returns whether a user may see a connector's error messages, which requires the right to read both its settings
    /// and its input. For a source, only a user who may run a preview can read the input.
    pub(super) fn may_see_errors(&self, caller: &Caller, name: &str) -> bool {
        let (now, may_alter) = (self.configs_now(), caller.allows_on_cluster(Operation::Alter));
        let may_read = |topic: &str| caller.allows(Operation::Read, ResourceType::Topic, topic.trim());
        let mut configs = now.connectors.get(name).into_iter().chain(now.applied.get(name));
        (may_alter || caller.allows_on_cluster(Operation::DescribeConfigs))
            && configs.all(|config| match config.get("topics").filter(|topics| !topics.trim().is_empty()) {
                _ if !self.plugin_of(config).is_ok_and(|plugin| !plugin.is_source()) => may_alter,
                Some(topics) => topics.split(',').all(may_read),
                None => may_alter && self.shared.statuses.topics(name).iter().all(|topic| may_read(topic)),
            })
    }

    /// Replaces the messages in the status of a connector or task, unless `caller` may see them. `None` is an unknown user.
    pub(crate) fn hide_errors(&self, caller: Option<&Caller>, name: &str, mut status: Json) -> Json {
        if !caller.is_some_and(|caller| !caller.is_restricted() || self.may_see_errors(caller, name)) {
            hide(&mut status);
        }
        status
    }
}

/// Replaces the messages in a status. The exception class stays, as does the reason for a pause, which contains only
/// names.
fn hide(status: &mut Json) {
    if let Some(trace) = status["trace"].as_str().filter(|_| status["state"] != "PAUSED") {
        let is_class =
            |class: &&str| class.starts_with("org.apache.kafka.") && !class.contains(char::is_whitespace);
        let class = trace.split(": ").next().filter(is_class).map(|class| format!("{class}: "));
        status["trace"] = format!("{}{HIDDEN}\n", class.unwrap_or_default()).into();
    }
    for warning in status.get_mut("warnings").and_then(Json::as_array_mut).into_iter().flatten() {
        warning["message"] = HIDDEN.into();
    }
    status.get_mut("connector").into_iter().for_each(hide);
    status.get_mut("tasks").and_then(Json::as_array_mut).into_iter().flatten().for_each(hide);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_warning_keeps_its_count() {
        let status = |message| json!({"tasks": [{"state": "RUNNING", "warnings": [{"message": message, "count": 2}]}]});
        let mut shown = status("salary: 19.49 is rounded");
        hide(&mut shown);
        assert_eq!(shown, status(HIDDEN));
    }
}
