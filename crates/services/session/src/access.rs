//! SCRAM users, ACLs and quotas.

use std::collections::BTreeMap;

use client::admin::acl::{self, Acl, AclFilter, Operation, PatternType, PermissionType, ResourceType};
use client::admin::{QuotaEntity, ScramMechanism};
use serde_json::{Value as Json, json};

use crate::{Error, ErrorKind, Result, Session};

const ITERATIONS: i32 = 4096;

/// Lists the users that have a SCRAM password.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn users(session: &Session) -> Result<Vec<Json>> {
    let users = session.admin().await?.describe_scram_users().await?.into_iter();
    Ok(users.map(|(name, hashes)| json!({"name": name, "mechanisms": hashes.keys().map(|hash| hash.name()).collect::<Vec<_>>()})).collect())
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
pub async fn acls(session: &Session) -> Result<Vec<Json>> {
    let mut acls = session.admin().await?.describe_acls(AclFilter::any()).await?;
    acls.sort_by_key(|acl| (acl.principal.clone(), acl.resource_type, acl.name.clone(), acl.operation));
    Ok(acls.into_iter().map(acl_row).collect())
}

/// Converts an ACL to the form that [`acls`] lists.
pub fn acl_row(acl: Acl) -> Json {
    json!({
        "principal": acl.principal, "permission": acl.permission.name(), "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(), "name": acl.name, "pattern": acl.pattern.name(), "host": acl.host,
    })
}

/// Reads one exact ACL. `ANY` and `MATCH` are refused, so that deleting it deletes no other.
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
    let (name, principal) = (
        text("name", if resource_type == ResourceType::Cluster { acl::CLUSTER } else { "" }),
        text("principal", ""),
    );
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

/// Creates ACLs. A principal without a type is a user.
///
/// # Errors
/// An invalid ACL, or the cluster's reason to refuse it.
pub async fn create_acls(session: &Session, rows: &[Json]) -> Result<()> {
    for row in rows {
        let Acl { resource_type, name, .. } = parse_acl(row, str::trim)?;
        if resource_type == ResourceType::Topic && name != acl::WILDCARD && name.contains([',', '*']) {
            return Err(Error::invalid(format!(
                "No topic can have the name '{name}'. Give each topic its own ACL, or use a prefixed one."
            )));
        }
    }
    create_cleaned_acls(session, rows, str::trim).await
}

/// Creates the ACLs that [`acls`] listed. Spaces around a name are part of it.
///
/// # Errors
/// Those of [`create_acls`].
pub async fn create_listed_acls(session: &Session, rows: &[Json]) -> Result<()> {
    create_cleaned_acls(session, rows, |text| text).await
}

async fn create_cleaned_acls(session: &Session, rows: &[Json], clean: fn(&str) -> &str) -> Result<()> {
    let acls = rows.iter().map(|row| parse_acl(row, clean)).collect::<Result<Vec<_>>>()?;
    Ok(session.admin().await?.create_acls(&acls).await?)
}

/// Returns those of these ACLs that exist.
///
/// # Errors
/// Those of [`delete_acls`].
pub async fn existing_acls(session: &Session, rows: &[Json]) -> Result<Vec<Json>> {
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
    match session.admin().await?.delete_acls(&filters).await? {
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
pub async fn quotas(session: &Session) -> Result<Vec<Json>> {
    Ok(quota_rows(session.admin().await?.describe_client_quotas().await?))
}

/// Returns whether [`set_quota`] would take the entity's row for that of another entity.
pub fn is_ambiguous(entity: &QuotaEntity) -> bool {
    entity.values().flatten().any(|name| ["", DEFAULT].contains(&name.as_str()))
}

/// Converts quotas to the form that [`quotas`] lists.
pub fn quota_rows(entities: BTreeMap<QuotaEntity, BTreeMap<String, f64>>) -> Vec<Json> {
    let mut rows = Vec::new();
    for (entity, quotas) in entities {
        for (quota, value) in quotas {
            let mut row = json!({"quota": quota, "value": value});
            for (field, kind) in ENTITIES {
                row[field] = entity.get(kind).map(|name| name.as_deref().unwrap_or(DEFAULT)).into();
            }
            rows.push(row);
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
        Some((
            kind.to_owned(),
            Some(row[field].as_str().filter(|name| !name.is_empty())?.to_owned())
                .filter(|name| name != DEFAULT),
        ))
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
