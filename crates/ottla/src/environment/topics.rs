//! `KAFKA_CREATE_TOPICS=NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY],…`, which many older compose files use.

use std::io;

use super::EnvironmentError;

pub(super) const VARIABLE: &str = "KAFKA_CREATE_TOPICS";

/// Returns the arguments of `kafka-topics --create` for each topic.
pub(super) fn parse(text: &str) -> Result<Vec<Vec<String>>, EnvironmentError> {
    let topic = |entry: &str| {
        let fields: Vec<_> = entry.split(':').collect();
        let is_count = |field: &&str| field.parse::<u16>().is_ok_and(|count| count > 0);
        if fields.len() > 4 || fields[0].is_empty() || !fields.iter().skip(1).take(2).all(is_count) {
            return Err(EnvironmentError::InvalidTopic(entry.to_owned()));
        }
        let flags = ["--topic=", "--partitions=", "--replication-factor=", "--config=cleanup.policy="];
        Ok(flags.iter().zip(fields).map(|(flag, field)| format!("{flag}{field}")).collect())
    };
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(topic).collect()
}

/// Creates the topics that do not exist yet, in the background so that signals are handled meanwhile.
pub(super) fn create(topics: Vec<Vec<String>>, address: &str) {
    let common = [format!("--bootstrap-server={address}"), "--create".into(), "--if-not-exists".into()];
    std::thread::spawn(move || {
        for topic in topics {
            let mut console = cli::Console::new(io::empty(), io::stdout(), io::stderr());
            if cli::run_on("kafka-topics", &[&common[..], &topic].concat(), &mut console) != 0 {
                tracing::error!("{VARIABLE}: could not create {}", topic.join(" "));
            }
        }
    });
}
