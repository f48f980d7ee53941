//! ACLs by resource and principal, so that a decision costs a few lookups however many there are.
//!
//! Invariant: no map or list is empty and lists are sorted, so an index equals one built afresh from the same ACLs.

use std::sync::Arc;

use imbl::OrdMap;

use super::{Acl, Operation, PatternType, PermissionType, Policy, ResourceType, Subject, WILDCARD};

type ByPrincipal = OrdMap<Arc<str>, Vec<Arc<Acl>>>;
type ByName = OrdMap<Arc<str>, ByPrincipal>;

/// A set of ACLs. Clones share their structure.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AclIndex(OrdMap<(ResourceType, PatternType), ByName>);

/// The result of looking up the ACLs for one action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision<'a> {
    /// The ACL that matches. A deny ACL takes precedence over an allow ACL.
    ByAcl(&'a Acl),
    /// The resource has ACLs, but none for this action.
    NoMatch,
    /// The resource has no ACLs.
    Unprotected,
}

impl AclIndex {
    /// Adds an ACL. An ACL that is added twice must be removed twice.
    pub fn insert(&mut self, acl: Acl) {
        let names = self.0.entry((acl.resource_type, acl.pattern)).or_default();
        let acls = names
            .entry(acl.name.as_str().into())
            .or_default()
            .entry(acl.principal.as_str().into())
            .or_default();
        acls.insert(acls.partition_point(|other| **other < acl), Arc::new(acl));
    }

    /// Removes an ACL and returns it, if it was present.
    pub fn remove(&mut self, acl: &Acl) -> Option<Arc<Acl>> {
        let kind = (acl.resource_type, acl.pattern);
        let names = self.0.get_mut(&kind)?;
        let principals = names.get_mut(acl.name.as_str())?;
        let acls = principals.get_mut(acl.principal.as_str())?;
        let removed = acls.remove(acls.binary_search_by(|other| other.as_ref().cmp(acl)).ok()?);

        // Maps that have become empty are removed, as the module's invariant demands.
        if acls.is_empty() {
            principals.remove(acl.principal.as_str());
        }
        if principals.is_empty() {
            names.remove(acl.name.as_str());
        }
        if names.is_empty() {
            self.0.remove(&kind);
        }
        Some(removed)
    }

    /// Returns whether the index contains the ACL.
    pub fn contains(&self, acl: &Acl) -> bool {
        let acls = self
            .0
            .get(&(acl.resource_type, acl.pattern))
            .and_then(|names| names.get(acl.name.as_str())?.get(acl.principal.as_str()));
        acls.is_some_and(|acls| acls.binary_search_by(|other| other.as_ref().cmp(acl)).is_ok())
    }

    /// All ACLs; those of one resource pattern are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(OrdMap::values).flat_map(OrdMap::values).flatten().map(Arc::as_ref)
    }

    /// Finds the ACL that decides an action: any ACL that denies it, or else the first that allows it.
    pub fn decide(
        &self,
        subject: &Subject,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        let patterns = self
            .literal(kind, name)
            .into_iter()
            .chain(self.prefixed(kind, name))
            .chain(self.literal(kind, WILDCARD));

        let mut decision = Decision::Unprotected;
        for principals in patterns {
            if decision == Decision::Unprotected {
                decision = Decision::NoMatch;
            }
            for acl in matching(principals, subject, operation) {
                if acl.permission != PermissionType::Allow {
                    return Decision::ByAcl(acl);
                }
                if decision == Decision::NoMatch {
                    decision = Decision::ByAcl(acl);
                }
            }
        }
        decision
    }

    /// Whether the operation is allowed on at least one resource of a type.
    pub fn allows_any(
        &self,
        policy: &Policy,
        subject: &Subject,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        // No real name contains NUL, so a name that ends in NUL stands for any other name with the same prefix.
        let allows = |name: &str| policy.allows(self.decide(subject, operation, kind, name));
        let allows_pattern = |pattern, suffix: &str| {
            self.0.get(&(kind, pattern)).into_iter().flatten().any(|(name, principals)| {
                matching(principals, subject, operation).next().is_some()
                    && allows(&format!("{name}{suffix}"))
            })
        };
        allows("\0")
            || allows_pattern(PatternType::Prefixed, "\0")
            || allows_pattern(PatternType::Literal, "")
    }

    fn literal(&self, kind: ResourceType, name: &str) -> Option<&ByPrincipal> {
        self.0.get(&(kind, PatternType::Literal))?.get(name)
    }

    /// Returns the ACLs of all prefixes of `name`, longest first. Each lookup finds the nearest stored name at or
    /// before the candidate, and the candidate then shrinks to what the two have in common.
    fn prefixed<'a>(&'a self, kind: ResourceType, name: &str) -> impl Iterator<Item = &'a ByPrincipal> {
        let (names, mut end) = (self.0.get(&(kind, PatternType::Prefixed)), Some(name.len()));
        std::iter::from_fn(move || {
            loop {
                let (prefix, principals) = names?.get_prev(&name[..name.floor_char_boundary(end?)])?;
                let common = prefix.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
                if common == prefix.len() {
                    end = common.checked_sub(1);
                    return Some(principals);
                }
                end = Some(common);
            }
        })
    }
}

impl FromIterator<Acl> for AclIndex {
    fn from_iter<I: IntoIterator<Item = Acl>>(acls: I) -> Self {
        let mut index = Self::default();
        for acl in acls {
            index.insert(acl);
        }
        index
    }
}

/// Returns those ACLs of one resource pattern that apply to this subject and operation.
fn matching<'a>(
    principals: &'a ByPrincipal,
    subject: &Subject,
    operation: Operation,
) -> impl Iterator<Item = &'a Acl> {
    let acls = [subject.principal.as_str(), "User:*"]
        .into_iter()
        .filter_map(|principal| principals.get(principal))
        .flatten();
    acls.map(Arc::as_ref).filter(move |acl| {
        covers(acl, operation) && super::host_range::host_matches(&acl.host, &subject.host)
    })
}

/// Returns whether an ACL applies to `operation`. An operation implies another, as `Read` implies `Describe`, only in
/// an ACL that allows it.
fn covers(acl: &Acl, operation: Operation) -> bool {
    use Operation::*;
    let is_implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.operation == All
        || acl.operation == operation
        || (is_implied && acl.permission == PermissionType::Allow)
}
