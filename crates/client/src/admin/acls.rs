//! Access control lists. A call with several items returns the first error; the other items may have
//! succeeded.

use protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use protocol::messages::describe_acls_request::DescribeAclsRequest;
use security::acl::{Acl, AclFilter};

use super::Admin;
use crate::boxed::BoxFuture;
use crate::error::{Error, Result};

impl Admin {
    /// Creates ACLs. Creating one that already exists succeeds.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<()> {
        let creations = acls.iter().cloned().map(|acl| AclCreation {
            resource_type: acl.resource_type as i8,
            resource_name: acl.name,
            resource_pattern_type: acl.pattern as i8,
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        });

        self.request("creating ACLs", CreateAclsRequest { creations: creations.collect() }, |response| {
            response
                .results
                .into_iter()
                .try_for_each(|result| Error::check(result.error_code, result.error_message))
        })
        .await
    }

    /// Returns the ACLs that a filter selects, sorted.
    pub async fn describe_acls(&self, filter: AclFilter) -> Result<Vec<Acl>> {
        self.describe_acls_boxed(filter).await
    }

    /// The body of `describe_acls`, as a boxed future. Returns the ACLs that `filter` selects, sorted.
    fn describe_acls_boxed(&self, filter: AclFilter) -> BoxFuture<'_, Result<Vec<Acl>>> {
        Box::pin(async move {
            let request = DescribeAclsRequest {
                resource_type_filter: filter.resource_type as i8,
                resource_name_filter: filter.name,
                pattern_type_filter: filter.pattern as i8,
                principal_filter: filter.principal,
                host_filter: filter.host,
                operation: filter.operation as i8,
                permission_type: filter.permission as i8,
            };

            self.request("describing ACLs", request, |response| {
                let mut acls = Vec::new();
                for resource in response.resources {
                    let pattern = (resource.resource_type, resource.resource_name, resource.pattern_type);
                    acls.extend(resource.acls.into_iter().map(|acl| {
                        Acl::from_codes(
                            pattern.clone(),
                            (acl.principal, acl.host, acl.operation, acl.permission_type),
                        )
                    }));
                }

                acls.sort();
                Error::check(response.error_code, response.error_message).map(|()| acls)
            })
            .await
        })
    }

    /// Deletes the ACLs that the filters select and returns the number of matches.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<usize> {
        let filters = filters.iter().cloned().map(|filter| DeleteAclsFilter {
            resource_type_filter: filter.resource_type as i8,
            resource_name_filter: filter.name,
            pattern_type_filter: filter.pattern as i8,
            principal_filter: filter.principal,
            host_filter: filter.host,
            operation: filter.operation as i8,
            permission_type: filter.permission as i8,
        });

        self.request("deleting ACLs", DeleteAclsRequest { filters: filters.collect() }, |response| {
            response
                .filter_results
                .into_iter()
                .map(|result| {
                    Error::check(result.error_code, result.error_message)?;
                    result
                        .matching_acls
                        .into_iter()
                        .map(|acl| Error::check(acl.error_code, acl.error_message).map(|()| 1))
                        .sum::<Result<usize>>()
                })
                .sum()
        })
        .await
    }
}

impl Admin {
    /// Returns the settings `super.users` and `allow.everyone.if.no.acl.found` of one broker. Returns `None` if they
    /// cannot be read, as on Apache Kafka, which does not reveal them.
    pub async fn authorizer_policy(&self) -> Option<security::acl::Policy> {
        use base::config::health_keys::{ALLOW_EVERYONE, SUPER_USERS};

        let broker = *self.cluster().metadata().brokers.keys().next()?;
        let configs = self.describe_broker_configs(broker, &[SUPER_USERS, ALLOW_EVERYONE]).await.ok()?;
        let value = |name| configs.iter().find(|config| config.name == name)?.value.as_deref();

        let mut policy = security::acl::Policy::default();
        policy.super_users = value(SUPER_USERS)?.lines().map(str::to_owned).collect();
        policy.allows_unprotected = value(ALLOW_EVERYONE)? == "true";
        Some(policy)
    }
}
