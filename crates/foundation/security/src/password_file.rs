//! The password files that the JAAS entries of Connect, Schema Registry and ksqlDB name.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

use crate::{Environment, Result, jaas, misconfigured, secrets_match};

/// The login module of Connect, whose file has lines `user=password`. The other supported modules are Jetty's, with
/// lines `user: password,role,…`.
const CONNECT_MODULE: &str = "org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule";

/// Users with their passwords and roles.
pub struct PasswordFile(BTreeMap<String, (Password, Vec<String>)>);

enum Password {
    Plain(Vec<u8>),
    /// The MD5 digest, in lower-case hexadecimal.
    Md5(String),
}

impl PasswordFile {
    /// Reads the files of a section of the JAAS file.
    pub fn load(section: &str, environment: &dyn Environment) -> Result<Self> {
        let modules = jaas::section(&[section], environment)?;
        if modules.is_empty() {
            return Err(misconfigured(format!(
                "Basic authentication needs the section {section} in the JAAS file: set KAFKA_OPTS=-D{}=FILE",
                jaas::FILE_PROPERTY
            )));
        }

        let mut users = BTreeMap::new();
        for module in modules {
            let is_jetty = module.class.starts_with("org.eclipse.jetty.")
                && module.class.ends_with(".PropertyFileLoginModule");
            if !is_jetty && module.class != CONNECT_MODULE {
                return Err(misconfigured(format!(
                    "the JAAS login module {} is not supported; use a PropertyFileLoginModule",
                    module.class
                )));
            }

            let path = module.required("file")?;
            let entries = base::config::properties::read(&environment.load(section, path)?)
                .map_err(|_| misconfigured(format!("{path} is not a properties file")))?;
            for (user, value) in entries {
                // An entry is a password with the user's roles. Only Jetty's format has roles. If several files list a
                // user, the first wins.
                let entry = if is_jetty {
                    jetty_entry(&value)
                } else {
                    Ok((Password::Plain(value.into()), Vec::new()))
                };
                let entry = entry.map_err(|error| error.context(format_args!("{path}: user {user}")))?;
                users.entry(user).or_insert(entry);
            }
        }
        Ok(Self(users))
    }

    /// Returns the user's roles if the password is right.
    pub fn roles(&self, user: &str, password: &str) -> Option<&[String]> {
        let (expected, roles) = self.0.get(user)?;
        let is_right = match expected {
            Password::Plain(expected) => secrets_match(expected, password.as_bytes()),
            Password::Md5(expected) => {
                let digest = hex::encode(Md5::digest(password));
                secrets_match(expected.as_bytes(), digest.as_bytes())
            }
        };
        (is_right && !password.is_empty()).then_some(roles)
    }
}

/// Parses Jetty's `password,role,…`, where the password may have a scheme such as `MD5:`.
fn jetty_entry(value: &str) -> Result<(Password, Vec<String>)> {
    let mut parts = value.split(',').map(str::trim);
    let text = parts.next().unwrap_or_default();
    let password = match text.split_once(':') {
        Some(("MD5", digest)) => Password::Md5(digest.to_ascii_lowercase()),
        Some(("OBF", code)) => {
            Password::Plain(deobfuscate(code).ok_or_else(|| misconfigured("the OBF password is malformed"))?)
        }
        Some((scheme @ ("CRYPT" | "MD"), _)) => {
            return Err(misconfigured(format!(
                "{scheme} passwords are not supported; use MD5, OBF or plain text"
            )));
        }
        _ => Password::Plain(text.into()),
    };
    Ok((password, parts.map(str::to_owned).collect()))
}

/// Decodes one of Jetty's `OBF:` passwords. Each byte is four digits in base 36, preceded by `U` if the byte is not
/// ASCII.
fn deobfuscate(mut code: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !code.is_empty() {
        let is_wide = code.starts_with('U');
        let (digits, rest) = code[usize::from(is_wide)..].split_at_checked(4)?;
        let number = i32::from_str_radix(digits, 36).ok()?;
        bytes.push(if is_wide { number >> 8 } else { (number / 256 + number % 256 - 254) / 2 } as u8);
        code = rest;
    }
    Some(bytes)
}
