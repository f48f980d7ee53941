//! Hides the secrets in a connector's configuration and errors.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value as Json;

const MASK: &str = "••••••";
const SECRET_NAMES: [&str; 13] = [
    "keyfile",
    "password",
    "passphrase",
    "secret",
    "token",
    "jaas",
    "credential",
    "user.info",
    "api.key",
    "keystore.key",
    "private.key",
    "account.key",
    "headers",
];

/// Patterns for a password in a URL or in a connection string. In each, the password lies between the two capture
/// groups.
static IN_TEXT: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [
        r"(://[^/:@\s]*:|:thin:\w+/)[^\s?;]*(@)",
        r"((?:^|[?&;:\s])[\w-]*(?i-u:password|pwd|secret|token|sig|(?:api|account|access)[_-]?key)\w*=)(?:\{[^}]*\}|'[^']*'|[^&;\s]*)()",
    ]
    .map(|pattern| Regex::new(pattern).expect("it is valid"))
});

/// Masks the settings that a connector's class defines as passwords. A `*` in a definition's name stands for any text.
pub(super) fn hide_passwords(config: &mut Json, definitions: &[Json]) {
    let passwords = definitions.iter().filter(|definition| definition["type"] == "PASSWORD");
    for pattern in passwords.filter_map(|definition| definition["name"].as_str()) {
        for (name, value) in config.as_object_mut().into_iter().flatten() {
            let is_password = match pattern.split_once('*') {
                Some((prefix, suffix)) => name.starts_with(prefix) && name.ends_with(suffix),
                None => name == pattern,
            };
            if is_password {
                *value = MASK.into();
            }
        }
    }
}

/// Masks passwords within any text, and settings whose name suggests a secret. The names must be guessed, because the
/// settings of clients and converters have no definition.
pub fn hide_secrets(value: &mut Json) {
    match value {
        Json::String(text) => {
            for pattern in IN_TEXT.iter() {
                *text = pattern.replace_all(text, format!("${{1}}{MASK}${{2}}")).into_owned();
            }
        }
        Json::Array(items) => items.iter_mut().for_each(hide_secrets),
        Json::Object(members) => {
            for (name, member) in members.iter_mut().filter(|(name, _)| *name != "name") {
                let name = name.to_lowercase().replace(['_', '-'], ".");
                if SECRET_NAMES.iter().any(|part| name.contains(part))
                    && member != "true"
                    && member != "false"
                {
                    *member = MASK.into();
                }
                hide_secrets(member);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_in_every_kind_of_connection_string() {
        let urls = [
            "jdbc:postgresql://h/d?user=app&password=s3",
            "mysql://app:s3@h/d",
            "jdbc:sqlserver://h;PWD={a;s3};app",
            "jdbc:oracle:thin:app/s3@h",
            "password='a s3' user=app",
            "AccountKey=s3;SharedAccessKey=s3",
            "pg://a:s3/s3@h/d?sig=s3&api-key=s3",
        ];
        let mut all = serde_json::json!({"config": {"API_KEY": "s3"}, "traces": urls});
        hide_secrets(&mut all);
        assert_eq!(["s3", "app"].map(|word| all.to_string().matches(word).count()), [0, 5], "{all}");
    }
}
