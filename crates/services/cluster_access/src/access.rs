//! SCRAM users, ACLs and quotas.

use std::collections::BTreeMap;

use client::admin::acl::{self, Acl, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use client::admin::{QuotaEntity, ScramMechanism};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::{Error, ErrorKind, Result, Session};

const ITERATIONS: i32 = 4096;

/// A user with a SCRAM password.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct User {
    /// The name, without `User:`.
    pub name: String,
    /// The mechanisms that have a password.
    pub mechanisms: Vec<&'static str>,
}

/// An ACL, as it is listed and as backups store it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AclRow {
    /// Such as `User:alice`.
    pub principal: String,
    /// Whether the ACL allows or denies.
    pub permission: String,
    /// The operation that is allowed or denied.
    pub operation: String,
    /// The type of the resource.
    pub resource_type: String,
    /// The resource's name, or its prefix.
    pub name: String,
    /// Whether the name is literal or a prefix.
    pub pattern: String,
    /// The client's address, or `*`.
    pub host: String,
}

/// One quota of an entity, as it is listed and as backups store it. The journal of a restore identifies a quota by
/// this JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QuotaRow {
    /// Such as `producer_byte_rate`.
    pub quota: String,
    /// The limit, or `None` if it is not finite, which JSON cannot express.
    pub value: Option<f64>,
    /// The entity's user, or `<default>`.
    pub user: Option<String>,
    /// The entity's client id, or `<default>`.
    pub client_id: Option<String>,
    /// The entity's IP address, or `<default>`.
    pub ip: Option<String>,
}

/// Lists the users that have a SCRAM password.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn users(session: &Session) -> Result<Vec<User>> {
    let users = session.admin().await?.describe_scram_users().await?.into_iter();
    Ok(users
        .map(|(name, hashes)| User { name, mechanisms: hashes.keys().map(|hash| hash.name()).collect() })
        .collect())
}

/// Creates a user or replaces the password, for both SCRAM mechanisms, so that no old password stays valid.
///
/// # Errors
/// An empty password, or the cluster's reason to refuse it.
pub async fn set_password(session: &Session, name: &str, password: &str) -> Result<()> {
    if password.is_empty() {
        return Err(Error::invalid("The password is empty."));
    }
    for mechanism in ScramMechanism::ALL {
        session.admin().await?.set_scram_password(name, mechanism, password, ITERATIONS).await?;
    }
    Ok(())
}

/// Deletes a user's passwords. The user's ACLs stay.
///
/// # Errors
/// The user does not exist, or the cluster refuses.
pub async fn delete_user(session: &Session, name: &str) -> Result<()> {
    let admin = session.admin().await?;
    let hashes = admin
        .describe_scram_users()
        .await?
        .remove(name)
        .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("User '{name}' does not exist.")))?;
    for mechanism in hashes.into_keys() {
        admin.delete_scram_password(name, mechanism).await?;
    }
    Ok(())
}

/// Lists all ACLs, in the form that [`create_acls`] and [`delete_acls`] take.
///
/// # Errors
/// The cluster has no authorizer, or the principal may not describe it.
pub async fn acls(session: &Session) -> Result<Vec<AclRow>> {
    let mut acls = session.admin().await?.describe_acls(AclFilter::any()).await.map_err(with_remedy)?;
    acls.sort_by_key(|acl| (acl.principal.clone(), acl.resource_type, acl.name.clone(), acl.operation));
    Ok(acls.into_iter().map(acl_row).collect())
}

fn with_remedy(cause: client::Error) -> Error {
    let has_no_authorizer = cause.code() == Some(client::ErrorCode::SECURITY_DISABLED);
    let mut error = Error::from(cause);
    if has_no_authorizer {
        error.message = format!(
            "{}. ACLs need authorizer.class.name on every node; `ottla cluster --secure` starts a local cluster with them.",
            error.message.trim_end_matches('.')
        );
    }
    error
}

/// Converts an ACL to the form that [`acls`] lists.
pub fn acl_row(acl: Acl) -> AclRow {
    AclRow {
        principal: acl.principal,
        permission: acl.permission.name().to_owned(),
        operation: acl.operation.name().to_owned(),
        resource_type: acl.resource_type.name().to_owned(),
        name: acl.name,
        pattern: acl.pattern.name().to_owned(),
        host: acl.host,
    }
}

/// Parses one exact ACL, after applying `clean` to each field. `ANY` and `MATCH` are refused, because as a filter for
/// deletion they would match other ACLs too.
fn parse_acl(row: &Json, clean: fn(&str) -> &str) -> Result<Acl> {
    let text = |field: &str, default: &'static str| {
        row[field].as_str().map(clean).filter(|text| !text.is_empty()).unwrap_or(default)
    };
    fn code<T>(field: &str, text: &str, parse: fn(&str) -> Option<T>) -> Result<T> {
        let is_filter = ["any", "match"].contains(&&*text.to_lowercase());
        parse(text)
            .filter(|_| !is_filter)
            .ok_or_else(|| Error::invalid(format!("'{text}' is not a valid {field}.")))
    }

    let resource_type = code("resource type", text("resource_type", ""), ResourceType::parse)?;
    let name = text("name", if resource_type == ResourceType::Cluster { acl::CLUSTER } else { "" });
    let principal = text("principal", "");
    if name.is_empty() || principal.is_empty() {
        return Err(Error::invalid("An ACL needs a principal and the name of a resource."));
    }

    Ok(Acl::new(
        (resource_type, name.to_owned(), code("pattern", text("pattern", "literal"), PatternType::parse)?),
        (
            if principal.contains(':') { principal.to_owned() } else { format!("User:{principal}") },
            text("host", acl::WILDCARD).to_owned(),
            code("operation", text("operation", ""), Operation::parse)?,
            code("permission", text("permission", "allow"), PermissionType::parse)?,
        ),
    ))
}

/// Creates ACLs, and returns a warning for each topic name that matches nothing. A principal without a type is a user.
///
/// # Errors
/// An invalid ACL, a denial that would deny nothing, or the cluster's reason to refuse it.
pub async fn create_acls(session: &Session, rows: &[Json]) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for row in rows {
        let Acl { resource_type, name, permission, .. } = parse_acl(row, str::trim)?;
        if resource_type == ResourceType::Topic && name != acl::WILDCARD && name.contains([',', '*']) {
            let message = format!(
                "No topic can have the name '{name}'. Give each topic its own ACL, or use a prefixed one."
            );
            if permission == PermissionType::Deny {
                return Err(Error::invalid(message));
            }
            warnings.push(message);
        }
    }
    warnings.dedup();

    create_cleaned_acls(session, rows, str::trim).await?;
    Ok(warnings)
}

/// Creates the ACLs that [`acls`] listed. Spaces around a name are part of it.
///
/// # Errors
/// Those of [`create_acls`].
pub async fn create_listed_acls(session: &Session, rows: &[AclRow]) -> Result<()> {
    let rows: Vec<_> = rows.iter().map(|row| json!(row)).collect();
    create_cleaned_acls(session, &rows, |text| text).await
}

async fn create_cleaned_acls(session: &Session, rows: &[Json], clean: fn(&str) -> &str) -> Result<()> {
    let acls = rows.iter().map(|row| parse_acl(row, clean)).collect::<Result<Vec<_>>>()?;
    session.admin().await?.create_acls(&acls).await.map_err(with_remedy)
}

/// Returns those of these ACLs that exist.
///
/// # Errors
/// Those of [`delete_acls`].
pub async fn existing_acls(session: &Session, rows: &[Json]) -> Result<Vec<AclRow>> {
    let wanted =
        rows.iter().map(|row| parse_acl(row, |text| text).map(acl_row)).collect::<Result<Vec<_>>>()?;
    let mut found = acls(session).await?;
    found.retain(|row| wanted.contains(row));
    if found.is_empty() { Err(Error::new(ErrorKind::NotFound, "There is no such ACL.")) } else { Ok(found) }
}

/// Deletes exactly these ACLs, and returns how many existed.
///
/// # Errors
/// An invalid ACL, none that exists, or the cluster's reason to refuse it.
pub async fn delete_acls(session: &Session, rows: &[Json]) -> Result<usize> {
    let filter = |row| {
        parse_acl(row, |text| text).map(|acl| {
            AclFilter::new(
                (acl.resource_type, Some(acl.name), acl.pattern),
                (Some(acl.principal), Some(acl.host), acl.operation, acl.permission),
            )
        })
    };
    let filters = rows.iter().map(filter).collect::<Result<Vec<_>>>()?;
    match session.admin().await?.delete_acls(&filters).await.map_err(with_remedy)? {
        0 => Err(Error::new(ErrorKind::NotFound, "There is no such ACL.")),
        count => Ok(count),
    }
}

/// Stands for the default entity in the rows of quotas.
const DEFAULT: &str = "<default>";
const ENTITIES: [(&str, &str); 3] = [("user", "user"), ("client_id", "client-id"), ("ip", "ip")];

/// Lists the quotas, one row for each entity and quota.
///
/// # Errors
/// The principal may not describe the cluster's configuration.
pub async fn quotas(session: &Session) -> Result<Vec<QuotaRow>> {
    Ok(quota_rows(session.admin().await?.describe_client_quotas().await?))
}

/// Returns whether the entity has an empty name or the name `<default>`, so that [`set_quota`] would take its row for
/// another entity's.
pub fn is_ambiguous(entity: &QuotaEntity) -> bool {
    entity.values().flatten().any(|name| ["", DEFAULT].contains(&name.as_str()))
}

/// Converts quotas to the form that [`quotas`] lists.
pub fn quota_rows(entities: BTreeMap<QuotaEntity, BTreeMap<String, f64>>) -> Vec<QuotaRow> {
    let mut rows = Vec::new();
    for (entity, quotas) in entities {
        let name = |kind: &str| entity.get(kind).map(|name| name.as_deref().unwrap_or(DEFAULT).to_owned());
        for (quota, value) in quotas {
            rows.push(QuotaRow {
                quota,
                value: value.is_finite().then_some(value),
                user: name("user"),
                client_id: name("client-id"),
                ip: name("ip"),
            });
        }
    }
    rows
}

/// Sets the quota that a row of [`quotas`] names, or removes it if there is no value.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn set_quota(session: &Session, row: &Json, value: Option<f64>) -> Result<()> {
    let part = |(field, kind): (&str, &str)| {
        let name = row[field].as_str().filter(|name| !name.is_empty())?;
        Some((kind.to_owned(), (name != DEFAULT).then(|| name.to_owned())))
    };
    let entity: QuotaEntity = ENTITIES.into_iter().filter_map(part).collect();
    if entity.is_empty() {
        return Err(Error::invalid("A quota needs a user, a client id or an IP address."));
    }
    Ok(session
        .admin()
        .await?
        .alter_client_quotas(entity, &[(row["quota"].as_str().unwrap_or_default(), value)])
        .await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_has_the_json_that_backups_and_journals_store() {
        for (value, text) in [(1024.0, "1024.0"), (f64::INFINITY, "null")] {
            let entity = [("user".to_owned(), None), ("client-id".to_owned(), Some("c".to_owned()))].into();
            let row = quota_rows([(entity, [("q".to_owned(), value)].into())].into()).remove(0);
            let stored =
                format!(r#"{{"quota":"q","value":{text},"user":"<default>","client_id":"c","ip":null}}"#);
            assert_eq!(json!(row).to_string(), stored);
            assert_eq!(serde_json::from_str::<QuotaRow>(&stored).unwrap(), row);
        }
    }
}
