//! Parses SCRAM credentials on the command line. No error message repeats an argument, because the argument holds a
//! password.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use protocol::metadata_record::MetadataRecord;
use security::sasl::scram::{Credential, Hash, ITERATIONS};

use crate::failure::{Result, failed};

/// Parses `MECHANISM=[name=…,password=…]` of `--add-scram`.
pub(super) fn bootstrap_record(argument: &str) -> Result<MetadataRecord> {
    const FORM: &str = "--add-scram takes SCRAM-SHA-256 or SCRAM-SHA-512=[name=NAME,password=PASSWORD], with optional iterations, or salt and saltedpassword in base64.";
    let Some((hash, fields)) = split_argument(argument.trim()) else { return failed(FORM) };
    let Some(name) = fields.get("name").filter(|name| !name.is_empty()) else { return failed(FORM) };

    let decode =
        |key| fields.get(key).map(|text| BASE64_STANDARD.decode(text).or_else(|_| failed(FORM))).transpose();
    let iterations = iterations(fields.get("iterations").copied())?;
    let credential = match (fields.get("password"), decode("salt")?, decode("saltedpassword")?) {
        (Some(password), salt, None) => Credential::from_password(
            hash,
            password,
            &salt.unwrap_or_else(Credential::random_salt),
            iterations,
        ),
        (None, Some(salt), Some(salted)) => Credential::new(hash, &salted, &salt, iterations),
        _ => return failed(FORM),
    };
    Ok(metadata::controller::credential_record(name, hash, credential))
}

fn split_argument(argument: &str) -> Option<(Hash, BTreeMap<&str, &str>)> {
    let (mechanism, fields) = argument.strip_suffix(']')?.split_once("=[")?;
    let fields = fields.split(',').map(|field| {
        let (key, value) = field
            .trim_start()
            .split_once('=')
            .filter(|(key, _)| ["name", "password", "iterations", "salt", "saltedpassword"].contains(key))?;
        Some((key, value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value)))
    });
    Some((Hash::from_name(mechanism)?, fields.collect::<Option<_>>()?))
}

/// Parses `[iterations=N,]password=…` of `kafka-configs`.
pub(super) fn password_and_iterations(value: &str) -> Result<(&str, i32)> {
    let (count, rest) = value
        .strip_prefix("iterations=")
        .and_then(|rest| rest.split_once(','))
        .map_or((None, value), |(count, rest)| (Some(count), rest));
    match rest
        .strip_prefix("password=")
        .filter(|password| !password.is_empty() && !password.contains(",iterations="))
    {
        Some(password) => Ok((password, iterations(count)?)),
        None => failed(
            "Invalid credential property: expected [password=PASSWORD] or [iterations=N,password=PASSWORD]",
        ),
    }
}

fn iterations(text: Option<&str>) -> Result<i32> {
    match text.filter(|text| *text != "-1").map_or(Ok(*ITERATIONS.start()), str::parse) {
        Ok(count) if ITERATIONS.contains(&count) => Ok(count),
        _ => {
            failed(format!("The iterations must be between {} and {}.", ITERATIONS.start(), ITERATIONS.end()))
        }
    }
}
