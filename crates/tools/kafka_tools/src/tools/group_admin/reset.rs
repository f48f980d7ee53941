//! `--reset-offsets`: moves the offsets of inactive groups.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::Offset;
use client::admin::{GroupState, GroupType};
use client::{Admin, TopicPartition};
use operations::offset_targets::{self, Limit, OffsetTarget, Resolved, Targets};

use super::export::csv;
use super::offsets::{all_partitions, named};
use super::{execution_exception, print_error, print_lines, result_of};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::Arguments;
use crate::time;
use crate::tools::hash_order::partitions_in_hash_order;
use crate::tools::reset_offsets_file::{self, Wanted};
use crate::tools::table::{Width, table};

/// The mutually exclusive flags that select the target offset.
pub(super) const SCENARIOS: [&str; 8] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "shift-by",
    "from-file",
];

/// The target of a reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario<'a> {
    Offset(i64),
    Earliest,
    Latest,
    ShiftBy(i64),
    /// A date as it was given.
    Datetime(&'a str),
    /// A length of time as it was given.
    Duration(&'a str),
    FromFile(&'a str),
    Current,
    /// No scenario flag was given.
    Missing,
}

impl<'a> Scenario<'a> {
    /// Returns the scenario that the flags select.
    ///
    /// # Errors
    /// A flag's value is not a number.
    pub(crate) fn of(arguments: &'a Arguments) -> Result<Self> {
        let (offset, records) = (arguments.parsed("to-offset")?, arguments.parsed("shift-by")?);
        let text = |flag| arguments.get(flag);
        let given = [
            offset.map(Self::Offset),
            arguments.has("to-earliest").then_some(Self::Earliest),
            arguments.has("to-latest").then_some(Self::Latest),
            records.map(Self::ShiftBy),
            text("to-datetime").map(Self::Datetime),
            text("by-duration").map(Self::Duration),
            text("from-file").map(Self::FromFile),
            arguments.has("to-current").then_some(Self::Current),
        ];
        Ok(given.into_iter().flatten().next().unwrap_or(Self::Missing))
    }
}

/// New offsets in the order in which they are printed.
pub(crate) type Offsets = Vec<(TopicPartition, Offset)>;

/// Prints the new offsets as CSV if `--export` is given, and returns whether it is.
pub(crate) fn export(resets: &[(&str, Offsets)], arguments: &Arguments, console: &mut Console) -> bool {
    if arguments.has("export") {
        console.line(format_args!("{}", csv(resets, !is_single(arguments))));
    }
    arguments.has("export")
}

fn is_single(arguments: &Arguments) -> bool {
    arguments.each("group").count() == 1
}

pub(crate) fn print(resets: &[(&str, Offsets)], console: &mut Console) {
    console.line(format_args!(""));
    if resets.is_empty() {
        return;
    }
    let longest = resets.iter().map(|(group, _)| group.chars().count()).max().unwrap_or(0);
    let columns = [
        ("GROUP", Width::Fixed(longest.max(15))),
        ("TOPIC", Width::Least(15)),
        ("PARTITION", Width::Fixed(10)),
        ("NEW-OFFSET", Width::Fixed(0)),
    ];
    print_lines(&table(&columns, &rows(resets)), console);
}

/// Returns the cells of the table of new offsets: group, topic, partition and offset.
pub(crate) fn rows(resets: &[(&str, Offsets)]) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (group, offsets) in resets {
        rows.extend(offsets.iter().map(|(partition, offset)| {
            let index = partition.partition.to_string();
            vec![(*group).to_owned(), partition.topic.to_string(), index, offset.to_string()]
        }));
    }
    rows
}

/// The reset of one group.
pub(crate) struct Reset<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) kind: GroupType,
    pub(crate) group: &'a str,
    pub(crate) scenario: Scenario<'a>,
    pub(crate) arguments: &'a Arguments,
}

impl Reset<'_> {
    /// Whether a group in this state may be reset. Prints an error if not.
    pub(crate) fn is_inactive(&self, state: GroupState, console: &mut Console) -> bool {
        let is_inactive = matches!(state, GroupState::Empty | GroupState::Dead);
        if !is_inactive {
            let group = self.group;
            let text = format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            );
            print_error(&text, console);
        }
        is_inactive
    }

    /// Computes the new offsets, and stores them with `--execute`.
    pub(crate) async fn run(
        &self,
        partitions: Vec<TopicPartition>,
        console: &mut Console,
    ) -> Result<Offsets> {
        self.check(&partitions).await?;
        let offsets = self.offsets(partitions, console).await?;
        if self.arguments.has("execute") {
            self.commit(&offsets).await?;
        }
        Ok(offsets)
    }

    /// Returns the partitions to reset. `some` and `all` are this tool's names of the flags `--topic` and
    /// `--all-topics`.
    pub(crate) async fn partitions(&self, (some, all): (&str, &str)) -> Result<Vec<TopicPartition>> {
        if self.arguments.has(all) && self.kind == GroupType::Share {
            let known = result_of(self.admin.describe_share_group_offsets(&[self.group]).await, self.group)?;
            return Ok(partitions_in_hash_order(known.into_iter().map(|row| row.partition)));
        }
        if self.arguments.has(all) {
            return Ok(partitions_in_hash_order(self.committed().await?.into_keys()));
        }
        if !self.arguments.has(some) {
            return match self.scenario {
                Scenario::FromFile(_) => Ok(Vec::new()),
                _ => usage(format!("One of the reset scopes should be defined: --{all}, --{some}.")),
            };
        }
        let (mut partitions, topics) = named(self.arguments, some)?;
        partitions.extend(all_partitions(self.admin, &topics).await?);
        Ok(partitions)
    }

    pub(crate) async fn committed(&self) -> Result<BTreeMap<TopicPartition, Offset>> {
        if self.kind == GroupType::Share {
            let known = result_of(self.admin.describe_share_group_offsets(&[self.group]).await, self.group)?;
            return Ok(known
                .into_iter()
                .filter_map(|row| Some((row.partition, row.start_offset?)))
                .collect());
        }
        let committed = result_of(self.admin.list_consumer_group_offsets(&[self.group]).await, self.group);
        let committed = committed.map_err(|error| execution_exception(&error))?;
        Ok(committed.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect())
    }

    /// Checks that all these partitions exist and have a leader.
    async fn check(&self, partitions: &[TopicPartition]) -> Result<()> {
        let mut topics: Vec<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
        topics.sort_unstable();
        topics.dedup();

        let mut leaders = BTreeMap::new();
        for topic in self.admin.describe_topics(&topics).await.map_err(|error| execution_exception(&error))? {
            let topic = topic.map_err(|error| execution_exception(&error))?;
            for row in topic.partitions {
                leaders.insert((topic.name.clone(), row.index), row.leader);
            }
        }

        let among = |has: fn(Option<&Option<base::ids::NodeId>>) -> bool| {
            let key = |partition: &TopicPartition| (partition.topic.clone(), partition.partition);
            let found = partitions.iter().filter(|partition| has(leaders.get(&key(partition))));
            found.map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        let (missing, leaderless) = (among(|row| row.is_none()), among(|row| row == Some(&None)));
        if !missing.is_empty() {
            return failed(format!("The partitions \"{missing}\" do not exist"));
        }
        if !leaderless.is_empty() {
            return failed(format!("The partitions \"{leaderless}\" have no leader"));
        }
        Ok(())
    }

    /// Checks the partitions that a `--from-file` file lists.
    async fn check_file(&self, file: &str, wanted: &[Wanted]) -> Result<()> {
        let mut topics: Vec<_> = wanted.iter().map(|row| row.partition.topic.clone()).collect();
        topics.sort_unstable();
        topics.dedup();
        let described =
            self.admin.describe_topics(&topics).await.map_err(|error| execution_exception(&error))?;
        let described: BTreeMap<_, _> = topics.into_iter().zip(described).collect();

        for Wanted { line, partition, .. } in wanted {
            let missing = match &described[&partition.topic] {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    format!("there is no topic {}", partition.topic)
                }
                Err(error) => return Err(execution_exception(error)),
                Ok(topic) if topic.partitions.iter().any(|row| row.index == partition.partition) => continue,
                Ok(topic) => format!("the topic {} has no partition {}", topic.name, partition.partition),
            };
            return failed(format!("{file}, line {line}: {missing}"));
        }
        Ok(())
    }

    /// Computes the new offsets for the scenario.
    async fn offsets(&self, partitions: Vec<TopicPartition>, console: &mut Console) -> Result<Offsets> {
        let all = |target| partitions.iter().map(|partition| (partition.clone(), target)).collect();
        let targets: Targets = match self.scenario {
            Scenario::Offset(offset) => all(OffsetTarget::Offset(offset)),
            Scenario::Earliest => all(OffsetTarget::Earliest),
            Scenario::Latest => all(OffsetTarget::Latest),
            Scenario::ShiftBy(records) => self.shifted(&partitions, records).await?,
            Scenario::Datetime(text) => {
                let time = time::parse_datetime(text)
                    .map_err(|why| Failure::Error(format!("java.text.ParseException: {why}")))?;
                all(OffsetTarget::Time(time))
            }
            Scenario::Duration(text) => {
                let Some(age_ms) = time::parse_duration(text) else {
                    return failed("Text cannot be parsed to a Duration");
                };
                all(OffsetTarget::Time(time::now_ms().saturating_sub(age_ms)))
            }
            Scenario::FromFile(file) => self.targets_in_file(file, console).await?,
            Scenario::Current => return self.current(&partitions, console).await,
            Scenario::Missing => {
                return usage(
                    "Option '[reset-offsets]' requires one of the following scenarios: [[by-duration], [to-latest], \
                 [to-current], [to-earliest], [to-offset], [shift-by], [from-file], [to-datetime]]",
                );
            }
        };
        self.resolve(&targets, console).await
    }

    /// Returns the committed offsets, shifted by `records`. Each partition must have one.
    async fn shifted(&self, partitions: &[TopicPartition], records: i64) -> Result<Targets> {
        let committed = self.committed().await?;
        let mut targets = Targets::new();
        for partition in partitions {
            let Some(offset) = committed.get(partition) else {
                return usage(format!(
                    "Cannot shift offset for partition {partition} since there is no current committed offset"
                ));
            };
            targets.insert(partition.clone(), OffsetTarget::shifted(offset.0, records));
        }
        Ok(targets)
    }

    /// Returns this group's offsets in a `--from-file` file. If there are none, prints an error.
    async fn targets_in_file(&self, file: &str, console: &mut Console) -> Result<Targets> {
        let mut wanted = reset_offsets_file::read(file)?;
        if let Some(row) = wanted.iter().find(|row| row.group.is_none() && !is_single(self.arguments)) {
            return failed(format!("{file}, line {}: there are several groups, and it names none", row.line));
        }

        wanted.retain(|row| row.group.as_deref().is_none_or(|group| group == self.group));
        if wanted.is_empty() {
            console.line(format_args!("\nError: No reset plan for group {} found", self.group));
            return Ok(Targets::new());
        }

        self.check_file(file, &wanted).await?;
        Ok(wanted.into_iter().map(|row| (row.partition, OffsetTarget::Offset(row.offset))).collect())
    }

    /// Returns the committed offsets as they are, and the log end offset of each partition without one.
    async fn current(&self, partitions: &[TopicPartition], console: &mut Console) -> Result<Offsets> {
        let mut offsets = self.committed().await?;
        offsets.retain(|partition, _| partitions.contains(partition));

        let uncommitted = partitions.iter().filter(|partition| !offsets.contains_key(partition));
        let targets = uncommitted.map(|partition| (partition.clone(), OffsetTarget::Latest)).collect();
        offsets.extend(self.resolve(&targets, console).await?);
        Ok(ordered(offsets))
    }

    /// Resolves the targets, and warns as Kafka's tool does where an end of the log takes the place of a target.
    async fn resolve(&self, targets: &Targets, console: &mut Console) -> Result<Offsets> {
        let resolved = offset_targets::resolve(self.admin, targets).await;
        let resolved = resolved.map_err(|error| execution_exception(&error))?;

        let mut offsets = Offsets::new();
        for partition in partitions_in_hash_order(resolved.keys().cloned()) {
            let Resolved { offset, limit } = resolved[&partition];
            match (targets[&partition], limit) {
                (OffsetTarget::Time(_), Some(_)) => console.line(format_args!(
                    "\nWarn: Partition {} from topic {} is empty. Falling back to latest known offset.",
                    partition.partition, partition.topic
                )),
                (OffsetTarget::Offset(wanted), Some(limit)) if wanted != offset.0 => {
                    let beyond = describe_limit(limit);
                    let text = format!(
                        "New offset ({wanted}) is {beyond} offset for topic partition {partition}. Value will be set to {offset}"
                    );
                    console.log("WARN", "org.apache.kafka.tools.OffsetsUtils", format_args!("{text}"));
                }
                _ => {}
            }
            offsets.push((partition, offset));
        }
        Ok(offsets)
    }

    async fn commit(&self, offsets: &Offsets) -> Result<()> {
        let wanted = offsets.iter().cloned().collect();
        let done = match self.kind {
            GroupType::Share => self.admin.alter_share_group_offsets(self.group, &wanted).await?,
            _ => self.admin.alter_consumer_group_offsets(self.group, &wanted).await?,
        };

        let refused: Vec<_> =
            offsets.iter().filter(|(partition, _)| matches!(done.get(partition), Some(Err(_)))).collect();
        let names: Vec<_> = refused.iter().map(|(partition, _)| partition.to_string()).collect();
        match refused.is_empty() {
            true => Ok(()),
            false => failed(format!(
                "Failed altering group offsets for the following partitions: [{}]",
                names.join(", ")
            )),
        }
    }
}

/// Returns Kafka's words for an offset that lies beyond this end of the log.
pub(crate) fn describe_limit(limit: Limit) -> &'static str {
    match limit {
        Limit::Start => "lower than earliest",
        Limit::End => "higher than latest",
    }
}

fn ordered(offsets: BTreeMap<TopicPartition, Offset>) -> Offsets {
    let partitions = partitions_in_hash_order(offsets.keys().cloned());
    partitions.into_iter().map(|partition| (partition.clone(), offsets[&partition])).collect()
}
