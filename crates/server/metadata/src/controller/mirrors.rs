//! The commands that create, change and delete mirrors. The commands arrive as configs; see [`reports::mirrors`].

mod topic;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::Refusal;
use base::time::WallTime;
use base::uuid::Uuid;
use protocol::metadata_record::MetadataRecord;
use protocol::records::access_control_entry_record::AccessControlEntryRecord;
use protocol::records::config_record::ConfigRecord;
use protocol::records::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use reports::mirrors::{
    AclEntry, COMMAND, Definition, MirrorCommand, PREFIX, Patterns, SOURCE_CLUSTER_ID, Settings, State,
    TIERED, TopicCommand, is_tiering_config, reservation,
};

use super::{Access, Random, acls, configs, topic_names};
use crate::image::{Image, Resource, acl_of};
pub(super) use topic::TopicDraft;

/// Decodes the mirror commands among a resource's configs. Sending any requires permission to alter the cluster.
pub(super) fn commands<'a, T>(
    access: &dyn Access,
    configs: impl Iterator<Item = (&'a String, &'a Option<String>)>,
    decode: fn(&str) -> Option<T>,
) -> Result<Vec<T>, Refusal> {
    let mut own = configs.filter(|(name, _)| name.starts_with(PREFIX)).peekable();
    if own.peek().is_some() {
        access.check_alter_cluster()?;
    }
    let command = |(name, value): (&String, &Option<String>)| {
        decode(value.as_deref().filter(|_| name.starts_with(COMMAND))?)
    };
    own.map(|config| command(config).ok_or_else(reserved)).collect()
}

/// Returns the error for a config with the reserved prefix that is not a valid command.
pub(super) fn reserved() -> Refusal {
    Refusal::new(
        ErrorCode::INVALID_CONFIG,
        format!("Only ottla mirror changes the configs that begin with {PREFIX}."),
    )
}

/// Refuses a user's change to a config that a mirror copies. Before the mirror could undo such a change, the log
/// cleaner might remove records.
pub(super) fn check_not_copied<'a>(
    image: &Image,
    resource: &Resource,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let topic = image
        .topic_mirror(&resource.name)
        .filter(|topic| resource.kind == crate::image::ResourceType::Topic && topic.state != State::Stopped);
    let Some(settings) = topic.and_then(|topic| Settings::parse(&image.mirror(&topic.mirror)?.settings).ok())
    else {
        return Ok(());
    };

    // The copy of a topic that is not tiered may be tiered here.
    let is_tiered = image
        .topic_config(&resource.name)
        .get(TIERED)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match names.find(|name| settings.copies_config(name) && (is_tiered || !is_tiering_config(name))) {
        Some(name) => Err(Refusal::new(
            ErrorCode::POLICY_VIOLATION,
            format!(
                "The mirror copies {name}. Change it at the source, or add it to topic.properties.exclude."
            ),
        )),
        None => Ok(()),
    }
}

/// Returns the id of the reserved topic that a CreateTopics request with these commands replaces.
pub(super) fn replaced_topic(image: &Image, name: &str, commands: &[TopicCommand]) -> Option<TopicId> {
    let topic = image.topic_by_name(name)?;
    let owner = image.topic_mirror(name)?.mirror;
    let replaces = |command: &TopicCommand| matches!(command, TopicCommand::Create { mirror, .. } if reservation(mirror) == owner);
    commands.iter().any(replaces).then_some(topic.id)
}

/// Makes the topics that a mirror has reserved writable again, because the mirror will no longer replace them.
fn release_topics(image: &Image, mirror: &str, records: &mut Vec<MetadataRecord>) -> Result<(), Refusal> {
    for (topic, stored) in image.mirror_topics(&reservation(mirror)) {
        let commands = vec![TopicCommand::Release { mirror: mirror.to_owned() }];
        TopicDraft::decide((image, topic, WallTime(stored.since_ms)), commands, records)?;
    }
    Ok(())
}

/// Returns the ids of the ACLs that mirrors created, and may delete.
pub(super) fn copied_acls(image: &Image) -> std::collections::BTreeMap<security::acl::Acl, Uuid> {
    let of_mirror =
        |(_, mirror): (String, Definition)| image.acls().filter(move |acl| mirror.owns_acl(acl.id.as_u128()));
    image.mirrors().into_iter().flat_map(of_mirror).map(|acl| (acl_of(acl), acl.id)).collect()
}

fn refuse<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::invalid_request(message.into()))
}

fn find(image: &Image, name: &str) -> Result<Definition, Refusal> {
    image.mirror(name).ok_or_else(|| {
        Refusal::new(ErrorCode::RESOURCE_NOT_FOUND, format!("There is no mirror {name:.249}."))
    })
}

fn config_record(resource: &Resource, name: &str, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = (resource.kind.number(), resource.name.to_string());
    ConfigRecord { resource_type, resource_name, name: name.to_owned(), value, ..Default::default() }.into()
}

fn acl_record(id: Uuid, entry: AclEntry) -> AccessControlEntryRecord {
    let ((resource_type, resource_name, pattern_type), (principal, host, operation, permission_type)) = entry;
    AccessControlEntryRecord {
        id,
        resource_type,
        resource_name,
        pattern_type,
        principal,
        host,
        operation,
        permission_type,
        ..Default::default()
    }
}

/// Removes the mirror state from all topics of a mirror that is being deleted. Refuses if one is still mirrored.
fn detach_topics(image: &Image, mirror: &str, records: &mut Vec<MetadataRecord>) -> Result<(), Refusal> {
    release_topics(image, mirror, records)?;
    for (topic, stored) in image.mirror_topics(mirror) {
        if stored.state != State::Stopped {
            return refuse(format!("The topic {topic} is still mirrored. Promote it or fail over first."));
        }
        let (resource, configs) = (Resource::topic(topic), image.topic_config(topic));
        let own = configs.keys().filter(|name| name.starts_with(PREFIX));
        records.extend(own.map(|name| config_record(&resource, name, None)));
    }
    Ok(())
}

/// Replaces an ACL of this cluster by `record`, the same ACL under a mirror's id. An ACL that is missing, or is
/// already a mirror's copy, is left alone.
fn adopt_acl(image: &Image, record: AccessControlEntryRecord, records: &mut Vec<MetadataRecord>) {
    let acl = acl_of(&record);
    let Some(own) = image.acls().find(|own| acl_of(own) == acl) else { return };
    let removal = RemoveAccessControlEntryRecord { id: own.id, ..Default::default() }.into();
    let is_copy = image.mirrors().into_iter().any(|(_, mirror)| mirror.owns_acl(own.id.as_u128()));
    if !is_copy && !records.contains(&removal) {
        records.extend([removal, record.into()]);
    }
}

/// Adds the records of a command for the mirror `name`.
pub(super) fn decide(
    image: &Image,
    (name, command): (String, MirrorCommand),
    random: &mut dyn Random,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), Refusal> {
    let mut mirror = match (&command, find(image, &name)) {
        (MirrorCommand::Create { .. }, Ok(_)) => return refuse(format!("The mirror {name} exists already.")),
        (MirrorCommand::Create { .. }, Err(_)) => Definition::default(),
        (_, found) => found?,
    };

    // A mirror's definition is stored as a config of the cluster, which is the broker resource with an empty name.
    let cluster = Resource::broker("");
    let key = reports::mirrors::key(&name);
    // The upper half of a copied ACL's id is the id of the mirror that owns it.
    let owner = mirror.id;
    let acl_id = |low: u64| Uuid::from_bytes((u128::from(owner) << 64 | u128::from(low)).to_be_bytes());

    // The ACL commands and Delete return early. The others change `mirror`, which is validated and stored below.
    match command {
        MirrorCommand::Create { settings, started } => {
            if topic_names::validate(&name).is_err() {
                return refuse("A mirror's name may have letters, digits, '.', '_' and '-'.");
            }
            mirror.id = random.bits() as u64;
            mirror.state = State::Mirroring;
            mirror.settings = settings;
            mirror.started = started;
        }
        MirrorCommand::Update(settings) => {
            // The source cluster's id ties the mirror to one cluster. It can be set once, but not changed or removed.
            // An empty value removes a setting.
            let source = mirror.settings.get(SOURCE_CLUSTER_ID).cloned();
            for (name, value) in settings {
                if value.is_empty() {
                    mirror.settings.remove(&name);
                } else {
                    mirror.settings.insert(name, value);
                }
            }
            if source.is_some() && source.as_ref() != mirror.settings.get(SOURCE_CLUSTER_ID) {
                return refuse(format!("{SOURCE_CLUSTER_ID} cannot change. Create another mirror."));
            }
        }
        // A stopped mirror accepts only Update, Delete and another stop, until one of its topics has rejoined, which
        // clears that topic's `stop`.
        _ if mirror.state == State::Stopped
            && image.mirror_topics(&name).all(|(_, topic)| topic.stop.is_some())
            && !matches!(command, MirrorCommand::Delete | MirrorCommand::SetState(State::Stopped)) =>
        {
            return refuse(format!("The mirror {name} has stopped."));
        }
        MirrorCommand::Start(patterns) => {
            Patterns::parse("topics", &patterns).or_else(|error| refuse(error.to_string()))?;

            // `started` is `None` if the mirror's topics are not restricted by such patterns, and then stays so.
            mirror.started = mirror.started.map(|started| format!("{started},{patterns}"));
        }
        MirrorCommand::SetState(state) => {
            // A paused or stopped mirror will not replace the topics that it has reserved, so they become writable
            // again.
            if matches!(state, State::Paused | State::Stopped) {
                release_topics(image, &name, records)?;
            }
            mirror.state = state;
        }
        MirrorCommand::Delete => {
            detach_topics(image, &name, records)?;
            records.push(config_record(&cluster, &key, None));
            return Ok(());
        }
        MirrorCommand::AddAcl(entry) => {
            let record = acl_record(acl_id(random.bits() as u64), entry);
            let acl = acl_of(&record);
            acls::validate(image, &acl)?;
            if !image.acl_index().contains(&acl) {
                records.push(record.into());
            }
            return Ok(());
        }
        MirrorCommand::AdoptAcl(entry) => {
            adopt_acl(image, acl_record(acl_id(random.bits() as u64), entry), records);
            return Ok(());
        }
        MirrorCommand::RemoveAcl(low) => {
            let record = RemoveAccessControlEntryRecord { id: acl_id(low), ..Default::default() }.into();
            // Replay would reject a second removal of the same ACL.
            if image.acl(acl_id(low)).is_some() && !records.contains(&record) {
                records.push(record);
            }
            return Ok(());
        }

        // No other command is valid.
        _ => return Err(reserved()),
    }

    Settings::parse(&mirror.settings)
        .map_err(|error| Refusal::new(ErrorCode::INVALID_CONFIG, error.to_string()))?;
    mirror.version += 1;
    let value = reports::mirrors::encode(&mirror);
    configs::validation::length(&value)?;
    records.push(config_record(&cluster, &key, Some(value)));
    Ok(())
}
