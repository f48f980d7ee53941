//! AWS access keys, from settings or from a profile in `~/.aws`.

use std::collections::BTreeMap;
use std::{fmt, io};

use object_store::aws::AwsCredential;

use super::{ConfigError, Variables};

/// Static AWS credentials. `Debug` shows only the id.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

impl AccessKey {
    /// Returns `None` if all three parts are empty. The session token is optional.
    ///
    /// # Errors
    /// If the id or the secret is missing, or a part cannot be sent in a header.
    pub fn parse(id: &str, secret: &str, token: &str) -> Result<Option<Self>, ConfigError> {
        let [id, secret, token] = [id, secret, token].map(|part| part.trim().to_owned());
        if id.is_empty() && secret.is_empty() && token.is_empty() {
            return Ok(None);
        }
        if id.is_empty() || secret.is_empty() {
            return Err(ConfigError("an AWS access key needs both its id and its secret".to_owned()));
        }
        if id.contains(char::is_control) || token.contains(char::is_control) {
            return Err(ConfigError("an AWS access key cannot contain control characters".to_owned()));
        }
        Ok(Some(Self { id, secret, token: Some(token).filter(|token| !token.is_empty()) }))
    }
}

impl From<AccessKey> for AwsCredential {
    fn from(AccessKey { id, secret, token }: AccessKey) -> Self {
        Self { key_id: id, secret_key: secret, token }
    }
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The keys of a profile that obtains its credentials from elsewhere.
const INDIRECT: [&str; 5] =
    ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];

/// Returns the keys of the selected AWS profile. As in the AWS SDKs, keys and a web identity in the environment take
/// precedence over the profile, and the profile over the role of a container or an instance.
pub(super) fn of_profile(variables: &Variables) -> Result<Option<AccessKey>, ConfigError> {
    if ["AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE"].iter().any(|name| variables.contains_key(*name)) {
        return Ok(None);
    }

    let selected = variables.get("AWS_PROFILE");
    let (name, mut profile) = (selected.map_or("default", String::as_str), BTreeMap::new());
    for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
        let in_home = || Some(format!("{}/.aws/{file}", variables.get("HOME")?));
        let Some(path) = variables.get(variable).cloned().or_else(in_home) else { continue };
        match std::fs::read(&path) {
            Ok(bytes) => profile.extend(section(&base::text::decode_lossy(&bytes), name)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // A service manager may hide the home directory. So an unreadable file is an error only if the user has
            // chosen the profile or the file.
            Err(_) if selected.is_none() && !variables.contains_key(variable) => {}
            Err(error) => return Err(ConfigError(format!("cannot read {path}: {error}"))),
        }
    }

    let unusable =
        |why: &dyn fmt::Display| ConfigError(format!("the AWS profile {name:?} (AWS_PROFILE): {why}"));

    // These keys mark a profile that obtains its credentials from elsewhere.
    if let Some(key) = INDIRECT.iter().find(|key| profile.contains_key(**key)) {
        return Err(unusable(&format_args!("{key} is not supported; use static keys")));
    }
    let value = |key: &str| profile.get(key).map_or("", String::as_str);
    match AccessKey::parse(
        value("aws_access_key_id"),
        value("aws_secret_access_key"),
        value("aws_session_token"),
    ) {
        Ok(None) if selected.is_some() => Err(unusable(&"it does not exist or has no keys")),
        parsed => parsed.map_err(|error| unusable(&error)),
    }
}

/// Returns the entries of `[NAME]` or `[profile NAME]` in an INI file.
fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut entries, mut is_inside) = (BTreeMap::new(), false);
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.trim().strip_prefix("profile ").unwrap_or(title).trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            // A comment may follow the value.
            let value = value.split_whitespace().next().unwrap_or_default();
            entries.insert(key.trim().to_ascii_lowercase(), value.to_owned());
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_gives_its_keys_or_is_refused_by_name() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let keys = "\u{feff}[default]\r\naws_access_key_id=first\r\naws_secret_access_key=a\r\n\
                    [lake] # comment\r\nAWS_ACCESS_KEY_ID = second ; comment\r\naws_secret_access_key = b=\r\n";
        std::fs::write(home.path().join(".aws/credentials"), keys).unwrap();
        std::fs::write(
            home.path().join(".aws/config"),
            "[profile assumed]\nrole_arn = arn:aws:iam::1:role/r\n",
        )
        .unwrap();
        let read = |name: &str, value: &str| {
            let variables = [("HOME", home.path().to_str().unwrap()), (name, value)];
            match of_profile(&variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()) {
                Ok(key) => key.map(|key| format!("{} {}", key.id, key.secret)).unwrap_or_default(),
                Err(error) => error.0,
            }
        };
        assert_eq!(read("OTHER", "1"), "first a");
        assert_eq!(read("AWS_PROFILE", "lake"), "second b=");
        assert_eq!(read("AWS_ACCESS_KEY_ID", "node"), "");
        assert!(
            read("AWS_PROFILE", "assumed").contains("\"assumed\" (AWS_PROFILE): role_arn is not supported")
        );
        assert!(read("AWS_PROFILE", "typo").contains("does not exist"));
    }
}
