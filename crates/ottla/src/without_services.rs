//! Replaces the commands and settings that need the feature `services` in a build without it.
//!
//! Invariant: each is an error that names the feature.

use base::config::Properties;

use crate::error::{CommandError, SettingsError};

/// Fails if `ottla.services` names a service, or if a service has a setting.
pub fn refuse_settings(properties: &Properties) -> Result<(), SettingsError> {
    const PREFIXES: [&str; 5] =
        ["ottla.registry.", "ottla.connect.", "ottla.sql.", "ottla.proxy.", "ottla.console."];
    let is_none = |name: &str| ["", "none"].contains(&name.trim());
    for (name, value) in properties {
        if name == "ottla.services" && !value.to_lowercase().split(',').all(is_none) {
            return Err(SettingsError::NotBuilt(
                commands::needs_services(format_args!("{name}={value}")).message,
            ));
        }
        if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            return Err(SettingsError::NotBuilt(commands::needs_services(name).message));
        }
    }
    Ok(())
}

fn refuse(command: &str) -> Result<(), CommandError> {
    Err(SettingsError::NotBuilt(commands::needs_services(format_args!("ottla {command}")).message).into())
}

pub mod standalone {
    pub fn registry(_: &[String]) -> Result<(), super::CommandError> {
        super::refuse("registry")
    }

    pub fn web(name: &str, _: super::Properties) -> Result<(), super::CommandError> {
        super::refuse(name)
    }
}

pub mod connect {
    pub fn run(name: &str, _: &[String]) -> std::process::ExitCode {
        crate::exit_code(super::refuse(name))
    }
}

pub mod demo {
    pub fn run(_: &[String]) -> std::process::ExitCode {
        crate::exit_code(super::refuse("demo"))
    }
}

pub mod sql {
    pub fn run(_: &[String]) -> std::process::ExitCode {
        crate::exit_code(super::refuse("sql"))
    }
}
