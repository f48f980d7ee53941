//! `sync.topic.acls.enabled`: gives the copies the ACLs of their source topics, except for the permission to write.

use client::{Admin, ErrorCode};
use connect::{Error, Result};
use security::acl::{Acl, AclFilter, Operation, PatternType, PermissionType, ResourceType};

use super::replication_policy::Policy;

/// Copies the ACLs. As in Apache Kafka, only ACLs with literal names are copied, and no ACL is deleted.
pub(super) async fn sync(source: &Admin, target: &Admin, policy: &Policy) -> Result<()> {
    let acls = match source.describe_acls(AclFilter::any()).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => return Ok(()),
        acls => acls.map_err(failed)?,
    };
    let copies: Vec<_> = acls.into_iter().filter_map(|acl| for_copy(acl, policy)).collect();
    if copies.is_empty() {
        return Ok(());
    }
    target.create_acls(&copies).await.map_err(failed)
}

fn failed(error: client::Error) -> Error {
    Error::from(error).within("sync.topic.acls.enabled")
}

fn for_copy(mut acl: Acl, policy: &Policy) -> Option<Acl> {
    // The wildcard would also cover the target's own topics.
    if (acl.resource_type, acl.pattern) != (ResourceType::Topic, PatternType::Literal)
        || acl.name == "*"
        || !policy.takes(&acl.name)
    {
        return None;
    }

    acl.operation = match (acl.permission, acl.operation) {
        (PermissionType::Allow, Operation::Write) => return None,
        (PermissionType::Allow, Operation::All) => Operation::Read,
        (_, other) => other,
    };
    acl.name = policy.copy(&acl.name);
    Some(acl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_can_be_read_but_not_written() {
        let settings = crate::common::testing::properties(&[
            ("source.cluster.alias", "a"),
            ("source.cluster.bootstrap.servers", "h"),
            ("target.cluster.bootstrap.servers", "h"),
        ]);
        let policy =
            Policy::of(&connect::Config::parse(&[crate::mirror::source::PLUGIN.keys], &settings).unwrap())
                .unwrap();
        let allow = |name: &str, operation| {
            Acl::new(
                (ResourceType::Topic, name.to_owned(), PatternType::Literal),
                ("User:u".to_owned(), "*".to_owned(), operation, PermissionType::Allow),
            )
        };
        assert_eq!(for_copy(allow("t", Operation::All), &policy), Some(allow("a.t", Operation::Read)));
        assert_eq!(for_copy(allow("t", Operation::Write), &policy), None);
        assert_eq!(for_copy(allow("*", Operation::Read), &policy), None);
    }
}
