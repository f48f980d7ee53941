//! `PUT /connector-plugins/{plugin}/config/validate`: reports the value and errors of every key of a
//! connector's configuration.

use std::time::Duration;

use serde_json::{Value as Json, json};

use super::Herder;
use super::rest_operations::Refusal;
use crate::config::{
    ConfigInfo, ConfigKey, ConfigValue, DefaultValue, Importance, Properties, Type, Validation, Width,
};
use crate::config_providers::Providers;
use crate::connector_config;
use crate::converter::{self, ConverterPlugin};
use crate::plugin::Plugin;
use crate::preview::{PreviewOptions, preview_on};
use crate::transform::check_chain;
use crate::{external, path_policy, unused_settings};

impl Herder {
    /// Returns the connector plugin that a configuration names.
    ///
    /// # Errors
    /// `connector.class` is missing or unknown.
    pub(crate) fn plugin_of(&self, config: &Properties) -> Result<Plugin, Refusal> {
        find_named_plugin(self.plugins(), config)
    }

    /// Validates a configuration. Converters default to the worker's.
    ///
    /// # Errors
    /// `connector.class` is missing or unknown.
    pub(crate) async fn validate(&self, given: &Properties) -> Result<Validation, Refusal> {
        let converters = |part: &str| self.worker().values().string(&format!("{part}.converter")).to_owned();
        let mut validation = validate_with(self.plugins(), &self.shared.providers, converters, given).await?;
        if self.plugin_of(given)?.is_source() {
            self.check_exactly_once(&mut validation);
        }

        if let Ok(resolved) = self.shared.providers.resolve(given) {
            for (name, error) in crate::worker::ignored_logins(self.worker(), &resolved) {
                refuse(&mut validation, &name, error.to_string());
            }
            // Only the topics that settings name are checked here. A task later checks the topic of each record,
            // whatever setting or transform chose it.
            let written = self.plugin_of(given)?.is_source().then_some("topic");
            for name in written.into_iter().chain(["errors.deadletterqueue.topic.name"]) {
                if let Some(Err(error)) =
                    resolved.get(name).map(|topic| self.worker().check_not_internal(topic.trim()))
                {
                    refuse(&mut validation, name, error.to_string());
                }
            }
        }
        Ok(validation)
    }

    /// Returns the first records that a connector would move. Nothing is written.
    pub(crate) async fn preview(&self, given: &Properties) -> Result<Vec<Json>, Refusal> {
        let options = PreviewOptions {
            records: 10,
            patience: Duration::from_secs(5),
            bootstrap_servers: String::new(),
        };
        let providers = &self.shared.providers;
        let records = tokio::time::timeout(
            12 * options.patience,
            preview_on(Some(self.worker()), self.plugins(), providers, given, &options),
        )
        .await;
        let records =
            records.map_err(|_| Refusal::new(400, "The connector did not start within a minute."))?;
        records.map_err(|error| Refusal::new(400, providers.redactor(given)(&error.to_string())))
    }

    /// Rejects exactly-once settings that this cluster has not enabled, or that are not supported.
    fn check_exactly_once(&self, validation: &mut Validation) {
        let is = |validation: &Validation, key: &str, value: &str| {
            validation.value(key).is_some_and(|given| given.eq_ignore_ascii_case(value))
        };
        if is(validation, "exactly.once.support", "required") && self.shared.exactly_once.is_none() {
            let text = "This worker does not have exactly-once source support enabled.";
            validation.error("exactly.once.support", text);
        }
        if is(validation, "transaction.boundary", "connector") {
            let text = "The connector does not support connector-defined transaction boundaries with the given configuration. \
                        Please reconfigure it to use a different transaction boundary definition.";
            validation.error("transaction.boundary", text);
        }
    }
}

/// Validates a configuration without a worker. The plugins on `CONNECT_PLUGIN_PATH` are added.
///
/// # Errors
/// `connector.class` is missing or unknown.
pub async fn judge(
    plugins: &[Plugin],
    providers: &Providers,
    given: &Properties,
) -> Result<Validation, Refusal> {
    let plugins = external::load(plugins, &Properties::new()).await.unwrap_or(plugins);
    validate_with(plugins, providers, |_| "org.apache.kafka.connect.json.JsonConverter".to_owned(), given)
        .await
}

fn find_named_plugin(plugins: &[Plugin], config: &Properties) -> Result<Plugin, Refusal> {
    let shown: Vec<_> = config.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let class = config.get("connector.class").ok_or_else(|| {
        Refusal::new(400, format!("Connector config {{{}}} contains no connector type", shown.join(", ")))
    })?;
    external::choose(plugins, class.trim(), config)?.ok_or_else(|| {
        let names: Vec<_> = plugins.iter().map(|plugin| plugin.class).collect();
        let text = "Failed to find any class that implements Connector and which name matches";
        let short = names.iter().filter_map(|name| name.rsplit('.').next());
        let spellings = short.flat_map(|name| [name, name.trim_end_matches("Connector")]);
        let near = base::text::nearest(class.rsplit('.').next().unwrap_or_default(), spellings);
        let near = near.map_or_else(String::new, |near| format!("; did you mean {near}?"));
        Refusal::new(
            400,
            format!(
                "{text} {class}, available connectors are: {}{near}{}",
                names.join(", "),
                external::problems()
            ),
        )
    })
}

/// Validates the configuration `given`, whose secrets are not yet resolved. `converters` returns the worker's
/// converter class for `key`, `value` or `header`. Invalid values are part of the result, and are no error.
async fn validate_with(
    plugins: &[Plugin],
    providers: &Providers,
    converters: impl Fn(&str) -> String,
    given: &Properties,
) -> Result<Validation, Refusal> {
    let plugin = find_named_plugin(plugins, given)?;
    // A missing secret is left for the task to report, because it may exist by the time the task starts.
    let resolved = providers.resolve(given).unwrap_or_else(|_| given.clone());
    let mut validation = check_tables(&plugin, converters, &resolved);

    // An unknown key is usually only a warning. `refused` returns those that cannot safely be ignored.
    for (name, message) in unused_settings::refused(&validation) {
        refuse(&mut validation, &name, message);
    }
    check_name(&mut validation);

    // Each setting is checked on its own, so that a denied key file is reported at the key that names it.
    let mut is_denied = false;
    for (name, value) in &resolved {
        if let Err(error) = path_policy::check_key_files(&[(name.clone(), value.clone())].into()) {
            refuse(&mut validation, name, error.to_string());
            is_denied = true;
        }
    }

    // The connector's own validation is skipped if a key file is denied, because it may connect and so read that file.
    if !is_denied {
        (plugin.connector)().validate(&mut validation).await;
    }

    hide_secrets(&mut validation, providers, given);

    // If the references could not be resolved, their `${…}` text was validated in place of the secrets. The errors
    // about that text are replaced by the reason why a secret is missing.
    if validation.error_count() > 0 && providers.resolve(given).is_err() {
        blame_missing_secrets(&mut validation, providers, given);
    }
    Ok(validation)
}

/// Replaces the errors about the text of `${…}` references by the reasons why they were not resolved.
fn blame_missing_secrets(validation: &mut Validation, providers: &Providers, given: &Properties) {
    for (name, value) in given.iter().filter(|(_, value)| value.contains("${")) {
        for info in validation.configs.iter_mut().filter(|info| info.name == *name) {
            info.errors.clear();
        }
        if let Err(error) = providers.resolve(&[(name.clone(), value.clone())].into()) {
            refuse(validation, name, error.to_string());
        }
    }
}

/// Adds an error to a key, which need not be defined.
fn refuse(validation: &mut Validation, name: &str, message: String) {
    // An undefined key is typed as a password, so that its value, of which nothing is known, is never shown.
    const REFUSED: ConfigKey =
        ConfigKey::new("unsupported", Type::Password, Importance::High, "Not supported.").null();
    if validation.configs.iter().all(|info| info.name != name) {
        validation.check_as(name.to_owned(), &REFUSED, None, -1);
    }
    validation.error(name, message);
}

/// Refuses control characters in the connector's name, which appears in logs, thread names and group ids. Stored
/// connectors are not checked, so they keep running.
fn check_name(validation: &mut Validation) {
    let name = validation.properties().get("name").cloned().unwrap_or_default();
    let codes: Vec<_> = name
        .chars()
        .filter(|letter| letter.is_control())
        .map(|letter| u32::from(letter).to_string())
        .collect();
    if !codes.is_empty() {
        let message = format!(
            "Invalid value {} for configuration name: String may not contain control sequences but had the following ASCII \
             chars: {}",
            name.escape_debug(),
            codes.join(", ")
        );
        validation.error("name", message);
    }
}

/// Returns the warnings about a configuration that starts, possibly without ever having been validated.
///
/// # Errors
/// A key that must not be ignored, or a key file that connectors may not use.
pub(crate) fn check_unused(plugin: &Plugin, properties: &Properties) -> crate::Result<Vec<String>> {
    path_policy::check_key_files(properties)?;
    let validation = check_tables(plugin, |_| String::new(), properties);
    match unused_settings::refused(&validation).pop() {
        Some((_, message)) => Err(crate::Error::config(message)),
        None => Ok(validation.warnings()),
    }
}

/// Checks the worker's and the plugin's key tables. `converters` returns the worker's converter class for `key`,
/// `value` or `header`.
fn check_tables(plugin: &Plugin, converters: impl Fn(&str) -> String, given: &Properties) -> Validation {
    let mut validation = Validation::new(given);
    validation.check(connector_config::CONNECTOR);
    validation.check(if plugin.is_source() { connector_config::SOURCE } else { connector_config::SINK });
    let dead_letter_keys = if plugin.is_source() { connector_config::SOURCE_DEAD_LETTERS } else { &[] };
    let plugin_reads_strict = external::has_undeclared_settings(plugin)
        || plugin.keys.iter().any(|key| key.name == connector_config::STRICT.name);
    let strict = if plugin_reads_strict { None } else { Some(&connector_config::STRICT) };
    let own = connector_config::OTTLA.iter().chain(dead_letter_keys).chain(strict);
    for key in own.filter(|key| given.contains_key(key.name)) {
        validation.check_as(key.name.to_owned(), key, key.group.map(str::to_owned), key.order);
    }

    check_converters(&mut validation, plugin, converters);
    check_chain(&mut validation);
    if !plugin.is_source() {
        check_topics(&mut validation);
    }

    validation.check(plugin.keys);
    validation.has_undeclared_keys = external::has_undeclared_settings(plugin);
    validation
}

/// Puts each `${…}` reference back where its value appears.
fn hide_secrets(validation: &mut Validation, providers: &Providers, given: &Properties) {
    let redact = providers.redactor(given);
    for info in &mut validation.configs {
        if info.name.starts_with("transforms.") || info.name.starts_with("predicates.") {
            // The names of these keys contain an alias, which comes from a list that may itself be a reference.
            let texts = [Some(&mut info.name), info.group.as_mut(), info.display_name.as_mut()];
            texts.into_iter().flatten().for_each(|text| *text = redact(text));
        }
        info.errors.iter_mut().chain(&mut info.recommended).for_each(|text| *text = redact(text));
        if let Some(reference) =
            given.get(&info.name).filter(|text| text.contains("${") && info.given.as_ref() != Some(text))
        {
            if !info.errors.is_empty() {
                // A validator may quote a part of the value, which redaction would miss.
                info.errors = vec![format!("Invalid value {reference} for configuration {}", info.name)];
            }
            info.value = info.value.take().map(|_| ConfigValue::String(reference.clone()));
            info.given = Some(reference.clone());
        }
    }
}

/// Validates the key, value and header converters, and fills in their defaults and recommended values. `converters`
/// returns the worker's class for each part, which applies if the connector names none.
fn check_converters(validation: &mut Validation, plugin: &Plugin, converters: impl Fn(&str) -> String) {
    let version = plugin.version.to_owned();
    set_installed_version(validation, "connector.plugin.version", &version);
    for part in ["key", "value", "header"] {
        let name = format!("{part}.converter");
        let of_worker = converters(part);
        let serves = |converter: &&ConverterPlugin| {
            if part == "header" { converter.header } else { converter.value }
        };
        let all = ConverterPlugin::all().filter(serves).map(|converter| converter.class.to_owned()).collect();
        validation.recommend(&name, all);

        let given = validation.properties().get(&name).cloned();
        let info = validation.configs.iter_mut().find(|info| info.name == name).expect("the key is defined");
        info.default = Some(of_worker.clone());
        let class = given.clone().unwrap_or(of_worker);
        info.value = Some(ConfigValue::String(class.clone()));

        match ConverterPlugin::find(class.trim()) {
            None => info.errors.push(format!(
                "Invalid value {class} for configuration {name}: Class {class} could not be found."
            )),
            Some(converter) => {
                info.value = Some(ConfigValue::String(converter.class.to_owned()));
                if given.is_some() {
                    check_converter_keys(validation, converter, &name, part);
                }
            }
        }

        // A connector of release 1.1 or later may give settings to the worker's converter without naming its class.
        if given.is_none()
            && part != "header"
            && crate::Release::of(validation.properties()) >= crate::Release::V1_1
        {
            check_overrides(validation, &name);
        }
        set_installed_version(validation, &format!("{name}.plugin.version"), env!("CARGO_PKG_VERSION"));
    }
}

/// Checks the settings of a converter that the connector names in the key `name`.
fn check_converter_keys(validation: &mut Validation, converter: &ConverterPlugin, name: &str, part: &str) {
    for key in converter.keys {
        if key.name == converter::TYPE.name {
            validation.assume(format!("{name}.{}", key.name), part);
        }
        validation.check_as(format!("{name}.{}", key.name), key, key.group.map(str::to_owned), key.order);
    }

    // Kafka reports these keys without their prefix.
    let prefix = format!("{name}.");
    for info in validation.configs.iter_mut().filter(|info| info.name.starts_with(&prefix)) {
        for error in &mut info.errors {
            *error = error.replace(&prefix, "");
        }
    }
}

/// Checks the settings that a connector gives to the worker's converter. The task warns of those settings that the
/// worker does not apply.
fn check_overrides(validation: &mut Validation, converter: &str) {
    let plugins = ["JsonConverter", "AvroConverter"].into_iter().filter_map(ConverterPlugin::find);
    for key in plugins.flat_map(|plugin| plugin.keys) {
        let name = format!("{converter}.{}", key.name);
        if validation.properties().contains_key(&name) {
            validation.check_as(name, key, key.group.map(str::to_owned), key.order);
        }
    }
}

/// Makes the installed version the default and the recommended value of a version key.
fn set_installed_version(validation: &mut Validation, name: &str, version: &str) {
    if let Some(info) = validation.configs.iter_mut().find(|info| info.name == name) {
        info.default = Some(version.to_owned());
        info.recommended = vec![version.to_owned()];
        if info.given.is_none() {
            info.value = Some(ConfigValue::String(version.to_owned()));
        }
    }
}

/// Checks that a sink has either `topics` or `topics.regex`, and does not consume its own dead letter queue.
fn check_topics(validation: &mut Validation) {
    let value = |name: &str| validation.value(name).unwrap_or_default();
    let (topics, regex, dlq_topic) =
        (value("topics"), value("topics.regex"), value("errors.deadletterqueue.topic.name"));
    match (topics.trim().is_empty(), regex.trim().is_empty()) {
        // An invalid pattern has no value, but an error of its own.
        (true, true)
            if validation.properties().get("topics.regex").is_some_and(|given| !given.trim().is_empty()) => {}
        (true, true) => {
            let text = "Must configure one of topics or topics.regex";
            validation.error("topics", text);
            validation.error("topics.regex", text);
        }
        (false, false) => {
            let text = "topics and topics.regex are mutually exclusive options, but both are set.";
            validation.error("topics", text);
            validation.error("topics.regex", text);
        }
        _ => {}
    }

    if dlq_topic.is_empty() {
        return;
    }
    if topics.split(',').any(|topic| topic.trim() == dlq_topic) {
        let text = format!(
            "The DLQ topic '{dlq_topic}' may not be included in the list of topics ('topics=[{}]') consumed by the connector",
            topics.replace(',', ", ")
        );
        validation.error("topics", text);
    }

    let matches = regex::Regex::new(&format!("^(?:{regex})$")).is_ok_and(|regex| regex.is_match(&dlq_topic));
    if !regex.is_empty() && matches {
        let text = format!(
            "The DLQ topic '{dlq_topic}' may not be included in the regex matching the topics ('topics.regex={regex}') consumed by the connector"
        );
        validation.error("topics.regex", text);
    }
}

/// Returns a validation result in the format of the REST API.
pub(crate) fn to_json(plugin: &str, validation: &Validation) -> Json {
    let mut groups: Vec<&str> = Vec::new();
    for group in validation.configs.iter().filter_map(|info| info.group.as_deref()) {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }

    let mut response = json!({
        "name": plugin,
        "error_count": validation.error_count(),
        "groups": groups,
        "configs": validation.configs.iter().map(|info| {
            json!({
                "definition": definition(info),
                "value": {
                    "name": info.name,
                    "value": info.value.as_ref().and_then(ConfigValue::shown),
                    "recommended_values": info.recommended,
                    "errors": info.errors,
                    "visible": info.visible,
                },
            })
        }).collect::<Vec<_>>(),
    });

    // `warnings` is not part of Kafka's format, and appears only if there are any.
    let warnings = validation.warnings();
    if !warnings.is_empty() {
        response["warnings"] = json!(warnings);
    }
    response
}

/// Returns one entry of `GET /connector-plugins/{plugin}/config`.
fn definition(info: &ConfigInfo) -> Json {
    let ConfigKey { kind, importance, doc, width, dependents, display_name, .. } = info.key;
    json!({
        "name": info.name,
        "type": format!("{kind:?}").to_uppercase(),
        "required": info.key.default == DefaultValue::Required,
        "default_value": info.default.as_deref().map(|text| if kind == Type::Password { "[hidden]" } else { text }),
        "importance": format!("{importance:?}").to_uppercase(),
        "documentation": doc,
        "group": info.group,
        "order_in_group": info.order,
        "width": if width == Width::None { "NONE".to_owned() } else { format!("{width:?}").to_uppercase() },
        "display_name": info.display_name.as_deref().or(display_name).unwrap_or(info.key.name),
        "dependents": dependents,
    })
}

/// Returns the key definitions of a plugin in the format of the REST API.
pub(crate) fn definitions(tables: &[&'static [ConfigKey]]) -> Json {
    let mut validation = Validation::new(&Properties::new());
    tables.iter().for_each(|keys| validation.check(keys));
    validation.configs.iter().map(definition).collect()
}
