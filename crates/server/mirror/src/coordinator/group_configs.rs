//! Copies the configs of groups. These configs decide where a share group starts, and whether it gets aborted records.

use base::config::Properties;
use base::error_code::ErrorCode;
use metadata::image::{Resource, ResourceType};
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use protocol::messages::list_groups_request::ListGroupsRequest;

use super::Findings;
use super::ownership::{GroupOwners, Owner};
use crate::error::{Error, Result};
use crate::local::Changes;
use crate::mirror::{Mirror, View};
use crate::source::Metadata;

/// The `config_source` with which DescribeConfigs marks a config that is set on the group.
const GROUP_OVERRIDE: i8 = 8;
const GROUPS_PER_REQUEST: usize = 500;

/// Gives each selected group that the source still owns the config overrides that it has there.
pub(super) async fn sync(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    groups: &GroupOwners,
    findings: &mut Findings,
) -> Result<()> {
    let kind = ResourceType::Group;
    let is_copied = |name: &str| {
        mirror.settings.groups.selects(&[name]) && groups.owner(name) != Some(Owner::Destination)
    };
    let own = |name: &str| super::configs::own_configs(&view.image, &Resource { kind, name: name.into() });

    let listed =
        match source.channel.call(ListConfigResourcesRequest { resource_types: vec![kind.number()] }).await {
            // Kafka before 4.1 has no share groups.
            Err(error) if error.is_unsupported() => return Ok(()),
            listed => listed?,
        };
    if listed.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        findings.notes.push("group configs are copied only for existing share groups: the login lacks DescribeConfigs on the cluster".to_owned());
    } else {
        Error::check(listed.error_code, None)?;
    }
    let mut names = std::collections::BTreeSet::from_iter(
        listed.config_resources.into_iter().map(|resource| resource.resource_name),
    );

    // Configs that only this cluster has are noted only if the listing has succeeded, because all groups seem missing
    // otherwise.
    let only_here = view
        .image
        .configs_of(kind)
        .filter(|(group, configs)| !configs.is_empty() && !names.contains(&*group.name));
    let only_here = only_here.filter(|(group, _)| listed.error_code.is_none() && is_copied(&group.name));
    findings.notes.extend(
        only_here.map(|(group, _)| format!("group {} has configs here, and none at the source", group.name)),
    );

    // The listing lacks groups whose configs were all deleted, and is empty without the permission. So each broker's
    // share groups are added, and its groups that have configs here.
    for address in source.brokers.values() {
        let response = mirror.source.connections.to(address).call(ListGroupsRequest::default()).await?;
        Error::check(response.error_code, None)?;
        names.extend(
            response
                .groups
                .into_iter()
                .filter(|group| {
                    group.group_type.eq_ignore_ascii_case("share") || !own(&group.group_id).is_empty()
                })
                .map(|group| group.group_id),
        );
    }

    let resource = |resource_name| DescribeConfigsResource {
        resource_type: kind.number(),
        resource_name,
        configuration_keys: None,
    };
    let resources: Vec<_> = names.into_iter().filter(|name| is_copied(name)).map(resource).collect();
    for resources in resources.chunks(GROUPS_PER_REQUEST) {
        let request = DescribeConfigsRequest { resources: resources.to_vec(), ..Default::default() };
        let mut altered = Vec::new();
        let mut failed = Vec::new();
        for result in source.channel.call(request).await?.results {
            if let Err(error) = Error::check(result.error_code, result.error_message) {
                failed.push((result.resource_name, error));
                continue;
            }
            let overrides =
                result.configs.into_iter().filter(|config| config.config_source == GROUP_OVERRIDE);
            let wanted: Properties =
                overrides.filter_map(|config| Some((config.name, config.value?))).collect();

            let changes: Changes = super::configs::difference(&own(&result.resource_name), wanted);
            if !changes.is_empty() {
                altered.push((result.resource_name, changes));
            }
        }

        if !altered.is_empty() {
            failed.extend(mirror.local.alter(kind, altered).await);
        }
        for (name, error) in failed {
            // A problem with an empty topic name concerns the whole mirror.
            findings.fail("", &format!("the configs of group {name} are not copied"), &error);
        }
    }
    Ok(())
}
