//! The tools, one file each, and the list of them.

mod acls;
mod broker_api_versions;
mod client_metrics;
mod cluster;
mod configs;
mod console_consumer;
mod console_consumer_common;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod consumer_perf_test;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod e2e_latency;
mod exceptions;
mod features;
mod formatter;
mod get_offsets;
mod group_admin;
mod groups;
mod hash_order;
mod json;
mod leader_election;
mod line_reader;
mod log_dirs;
mod metadata_quorum;
mod metadata_shell;
mod perf_test_common;
mod producer_perf_test;
mod reassign_partitions;
mod records;
mod replica_verification;
mod reset_offsets_file;
mod schema_console;
mod scram;
mod share_consumer_perf_test;
mod share_groups;
mod storage;
mod streams_application_reset;
mod streams_groups;
mod table;
mod text_table;
mod topic_filter;
mod topics;
mod transactions;
mod verifiable_consumer;
mod verifiable_events;
mod verifiable_producer;
mod verifiable_share_consumer;

use commands::random::SystemRandom;
use terminal::tool::Tool;

/// All tools, by name.
const ALL: &[Tool] = &[
    acls::TOOL,
    broker_api_versions::TOOL,
    client_metrics::TOOL,
    cluster::TOOL,
    commands::mirror::TOOL,
    configs::TOOL,
    console_consumer::TOOL,
    console_producer::TOOL,
    console_share_consumer::TOOL,
    consumer_groups::TOOL,
    consumer_perf_test::TOOL,
    delegation_tokens::TOOL,
    delete_records::TOOL,
    dump_log::TOOL,
    e2e_latency::TOOL,
    features::TOOL,
    get_offsets::TOOL,
    groups::TOOL,
    leader_election::TOOL,
    log_dirs::TOOL,
    metadata_quorum::TOOL,
    metadata_shell::TOOL,
    producer_perf_test::TOOL,
    reassign_partitions::TOOL,
    replica_verification::TOOL,
    schema_console::AVRO_CONSUMER,
    schema_console::AVRO_PRODUCER,
    schema_console::JSON_CONSUMER,
    schema_console::JSON_PRODUCER,
    schema_console::PROTOBUF_CONSUMER,
    schema_console::PROTOBUF_PRODUCER,
    share_consumer_perf_test::TOOL,
    share_groups::TOOL,
    storage::TOOL,
    streams_application_reset::TOOL,
    streams_groups::TOOL,
    topics::TOOL,
    transactions::TOOL,
    verifiable_consumer::TOOL,
    verifiable_producer::TOOL,
    verifiable_share_consumer::TOOL,
];

/// Returns the tools that this build has.
pub(crate) fn all() -> impl Iterator<Item = &'static Tool> {
    ALL.iter().filter(|tool| is_built(tool))
}

/// Returns false for a tool that needs the feature `services` in a build without it.
pub(crate) fn is_built(tool: &Tool) -> bool {
    cfg!(feature = "services") || !schema_console::NAMES.contains(&tool.name)
}

/// The tool with this name.
pub(crate) fn find(name: &str) -> Option<&'static Tool> {
    ALL.iter().find(|tool| tool.name == name)
}
