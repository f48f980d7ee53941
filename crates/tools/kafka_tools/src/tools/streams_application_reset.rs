//! `kafka-streams-application-reset`: resets a stopped Kafka Streams application.
//!
//! It resets the group's offsets in the input topics and deletes the internal topics. Local state is left for
//! the application to clean up.

mod seek;

use std::sync::Arc;

use base::error_code::ErrorCode;
use client::admin::{MemberDescription, TopicName};
use client::{Admin, TopicPartition};

use super::Tool;
use super::exceptions::java_exception;
use super::hash_order::{names_in_hash_order, partitions_in_hash_order};
use crate::bootstrap_check::connect;
use crate::configuration::{COMMAND_CONFIG, apply, block_on, print_deprecation, properties};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-streams-application-reset",
    about: "Resets a stopped Kafka Streams application so that it reprocesses its input.",
    flags: Flags::allowing_no_arguments(&[
        value("application-id", "String: id", "REQUIRED: The application's id (application.id)."),
        value("bootstrap-server", "String: host:port,…", "Bootstrap brokers. (default: localhost:9092)"),
        value("input-topics", "String: topic,…", "Topics that the application reads."),
        value(
            "intermediate-topics",
            "String: topic,…",
            "(DEPRECATED) Topics that the application writes and reads; reset to the latest offset.",
        ),
        value("internal-topics", "String: topic,…", "Delete only these internal topics of the application."),
        value("to-offset", "Long: offset", "Reset to this offset."),
        value(
            "to-datetime",
            "String: YYYY-MM-DDThh:mm:ss.sss",
            "Reset to the first record at or after this time.",
        ),
        value("by-duration", "String: PnDTnHnMnS", "Reset to the first record no older than this duration."),
        switch("to-earliest", "Reset to the earliest offset. (default)"),
        switch("to-latest", "Reset to the latest offset."),
        value("from-file", "String: file", "Reset to the offsets in a CSV file of topic,partition,offset."),
        value("shift-by", "Long: records", "Shift forward by this many records, or back if negative."),
        value("config-file", "String: file", "(DEPRECATED: use --command-config) A properties file."),
        COMMAND_CONFIG,
        switch("force", "Remove remaining members from the group."),
        switch("dry-run", "Only show what would be done."),
    ]),
    run,
};

/// The mutually exclusive flags that select the target offset.
const SCENARIOS: [&str; 7] =
    ["to-offset", "to-datetime", "by-duration", "to-earliest", "to-latest", "from-file", "shift-by"];

/// Checks the flags, connects, and resets the application.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    if !arguments.has("application-id") {
        return usage("Missing required option(s) [application-id]");
    }
    for scenario in SCENARIOS {
        let others: Vec<&str> = SCENARIOS.into_iter().filter(|other| *other != scenario).collect();
        arguments.exclude(scenario, &others)?;
    }
    arguments.exclude("config-file", &["command-config"])?;
    print_deprecation("config-file", arguments, console);

    let mut options = client::Secured::from(client::ClientOptions::new(""));
    let mut all = properties(arguments, &["config-file", "command-config"], &[])?;
    let servers = arguments.get("bootstrap-server");
    all.extend(servers.map(|servers| ("bootstrap.servers".to_owned(), servers.to_owned())));
    // The file may also have this consumer config, which an admin client does not know.
    let auto_offset_reset =
        all.iter().rfind(|(name, _)| name == "auto.offset.reset").map(|(_, value)| value.clone());
    all.retain(|(name, _)| name != "auto.offset.reset");
    apply(&all, console, |name, value| options.set(name, value))?;

    let done = block_on(async {
        let reset = Reset {
            admin: connect(options, console).await?,
            group: arguments.get("application-id").unwrap_or_default(),
            from_beginning: auto_offset_reset.as_deref() == Some("earliest"),
            dry_run: arguments.has("dry-run"),
        };
        reset.run(arguments, console).await
    });
    done.map_err(|error| error.within("ERROR: "))
}

/// The reset of one application.
struct Reset<'a> {
    admin: Admin,
    group: &'a str,
    /// Whether partitions without a committed offset start at the earliest offset.
    from_beginning: bool,
    dry_run: bool,
}

impl Reset<'_> {
    async fn run(&self, arguments: &Arguments, console: &mut Console) -> Result<()> {
        self.remove_members(arguments.has("force"), console).await?;
        let topics = self.admin.list_topics(false).await.map_err(exception)?;
        let topics: Vec<String> =
            names_in_hash_order(topics.iter().map(AsRef::as_ref)).into_iter().map(str::to_owned).collect();
        if self.dry_run {
            console.line(format_args!(
                "----Dry run displays the actions which will be performed when running Streams Reset Tool----"
            ));
        }
        let all_found = self.reset_offsets(&topics, arguments, console).await?;
        self.delete_internal(&topics, arguments, console).await?;
        if all_found { Ok(()) } else { Err(Failure::Said) }
    }

    /// Requires the group to be empty. With `force`, removes its members.
    async fn remove_members(&self, force: bool, console: &mut Console) -> Result<()> {
        // The removal is tried four times, because it fails if a member leaves by itself meanwhile.
        for is_last_attempt in [false, false, false, true] {
            let mut described = self.admin.describe_consumer_groups(&[self.group]).await;
            let members = match described.remove(self.group).expect("each group has a result") {
                Ok(group) => group.members,
                Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(()),
                Err(error) => return Err(execution(&error)),
            };

            if members.is_empty() {
                return Ok(());
            }
            if !force {
                let members: Vec<_> = members.iter().map(shown).collect();
                return failed(format!(
                    "java.lang.IllegalStateException: Consumer group '{}' is still active and has following members: [{}]. \
                     Make sure to stop all running application instances before running the reset tool. You can use option \
                     '--force' to remove active members from the group.",
                    self.group,
                    members.join(", ")
                ));
            }

            console.line(format_args!("Force deleting all active members in the group: {}", self.group));
            match self.admin.remove_members(self.group, &members).await {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) && !is_last_attempt => {}
                done => return done.map_err(|error| execution(&error)),
            }
        }
        Ok(())
    }

    /// Resets the group's offsets. Returns false if a topic is missing.
    ///
    /// `topics` are the cluster's topics, without Kafka's own internal ones.
    async fn reset_offsets(
        &self,
        topics: &[String],
        arguments: &Arguments,
        console: &mut Console,
    ) -> Result<bool> {
        let (input, intermediate) = (list(arguments, "input-topics"), list(arguments, "intermediate-topics"));
        if arguments.has("intermediate-topics") {
            console.line(format_args!(
                "WARN: `--intermediate-topics` is deprecated and will be removed in a future release"
            ));
        }
        if input.is_empty() && intermediate.is_empty() {
            console.line(format_args!("No input or intermediate topics specified. Skipping seek."));
            return Ok(true);
        }

        if !input.is_empty() {
            console.line(format_args!("Reset-offsets for input topics [{}]", input.join(", ")));
        }
        if !intermediate.is_empty() {
            console.line(format_args!("Seek-to-end for intermediate topics [{}]", intermediate.join(", ")));
        }

        let known = |topic: &&str| topics.iter().any(|existing| existing == topic);
        let (input, no_input): (Vec<&str>, Vec<&str>) = input.into_iter().partition(known);
        let (intermediate, no_intermediate): (Vec<&str>, Vec<&str>) =
            intermediate.into_iter().partition(known);
        if !no_input.is_empty() {
            console.line(format_args!("Following input topics are not found, skipping them"));
            no_input.iter().for_each(|topic| console.line(format_args!("Topic: {topic}")));
        }
        if !no_intermediate.is_empty() {
            console.line(format_args!("Following intermediate topics are not found, skipping them"));
            no_intermediate.iter().for_each(|topic| console.line(format_args!("Topic:{topic}")));
        }

        let all_found = no_input.is_empty() && no_intermediate.is_empty();
        let input = self.partitions(&input).await?;
        let mut intermediate = self.partitions(&intermediate).await?;
        intermediate.retain(|partition| !input.contains(partition));
        if input.is_empty() && intermediate.is_empty() {
            return Ok(all_found);
        }

        let mut offsets = self.seek(input, arguments, console).await?;
        if !intermediate.is_empty() {
            console.line(format_args!(
                "Following intermediate topics offsets will be reset to end (for consumer group {})",
                self.group
            ));
            intermediate
                .iter()
                .for_each(|partition| console.line(format_args!("Topic: {}", partition.topic)));
            offsets.extend(self.ends(&intermediate).await?);
        }

        if !self.dry_run {
            let done =
                self.admin.alter_consumer_group_offsets(self.group, &offsets).await.map_err(exception)?;
            done.into_values().collect::<client::error::Result<()>>().map_err(exception)?;
        }
        console.line(format_args!("Done."));
        Ok(all_found)
    }

    async fn partitions(&self, topics: &[&str]) -> Result<Vec<TopicPartition>> {
        let topics: Vec<Arc<str>> = topics.iter().map(|topic| (*topic).into()).collect();
        let mut partitions = Vec::new();
        for topic in self.admin.describe_topics(&topics).await.map_err(exception)? {
            let topic = topic.map_err(exception)?;
            let rows = topic.partitions.iter();
            partitions
                .extend(rows.map(|row| TopicPartition { topic: topic.name.clone(), partition: row.index }));
        }
        Ok(partitions_in_hash_order(partitions))
    }

    /// Deletes the application's internal topics.
    ///
    /// `topics` are the cluster's topics, without Kafka's own internal ones.
    async fn delete_internal(
        &self,
        topics: &[String],
        arguments: &Arguments,
        console: &mut Console,
    ) -> Result<()> {
        // A topic that the user has named as input or intermediate is never deleted, even if its name looks internal.
        let named = [list(arguments, "input-topics"), list(arguments, "intermediate-topics")].concat();
        let prefix = format!("{}-", self.group);
        let internal = topics.iter().map(String::as_str);
        let internal: Vec<&str> = internal
            .filter(|topic| !named.contains(topic) && topic.starts_with(&prefix) && is_internal(topic))
            .collect();

        let chosen = list(arguments, "internal-topics");
        if chosen.iter().any(|topic| !internal.contains(topic)) {
            return failed(
                "java.lang.IllegalArgumentException: Invalid topic specified in the --internal-topics option. Ensure that the \
                 topics specified are all internal topics. Do a dry run without the --internal-topics option to see the list \
                 of all internal topics that can be deleted.",
            );
        }

        let (what, topics) = if chosen.is_empty() { ("inferred", internal) } else { ("specified", chosen) };
        console.line(format_args!("Deleting {what} internal topics [{}]", topics.join(", ")));
        if !self.dry_run && !topics.is_empty() {
            let names: Vec<_> = topics.iter().map(|topic| TopicName::Name((*topic).into())).collect();
            let mut any_left = false;
            for (topic, result) in
                topics.iter().zip(self.admin.delete_topics(&names).await.map_err(exception)?)
            {
                if let Err(error) = result {
                    console.error(format_args!("ERROR: deleting topic {topic}\n{}", java_exception(&error)));
                    any_left = true;
                }
            }
            if any_left {
                return failed(
                    "java.lang.RuntimeException: Encountered an error deleting one or more topics",
                );
            }
        }
        console.line(format_args!("Done."));
        Ok(())
    }
}

/// Returns the comma-separated values of a flag that may be repeated.
fn list<'a>(arguments: &'a Arguments, flag: &str) -> Vec<&'a str> {
    arguments.each(flag).flat_map(|text| text.split(',')).collect()
}

fn exception(error: client::Error) -> Failure {
    Failure::Error(java_exception(&error))
}

/// Formats an error as wrapped in Java's `ExecutionException`.
fn execution(error: &client::Error) -> Failure {
    Failure::Error(format!("java.util.concurrent.ExecutionException: {}", java_exception(error)))
}

/// Formats a member like Java's `toString`.
fn shown(member: &MemberDescription) -> String {
    let assignment = |partitions: &[TopicPartition]| {
        let partitions = partitions_in_hash_order(partitions.iter().cloned());
        let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        format!("(topicPartitions={})", partitions.join(","))
    };
    let or_null = |text: Option<String>| text.unwrap_or_else(|| "null".to_owned());
    let target = member.target_assignment.as_deref().map(assignment);
    format!(
        "(memberId={}, groupInstanceId={}, rackId={}, clientId={}, host={}, assignment={}, targetAssignment={}, \
         memberEpoch={}, upgraded={})",
        member.member_id,
        or_null(member.group_instance_id.clone()),
        or_null(member.rack_id.clone()),
        member.client_id,
        member.host,
        assignment(&member.assignment),
        target.map_or_else(|| "Optional.empty".to_owned(), |target| format!("Optional[{target}]")),
        or_null(member.member_epoch.map(|epoch| epoch.to_string())),
        or_null(member.upgraded.map(|upgraded| upgraded.to_string()))
    )
}

/// Whether the name has the form of a Kafka Streams internal topic.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.ends_with("-changelog") || base::internal_topics::is_repartition_topic(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_of_kafka_streams_are_known_by_their_names() {
        let check = |topic, expect| assert_eq!(is_internal(topic), expect, "{topic}");
        check("app-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog", true);
        check("app-counts-repartition", true);
        check("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic", true);
        check("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", true);
        check("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-x-topic", false);
        check("app-output", false);
        check("app-changelog-1", false);
    }
}
