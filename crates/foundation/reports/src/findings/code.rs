//! The stable name of each kind of finding, with its severity and its usual remedy.
//!
//! Invariant: the manual's troubleshooting page has an entry for each code, which a test of the binary checks.

use serde::{Deserialize, Serialize};

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// Data does not flow, or is at risk.
    Problem,
    /// Data flows, but someone should look.
    Warning,
}

impl Severity {
    /// Returns `problem` or `warning`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Warning => "warning",
        }
    }
}

/// Defines [`Code`] from rows of a variant, its name, its severity and its usual remedy.
macro_rules! codes {
    ($($(#[$attribute:meta])* $variant:ident $name:literal $severity:ident $remedy:literal,)*) => {
        /// The kind of a finding. The name of a code never changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Code {
            $(#[doc = $name] #[serde(rename = $name)] $(#[$attribute])* $variant,)*
        }

        impl Code {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name that users see.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Returns the severity of findings with this code.
            pub fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity,)* }
            }

            /// Returns the usual remedy, in which `NAME` stands for the subject's name.
            pub(crate) fn remedy(self) -> &'static str {
                match self { $(Self::$variant => $remedy,)* }
            }
        }
    };
}

codes! {
    NoResponse "no_response" Problem "Check that the nodes run and can be reached, and read their logs.",
    NoLeader "no_leader" Problem "Start the brokers that have these partitions.",
    UnderReplicated "under_replicated" Problem "Start the brokers that are away, and wait until they have caught up.",
    BrokerAway "broker_away" Problem "Start it, or replace it if its disks are lost.",
    ControllerLagging "controller_lagging" Problem "Start it, and check that it can reach the other controllers.",
    ControllerContact "controller_contact" Problem "Start a majority of the controllers, and check that the node can reach them.",
    LogDirectory "log_directory" Problem "Free disk space, or replace the disk.",
    DiskStuck "disk_stuck" Problem "Check the disk or its volume. The broker returns by itself when the disk responds.",
    DiskSlow "disk_slow" Warning "Check the disk, and its volume's limits. The warning ends a minute after the last stall.",
    ClockJump "clock_jump" Warning "If the machine's time is wrong, correct it now, before retention deletes by it.",
    Replication "replication" Problem "Start the brokers that are away, and check that followers can reach their leaders.",
    Integrity "integrity" Problem "Keep the other replicas running, so that this one can fetch what it lacks.",
    InternalTopics "internal_topics" Problem "Add brokers, or change the replication factor as the cause says.",
    ObjectStore "object_store" Problem "Restore access to the object store. `ottla cluster tiers` has the details.",
    Backup "backup" Problem "Check the object store, and finish a restore that was interrupted.",
    Moves "moves" Problem "Remove the obstacle, or cancel the reassignment.",
    DeadLetters "dead_letters" Problem "Create the share group's dead-letter topic, or correct its configs.",
    SchemaRegistry "schema_registry" Problem "Start the schema registry, and check that the brokers can reach it.",
    MirrorFailing "mirror_failing" Problem "Remove the cause. `ottla mirror status NAME` has the details.",
    MirrorStalled "mirror_stalled" Problem "Check the replicas here and the throttle. `ottla mirror status NAME` has the details.",
    MirrorSkipped "mirror_skipped" Warning "Raise the source's retention, or the mirror's throughput. The records cannot be copied any more.",
    BackupIncomplete "backup_incomplete" Warning "Remove the cause. The next backup then includes what is missing.",
    StoreReplication "store_replication" Warning "Check the object store, and the topic's ottla.replication.mode.",
    RecordsLost "records_lost" Warning "Write the records again from their source, if you need them.",
    LowDiskSpace "low_disk_space" Warning "Lower the retention of large topics, or add a disk or a broker.",
    TransactionHanging "transaction_hanging" Problem "Wait: it is aborted after transaction.max.timeout.ms. Or abort it now with `kafka-transactions abort`.",
    TransactionAborted "transaction_aborted" Warning "Check whether its records must be written again. With flush.messages=1, a power loss cannot do this. The warning ends after an hour.",
    StrayData "stray_data" Warning "Copy what you need from these folders, and then delete them.",
    InvalidRecords "invalid_records" Warning "Correct the producer, or register its schema.",
    ServiceDown "service_down" Problem "The node restarts it. If that does not help, remove the cause, which the node's log has in full.",
    ServiceUnchecked "service_unchecked" Problem "Run the command on a node that has the service, or name its address. If it hangs, its node restarts it.",
    ConnectorFailed "connector_failed" Problem "Remove the cause, and then run `ottla connector restart NAME`.",
    ConnectorStalled "connector_stalled" Problem "Restore the system that it waits for. It then continues by itself.",
    ConnectorRejecting "connector_rejecting" Problem "Correct the records' producer, or the connector's converter or destination. Then send the skipped records again.",
    ConnectorIncomplete "connector_incomplete" Problem "Restore that input, or exclude it in the connector's settings.",
    ConnectorDenied "connector_denied" Problem "Grant its owner the permission, or run `ottla connector set-owner NAME USER`.",
    ConnectorUnassigned "connector_unassigned" Problem "Start the worker that has left. Otherwise another takes over after scheduled.rebalance.max.delay.ms.",
    ConnectorWarning "connector_warning" Warning "Check that this is what you want. The warning ends an hour after the last case, or with `ottla connector restart NAME` once its cause is gone.",
    ConnectorWithoutInput "connector_without_input" Warning "Check the settings that select its tables, topics or files.",
    TableDiverged "table_diverged" Problem "Repair it as the cause says. For an archive that should keep old rows, set ottla.resnapshot=never.",
    QueryFailed "query_failed" Problem "Remove the cause. `PAUSE NAME; RESUME NAME;` then restarts it at once.",
    QueryStalled "query_stalled" Problem "Check that its topics can be read and written. `EXPLAIN NAME;` has its errors.",
    QueryRejecting "query_rejecting" Problem "Correct what the error names: the records' producer, the input's format and types, or a config of the output topic.",
    ViewStopped "view_stopped" Problem "Remove the cause. Then run `ALTER MATERIALIZED VIEW NAME RESUME;`, or create the view again.",
    ViewStalled "view_stalled" Problem "Check that its topics can be read and written. It then continues by itself.",
    ViewUnreadable "view_unreadable" Problem "Do what the cause says, or correct or delete the rows. To read it without them, run `ALTER MATERIALIZED VIEW NAME SET (on_error = 'skip');`.",
    ViewRejecting "view_rejecting" Problem "Correct the records' producer, or create the view again with the right types.",
    ViewUntyped "view_untyped" Warning "Grant the SQL server's login Create and Write on the topics `_ottla_connect_schemas_*`.",
    TopicDeleted "topic_deleted" Problem "Create the topic again, or remove what reads it.",
    TopicAbandoned "topic_abandoned" Warning "Point the readers at its new topic, or restore its settings. If something else writes the topic now, reset the active topics of the connector with the REST API.",
    TopicAwaited "topic_awaited" Warning "Correct the topic's name, or start what writes to it.",
    RecordsSkipped "records_skipped" Warning "Correct these records and send them again, if you need them. The warning ends an hour after the last case.",
    GroupStalled "group_stalled" Warning "Check its members, or move its offsets with `ottla group reset NAME`.",
    GroupOutOfRange "group_out_of_range" Warning "Reset or delete it.",
    GroupsIdle "groups_idle" Warning "Start consumers, or delete the groups.",
    TransactionOpen "transaction_open" Warning "Check its producer, or abort it.",
    TransactionBlocking "transaction_blocking" Problem "Check its producer, or abort it.",
    NotChecked "not_checked" Warning "",
    #[serde(other)]
    Unclassified "unclassified" Problem "Look up the cause in the manual's troubleshooting page.",
}
