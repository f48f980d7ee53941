//! The resources to which a mirror narrows the source's ACLs, each with its owner.

use std::collections::{BTreeMap, BTreeSet};

use security::acl::{Acl, Operation, PatternType, PermissionType, ResourceType, WILDCARD};

use super::plan::Input;
use crate::coordinator::ownership::Owner;

const EVERYONE: &str = "User:*";

/// A resource pattern. Only the patterns of transactional ids may be prefixes, because a mirror cannot list those ids.
pub(super) type Resource = (ResourceType, String, PatternType);

/// The resources and principals that belong to a mirror, each with the cluster that owns it.
#[derive(Default)]
pub(super) struct Scope {
    resources: BTreeMap<Resource, Owner>,
    /// The principals that may use one of the mirror's topics.
    clients: BTreeMap<String, Owner>,
    /// The principals that may write to one of the mirror's topics.
    producers: BTreeMap<String, Owner>,
}

impl Scope {
    pub(super) fn new(input: &Input<'_>) -> Self {
        let mut scope = Self::default();
        for (topic, owner) in &input.topics {
            scope.resources.insert(literal(ResourceType::Topic, topic), *owner);
        }
        scope.find_clients(input);
        let copied: BTreeSet<Resource> = input.copies.keys().map(resource_of).collect();
        scope.add_named_resources(input, &copied);
        scope.add_reading_groups(input, &copied);
        scope
    }

    /// Finds the principals that an ACL allows to use the mirror's topics.
    fn find_clients(&mut self, input: &Input<'_>) {
        for acl in input.source.iter().chain(input.copies.keys()).chain(&input.own) {
            if acl.permission != PermissionType::Allow {
                continue;
            }
            let Some(owner) = self.covered_by(acl).map(|(_, owner)| owner).max() else { continue };
            if owner == Owner::Source && !input.source.contains(acl) {
                continue;
            }
            raise(&mut self.clients, acl.principal.clone(), owner);
            if matches!(acl.operation, Operation::Write | Operation::All) {
                raise(&mut self.producers, acl.principal.clone(), owner);
            }
        }
    }

    /// Adds what only ACLs name: transactional ids, groups without offsets, and topics that do not exist yet.
    fn add_named_resources(&mut self, input: &Input<'_>, copied: &BTreeSet<Resource>) {
        let acls = || input.source.iter().chain(input.copies.keys());
        for acl in acls().filter(|acl| acl.permission == PermissionType::Allow && !is_wildcard(acl)) {
            if let Some(owner) = self.owner_of_named(input, acl, copied.contains(&resource_of(acl))) {
                raise(&mut self.resources, resource_of(acl), owner);
            }
        }

        // A prefix of transactional ids must not be copied without the narrower ACLs that make exceptions to it.
        for acl in
            acls().filter(|acl| acl.resource_type == ResourceType::TransactionalId && !is_wildcard(acl))
        {
            let owner = covering(acl).filter_map(|pattern| self.resources.get(&pattern).copied()).max();
            if let Some(owner) = owner {
                self.resources.entry(resource_of(acl)).or_insert(owner);
            }
        }
    }

    /// Returns the owner of a resource that only `acl` names, or `None` if it is not the mirror's. `has_copies` says
    /// that the resource was in the scope before it came to exist here.
    fn owner_of_named(&self, input: &Input<'_>, acl: &Acl, has_copies: bool) -> Option<Owner> {
        let name = acl.name.as_str();
        let owner = self.owner_of_principal(acl);
        match (acl.resource_type, acl.pattern) {
            (ResourceType::TransactionalId, _) => owner,
            (ResourceType::Group, PatternType::Literal) if input.settings.groups.selects(&[name]) => {
                owner.filter(|_| has_copies || !input.groups.at_destination.contains_key(name))
            }
            (ResourceType::Topic, PatternType::Literal) if !input.topics.contains_key(name) => {
                if has_copies && owner == Some(Owner::Destination) && input.settings.topics.selects(&[name]) {
                    owner
                } else if (input.is_future_topic)(name) {
                    owner.or(Some(Owner::Source))
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    fn add_reading_groups(&mut self, input: &Input<'_>, copied: &BTreeSet<Resource>) {
        let groups = input.groups;
        for group in groups.at_source.keys().chain(groups.at_destination.keys()) {
            let Some(owner) = groups.owner(group) else { continue };
            let resource = literal(ResourceType::Group, group);
            // A restarting coordinator of the source lists no groups, which must not cost them their ACLs.
            let is_mirrored = groups.at_source.contains_key(group) || copied.contains(&resource);
            // An ACL cannot single out a group whose id is empty or is the wildcard.
            let has_name = !group.is_empty() && group != WILDCARD;
            if has_name && (is_mirrored || owner == Owner::Destination) {
                self.resources.insert(resource, owner);
            }
        }
    }

    /// Returns the owner of exactly the resource pattern of `acl`.
    pub(super) fn owner(&self, acl: &Acl) -> Option<Owner> {
        self.resources.get(&resource_of(acl)).copied()
    }

    /// Returns the owner of the topics for which the principal may need `acl`.
    pub(super) fn owner_of_principal(&self, acl: &Acl) -> Option<Owner> {
        let principals = match acl.resource_type {
            ResourceType::TransactionalId => &self.producers,
            ResourceType::Topic | ResourceType::Group => &self.clients,
            _ => return None,
        };
        if acl.principal == EVERYONE {
            return principals.values().copied().max();
        }
        principals.get(&acl.principal).max(principals.get(EVERYONE)).copied()
    }

    /// Returns the resources that `acl` covers entirely, each with its owner.
    pub(super) fn covered_by(&self, acl: &Acl) -> impl Iterator<Item = (&Resource, Owner)> {
        let prefix = if is_wildcard(acl) { "" } else { acl.name.as_str() };
        let is_covered = move |(kind, name, pattern): &Resource| {
            let is_same = *name == acl.name && *pattern == acl.pattern;
            *kind == acl.resource_type && (is_same || (is_pattern(acl) && name.starts_with(prefix)))
        };
        self.resources
            .range(literal(acl.resource_type, prefix)..)
            .take_while(move |(resource, _)| is_covered(resource))
            .map(|(resource, owner)| (resource, *owner))
    }
}

/// Returns whether `acl` applies to more than one name.
pub(super) fn is_pattern(acl: &Acl) -> bool {
    acl.pattern == PatternType::Prefixed || is_wildcard(acl)
}

/// Returns the resource pattern of `acl`, and each wider pattern.
pub(super) fn covering(acl: &Acl) -> impl Iterator<Item = Resource> {
    let name = if is_wildcard(acl) { "" } else { acl.name.as_str() };
    let prefixes = name.char_indices().map(move |(index, letter)| &name[..index + letter.len_utf8()]);
    let prefixed = prefixes.map(|prefix| (acl.resource_type, prefix.to_owned(), PatternType::Prefixed));
    [resource_of(acl), literal(acl.resource_type, WILDCARD)].into_iter().chain(prefixed)
}

fn is_wildcard(acl: &Acl) -> bool {
    acl.pattern == PatternType::Literal && acl.name == WILDCARD
}

fn resource_of(acl: &Acl) -> Resource {
    (acl.resource_type, acl.name.clone(), acl.pattern)
}

fn literal(kind: ResourceType, name: &str) -> Resource {
    (kind, name.to_owned(), PatternType::Literal)
}

/// Sets the owner of `key`, unless it has a greater owner already.
fn raise<K: Ord>(owners: &mut BTreeMap<K, Owner>, key: K, owner: Owner) {
    let known = owners.entry(key).or_insert(owner);
    *known = owner.max(*known);
}
