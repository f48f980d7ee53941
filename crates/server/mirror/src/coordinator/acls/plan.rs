//! Decides which ACLs a mirror adds and removes.
//!
//! Invariants, checked by `each_step_keeps_the_decisions_of_each_owner`:
//! - A resource that the source owns gets the source's decisions.
//! - The decisions for a resource that was handed over do not change.
//! - Any other resource gets no ACL, except by `acls.wide.include`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use reports::mirrors::Settings;
use security::acl::{Acl, PermissionType, ResourceType};

use super::scope::{Resource, Scope, covering, is_pattern};
use crate::coordinator::note;
use crate::coordinator::ownership::{GroupOwners, Owner};

/// What a plan is computed from: the ACLs of both clusters, and the owners of topics and groups.
pub(super) struct Input<'a> {
    pub(super) settings: &'a Settings,
    /// The source's ACLs that `acls.include` and `acls.exclude` select.
    pub(super) source: BTreeSet<Acl>,
    /// The ACLs that this mirror has created, with the second halves of their ids.
    pub(super) copies: BTreeMap<Acl, u64>,
    /// The other ACLs of this cluster.
    pub(super) own: BTreeSet<Acl>,
    /// The mirror's topics, with those that it is about to create.
    pub(super) topics: BTreeMap<&'a str, Owner>,
    /// Whether a topic that neither cluster has would be mirrored.
    pub(super) is_future_topic: &'a dyn Fn(&str) -> bool,
    pub(super) groups: &'a GroupOwners,
}

#[derive(Debug, PartialEq)]
pub(super) enum Change {
    Add(Acl),
    Remove(Acl),
}

impl Change {
    pub(super) fn acl(&self) -> &Acl {
        match self {
            Self::Add(acl) | Self::Remove(acl) => acl,
        }
    }
}

pub(super) struct Plan {
    /// The changes, in an order in which no step grants or denies what neither the old nor the new ACLs do.
    pub(super) changes: Vec<Change>,
    pub(super) notes: Vec<String>,
}

/// Computes the copies that this cluster should have, and the changes that lead there from the present copies.
pub(super) fn plan(input: &Input<'_>) -> Plan {
    let scope = Scope::new(input);
    let mut wanted = handed_over(input, &scope);

    // An ACL that `acls.wide.include` allows is copied as it is, unless the clients of promoted topics may depend on
    // it.
    let is_unchanged = |acl: &&Acl| input.is_wide_allowed(acl) && !serves_promoted(&scope, acl);
    wanted.extend(input.source.iter().filter(is_unchanged).cloned());

    // Each other ACL of the source is narrowed to the resources that the source still owns.
    for acl in &input.source {
        if wanted.contains(acl) {
            continue;
        }
        for copy in narrowed(&scope, acl, Owner::Source) {
            // The copy of a prefix already covers the transactional ids within it.
            if copy != *acl && is_implied(&copy, &wanted) {
                continue;
            }
            // After a reversal, the narrowed copies of this cluster's own ACLs would come back and outlive them. So a
            // copy that an ACL of this cluster already implies is kept if it exists, but is not added.
            if input.copies.contains_key(&copy) || !is_implied(&copy, &input.own) {
                wanted.insert(copy);
            }
        }
    }

    let added = wanted.iter().filter(|acl| !input.exists(acl)).cloned().map(Change::Add);
    let removed = input.copies.keys().filter(|acl| !wanted.contains(*acl)).cloned().map(Change::Remove);
    let mut changes: Vec<Change> = added.chain(removed).collect();

    // Denials are added first and removed last, so that no step in between allows what should be denied.
    changes.sort_by_key(|change| match (change, change.acl().permission) {
        (Change::Add(_), PermissionType::Deny) => 0,
        (Change::Add(_), _) => 1,
        (Change::Remove(_), PermissionType::Allow) => 2,
        (Change::Remove(_), _) => 3,
    });
    Plan { changes, notes: notes(input, &scope, &wanted) }
}

/// Returns the ACLs of this cluster that would be copies, had it never been the source. ACLs on the cluster resource
/// are left out, because its brokers and operators may depend on them.
///
/// A grant that the source lacks is included if the source must have had a copy, and so has revoked it since it took
/// over. A DENY that the source lacks is not included: deleting a DENY by mistake would open a resource.
pub(super) fn adoptable(mut input: Input<'_>) -> BTreeSet<Acl> {
    let scope = Scope::new(&input);
    let was_copied =
        |acl: &&Acl| input.is_selected(acl) && (input.is_wide_allowed(acl) || serves_mirrored(&scope, acl));
    let revoked: Vec<Acl> =
        input.only_here().filter(|acl| is_grant(acl)).filter(was_copied).cloned().collect();
    input.source.extend(revoked);

    let shared =
        input.own.intersection(&input.source).filter(|acl| acl.resource_type != ResourceType::Cluster);
    let mut shared: BTreeSet<Acl> = shared.cloned().collect();

    // The shared ACLs are treated as copies, and only those that the resulting plan leaves alone are adopted.
    input.own.retain(|acl| !shared.contains(acl));
    input.copies.extend(shared.iter().map(|acl| (acl.clone(), 0)));
    for change in plan(&input).changes {
        shared.remove(change.acl());
    }
    shared
}

impl Input<'_> {
    fn exists(&self, acl: &Acl) -> bool {
        self.copies.contains_key(acl) || self.own.contains(acl)
    }

    /// Returns this cluster's own ACLs that the source lacks.
    fn only_here(&self) -> impl Iterator<Item = &Acl> {
        self.own.iter().filter(|acl| !is_implied(acl, &self.source))
    }

    fn is_selected(&self, acl: &Acl) -> bool {
        self.settings.acls.selects(&[&acl.name, &acl.principal])
    }

    fn is_wide_allowed(&self, acl: &Acl) -> bool {
        self.settings.wide_acls.matches(&acl.name) || self.settings.wide_acls.matches(&acl.principal)
    }
}

/// Returns the copies that stay whatever the source has, because a promotion has handed their resources over.
fn handed_over(input: &Input<'_>, scope: &Scope) -> BTreeSet<Acl> {
    let mut kept = BTreeSet::new();
    for acl in input.copies.keys().filter(|acl| serves_promoted(scope, acl)) {
        // A transactional id's ACL is kept whole, because nothing says which ids the moved producers use.
        if input.is_wide_allowed(acl) || acl.resource_type == ResourceType::TransactionalId {
            kept.insert(acl.clone());
        } else {
            kept.extend(narrowed(scope, acl, Owner::Destination));
        }
    }
    kept
}

/// Returns whether the clients of promoted topics may depend on `acl`.
fn serves_promoted(scope: &Scope, acl: &Acl) -> bool {
    if scope.covered_by(acl).any(|(_, owner)| owner == Owner::Destination) {
        return true;
    }
    is_pattern(acl)
        && acl.resource_type != ResourceType::Topic
        && scope.owner_of_principal(acl) == Some(Owner::Destination)
}

/// Returns an ACL like `acl` for each resource of `owner` that it covers.
fn narrowed(scope: &Scope, acl: &Acl, owner: Owner) -> impl Iterator<Item = Acl> {
    let resources = scope.covered_by(acl).filter(move |(_, actual)| *actual == owner);
    resources.map(|(resource, _)| with_resource(acl, resource.clone()))
}

fn with_resource(acl: &Acl, resource: Resource) -> Acl {
    Acl::new(resource, (acl.principal.clone(), acl.host.clone(), acl.operation, acl.permission))
}

/// Returns whether `acls` has `acl`, or the same for a wider pattern.
fn is_implied(acl: &Acl, acls: &BTreeSet<Acl>) -> bool {
    covering(acl).any(|resource| acls.contains(&with_resource(acl, resource)))
}

/// Returns whether `acl` applies to a resource that the source owns.
fn serves_mirrored(scope: &Scope, acl: &Acl) -> bool {
    scope.covered_by(acl).any(|(_, owner)| owner == Owner::Source)
}

fn is_grant(acl: &Acl) -> bool {
    acl.permission == PermissionType::Allow
}

/// Returns whether an ACL of this cluster would affect the source's clients when they move here.
fn awaits_clients(input: &Input<'_>, scope: &Scope, acl: &Acl) -> bool {
    let is_of_client =
        acl.resource_type != ResourceType::Topic && scope.owner_of_principal(acl) == Some(Owner::Source);
    let is_wide = input.is_wide_allowed(acl) && input.topics.values().any(|owner| *owner == Owner::Source);
    input.is_selected(acl) && (is_of_client || is_wide || serves_mirrored(scope, acl))
}

/// Returns the notes about ACLs that differ between the clusters, or that reach beyond the mirror.
fn notes(input: &Input<'_>, scope: &Scope, wanted: &BTreeSet<Acl>) -> Vec<String> {
    // A wide ACL is on a pattern or on the cluster, and is not confined to the mirror's resources. `wanted` are the
    // copies that this cluster should have.
    let is_wide = |acl: &Acl| {
        scope.owner(acl).is_none() && (is_pattern(acl) || acl.resource_type == ResourceType::Cluster)
    };
    let is_relevant = |acl: &Acl| {
        acl.resource_type == ResourceType::Cluster
            || scope.owner_of_principal(acl).is_some()
            || scope.covered_by(acl).next().is_some()
    };
    let is_extra_grant = |acl: &Acl| is_grant(acl) && serves_mirrored(scope, acl);
    let is_handed_over = |acl: &Acl| {
        scope.owner(acl) == Some(Owner::Destination)
            || input.is_wide_allowed(acl) && serves_promoted(scope, acl)
    };
    let missing = || input.source.iter().filter(|acl| !wanted.contains(*acl) && !input.exists(acl));
    let wide_copies = || input.copies.keys().filter(|acl| is_wide(acl));

    let notes = [
        note(
            "these ACLs of the source apply here only to mirrored topics and their groups; for more, create them \
             here, or set acls.wide.include before a promotion",
            missing().filter(|acl| is_wide(acl) && is_relevant(acl) && !input.is_wide_allowed(acl)),
        ),
        note(
            "these ACLs of the source are not copied, because a promotion has handed over their resources",
            missing().filter(|acl| is_handed_over(acl)),
        ),
        note(
            "these copied ACLs reach beyond the mirror's topics and groups",
            wide_copies().filter(|acl| !serves_promoted(scope, acl)),
        ),
        note(
            "these copied ACLs reach beyond the promoted topics, and stay if the source deletes them",
            wide_copies().filter(|acl| serves_promoted(scope, acl)),
        ),
        note(
            "these ACLs of this cluster grant more on mirrored topics or their groups than the source does",
            input.only_here().filter(|acl| is_extra_grant(acl)),
        ),
        note(
            "only this cluster has these ACLs; delete those that must not apply after a promotion or failover",
            input.only_here().filter(|acl| !is_extra_grant(acl) && awaits_clients(input, scope, acl)),
        ),
    ];
    notes.into_iter().flatten().collect()
}
