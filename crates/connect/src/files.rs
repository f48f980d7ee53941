//! Reads configuration files: properties, JSON or YAML, in UTF-8 (with or without a BOM) or UTF-16.

use std::path::Path;

use base::text::{self, InvalidText};
use serde_json::Value as Json;

use crate::config::Properties;
use crate::error::{Error, Result};

/// The size limit of a configuration file.
const SIZE_MAX: u64 = 16 * 1024 * 1024;

/// A connector's configuration and initial state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectorFile {
    /// The connector's name.
    pub name: String,
    /// The connector's configuration, including its name.
    pub config: Properties,
    /// `RUNNING`, `PAUSED` or `STOPPED`, if the file sets it.
    pub initial_state: Option<String>,
}

/// Reads and decodes a text file.
///
/// # Errors
/// An unreadable or oversized file, or one that is not Unicode. The message names it.
pub fn read_text(path: &Path) -> Result<String> {
    read_with(path, text::decode)
}

fn read_with(path: &Path, decode: fn(&[u8]) -> std::result::Result<String, InvalidText>) -> Result<String> {
    let failed = |why: String| Error::config(format!("{} cannot be read: {why}", path.display()));
    let size = std::fs::metadata(path).map_err(|error| failed(error.to_string()))?.len();
    if size > SIZE_MAX {
        return Err(failed(format!("{size} bytes exceed the size limit of a configuration")));
    }
    let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
    decode(&bytes).map_err(|error| failed(error.to_string()))
}

/// Reads a properties file.
///
/// # Errors
/// An unreadable or malformed file. The message names it.
pub fn read_properties(path: &Path) -> Result<Properties> {
    let text = read_with(path, text::decode_or_latin1)?;
    base::config::properties::parse(&text)
        .map_err(|error| Error::config(format!("{}: {error}", path.display())))
}

/// Reads a connector's configuration from a properties, JSON or YAML file. JSON and YAML may hold the bare
/// configuration or a REST request body (`{"name": …, "config": {…}}`).
///
/// # Errors
/// An unreadable or malformed file. The message names it.
pub fn read_connector(path: &Path) -> Result<ConnectorFile> {
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let is_properties = extension.eq_ignore_ascii_case("properties");
    let text = if is_properties { read_with(path, text::decode_or_latin1) } else { read_text(path) }?;
    parse_connector(&text, extension).map_err(|error| error.within(path.display()))
}

fn parse_connector(text: &str, extension: &str) -> Result<ConnectorFile> {
    // Keep `y` and `no` as strings: they are valid topic names.
    let options = serde_saphyr::options! { strict_booleans: true };
    let json = if text.trim_start().starts_with('{') {
        serde_json::from_str(text).map_err(|error| Error::config(format!("invalid JSON: {error}")))?
    } else if matches!(extension.to_ascii_lowercase().as_str(), "yaml" | "yml") {
        serde_saphyr::from_str_with_options(text, options)
            .map_err(|error| Error::config(format!("invalid YAML: {error}")))?
    } else {
        let properties =
            base::config::properties::parse(text).map_err(|error| Error::config(error.to_string()))?;
        return named(properties, None, None);
    };

    let Json::Object(mut map) = json else {
        return Err(Error::config("a connector's configuration must be an object"));
    };
    match map.remove("config") {
        Some(Json::Object(config)) => {
            let text = |key: &str| map.get(key).and_then(Json::as_str).map(str::to_owned);
            named(properties(config)?, text("name"), text("initial_state"))
        }
        Some(_) => Err(Error::config("config must be an object with the connector's configuration")),
        None => named(properties(map)?, None, None),
    }
}

/// Converts numbers, booleans and lists to the strings that Kafka Connect expects.
fn properties(map: serde_json::Map<String, Json>) -> Result<Properties> {
    let text = |key: &str, value: Json| match value {
        Json::String(text) => Ok(text),
        Json::Number(_) | Json::Bool(_) => Ok(value.to_string()),
        Json::Array(values) if values.iter().all(|value| !value.is_array() && !value.is_object()) => {
            let words =
                values.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            Ok(words.collect::<Vec<_>>().join(","))
        }
        _ => Err(Error::config(format!("the value of {key} is not a string"))),
    };
    let given = map.into_iter().filter(|(_, value)| !value.is_null());
    given.map(|(key, value)| Ok((key.clone(), text(&key, value)?))).collect()
}

fn named(
    mut config: Properties,
    name: Option<String>,
    initial_state: Option<String>,
) -> Result<ConnectorFile> {
    let name = name.or_else(|| config.get("name").cloned()).filter(|name| !name.trim().is_empty());
    let name = name.ok_or_else(|| Error::config("the connector has no name"))?;
    config.insert("name".to_owned(), name.clone());
    Ok(ConnectorFile { name, config, initial_state })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_read_alike() {
        let expect =
            [("connector.class", "FileStreamSource"), ("name", "a"), ("tasks.max", "1"), ("topics", "x,y")];
        let expect: Properties =
            expect.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let check = |extension: &str, text: &str| {
            let found = parse_connector(text, extension).unwrap();
            assert_eq!((found.name.as_str(), &found.config), ("a", &expect), "{text}");
        };
        check("properties", "name=a\r\nconnector.class = FileStreamSource\r\ntasks.max=1\r\ntopics=x,y\r\n");
        check("json", r#"{"name":"a","connector.class":"FileStreamSource","tasks.max":1,"topics":"x,y"}"#);
        check(
            "json",
            r#" {"name":"a","config":{"connector.class":"FileStreamSource","tasks.max":"1","topics":["x","y"]}}"#,
        );
        check(
            "yaml",
            "name: a\nconfig:\n  connector.class: FileStreamSource\n  tasks.max: 1\n  topics: [x, y]\n",
        );
        check("yml", "# mine\nname: a\nconnector.class: FileStreamSource\ntasks.max: '1'\ntopics: x,y\n");
    }

    #[test]
    fn a_wrong_file_says_what_is_wrong() {
        let check = |extension: &str, text: &str, expect: &str| {
            let error = parse_connector(text, extension).unwrap_err().to_string();
            assert!(error.starts_with(expect), "{text}: {error}");
        };
        check("json", "{\"name\": \"a\",}", "invalid JSON: trailing comma at line 1");
        check("yaml", "- a\n- b\n", "a connector's configuration must be an object");
        check("json", "{\"config\": {}}", "the connector has no name");
        check("json", "{\"name\":\"a\",\"x\":{\"y\":1}}", "the value of x is not a string");
    }
}
