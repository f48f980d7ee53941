//! `kafka-configs` for users, clients and IP addresses, which have quotas and SCRAM credentials instead of configs.

use base::config::value::Value;
use client::Admin;
use client::admin::{ConfigChange, QuotaEntity, ScramMechanism};
use security::quota::{CLIENT_ID, IP, QuotaType, USER};

use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::Arguments;
use crate::tools::scram::password_and_iterations;

/// The word in flags, the entity type, and the word in descriptions.
type Kind = (&'static str, &'static str, &'static str);
const KINDS: [Kind; 3] =
    [("user", USER, "user-principal"), ("client", CLIENT_ID, "client-id"), ("ip", IP, "ip")];

#[derive(Clone, PartialEq)]
enum Name {
    Exactly(String),
    Default,
    Any,
}

/// The entities that a command line selects.
pub(super) struct Selection(Vec<(Kind, Name)>);

impl Selection {
    /// Returns `None` if the command is about another type of entity.
    pub(super) fn of(arguments: &Arguments) -> Result<Option<Self>> {
        let name = |value: Option<&str>| value.map_or(Name::Default, |name| Name::Exactly(name.to_owned()));
        let mut names = arguments.in_order(&["entity-name", "entity-default"]).into_iter().map(name);

        // A kind has the word of the command line (`.0`) and the entity type of the protocol (`.1`). An entity type
        // without quotas gives `None`.
        let kinds: Vec<_> = arguments
            .each("entity-type")
            .map(|plural| KINDS.into_iter().find(|kind| plural.strip_suffix('s') == Some(kind.0)))
            .collect();
        let mut parts: Vec<_> =
            kinds.iter().flatten().map(|kind| (*kind, names.next().unwrap_or(Name::Any))).collect();

        for kind in KINDS {
            parts.extend(
                arguments
                    .in_order(&[kind.0, &format!("{}-defaults", kind.0)])
                    .into_iter()
                    .map(|value| (kind, name(value))),
            );
        }

        let has_others = kinds.contains(&None)
            || ["topic", "broker", "broker-defaults", "broker-logger", "client-metrics", "group"]
                .iter()
                .any(|flag| arguments.has(flag));
        match parts.iter().map(|(kind, _)| kind.1).collect::<Vec<_>>()[..] {
            [] => Ok(None),
            _ if names.next().is_some() => failed("More entity names specified than entity types"),
            [_] | [USER, CLIENT_ID] | [CLIENT_ID, USER] if !has_others => Ok(Some(Self(parts))),
            _ => failed("Only 'users' and 'clients' entity types may be specified together"),
        }
    }

    fn selects(&self, entity: &QuotaEntity) -> bool {
        let has = |(kind, name): &(Kind, Name)| {
            entity.get(kind.1).is_some_and(|actual| {
                *name == Name::Any || *name == actual.clone().map_or(Name::Default, Name::Exactly)
            })
        };
        entity.len() == self.0.len() && self.0.iter().all(has)
    }

    pub(super) async fn describe(&self, admin: &Admin, console: &mut Console) -> Result<()> {
        for (entity, quotas) in
            admin.describe_client_quotas().await?.iter().filter(|(entity, _)| self.selects(entity))
        {
            let names = KINDS.iter().filter_map(|(_, kind, word)| {
                Some(match entity.get(*kind)? {
                    Some(name) => format!("{word} '{name}'"),
                    None => format!("the default {word}"),
                })
            });
            let quotas = quotas.iter().map(|(key, value)| format!("{key}={}", Value::Double(*value)));
            console.line(format_args!("Quota configs for {} are {}", join(names), join(quotas)));
        }

        // Only users have SCRAM credentials.
        let [((_, USER, _), name @ (Name::Any | Name::Exactly(_)))] = &self.0[..] else { return Ok(()) };
        for (user, credentials) in admin.describe_scram_users().await? {
            if [Name::Any, Name::Exactly(user.clone())].contains(name) {
                let credentials = credentials
                    .iter()
                    .map(|(mechanism, iterations)| format!("{}=iterations={iterations}", mechanism.name()));
                console.line(format_args!(
                    "SCRAM credential configs for user-principal '{user}' are {}",
                    join(credentials)
                ));
            }
        }
        Ok(())
    }

    /// Sets or deletes the quotas and SCRAM credentials of the selected entity. All changes are parsed before the
    /// first is made.
    pub(super) async fn alter(
        &self,
        admin: &Admin,
        changes: &[(String, ConfigChange)],
        console: &mut Console,
    ) -> Result<()> {
        let entity = self.0.iter().map(|(kind, name)| match name {
            Name::Exactly(name) => Ok((kind.1.to_owned(), Some(name.clone()))),
            Name::Default => Ok((kind.1.to_owned(), None)),
            Name::Any => failed("An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"),
        }).collect::<Result<QuotaEntity>>()?;

        if changes.is_empty() {
            return failed(
                "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter",
            );
        }

        let (mut quotas, mut credentials) = (Vec::new(), Vec::new());
        for (key, change) in changes {
            let value = if let ConfigChange::Set(value) = change { Some(value.as_str()) } else { None };
            match (ScramMechanism::from_name(key), &self.0[..]) {
                (Some(mechanism), [((_, USER, _), Name::Exactly(user))]) => {
                    credentials.push((user, mechanism, value.map(password_and_iterations).transpose()?))
                }
                (Some(_), _) => return failed("SCRAM credentials need one named user"),
                (None, _) if QuotaType::from_key(key).is_none() => {
                    return failed(format!(
                        "Only quota and SCRAM credential configs can be altered here. Unexpected config name: {key}"
                    ));
                }
                (None, _) => {
                    let parse = |text: &str| {
                        text.parse().or_else(|_| {
                            failed(format!("Cannot parse quota configuration value for {key}: {text}"))
                        })
                    };
                    quotas.push((key.as_str(), value.map(parse).transpose()?));
                }
            }
        }

        if !quotas.is_empty() {
            admin.alter_client_quotas(entity, &quotas).await?;
        }
        for (user, mechanism, password) in credentials {
            match password {
                Some((password, iterations)) => {
                    admin.set_scram_password(user, mechanism, password, iterations).await?
                }
                None => admin.delete_scram_password(user, mechanism).await?,
            }
        }

        match &self.0[0] {
            ((word, ..), Name::Exactly(name)) => {
                console.line(format_args!("Completed updating config for {word} {name}."))
            }
            ((word, ..), _) => {
                console.line(format_args!("Completed updating default config for {word}s in the cluster."))
            }
        }
        Ok(())
    }
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
