//! The names by which Kafka's tools print errors: those of its Java exceptions.

use base::error_code::ErrorCode;
use client::Error;

/// Formats an error as Java prints its exception: the class and the message.
pub(crate) fn java_exception(error: &Error) -> String {
    match error {
        Error::Unavailable(_) | Error::Corrupt(_) | Error::Closed => error.to_string(),
        _ => format!("{}: {error}", class(error)),
    }
}

/// Returns the class of the Java exception for an error.
pub(crate) fn class(error: &Error) -> String {
    let name = match error {
        Error::Refused { code, .. } => name(*code),
        Error::TimedOut(_) => "TimeoutException".to_owned(),
        Error::Unsupported(_) => "UnsupportedVersionException".to_owned(),
        Error::Unavailable(_) => "DisconnectException".to_owned(),
        Error::Corrupt(_) => "CorruptRecordException".to_owned(),
        Error::Invalid(_) => return "java.lang.IllegalArgumentException".to_owned(),
        Error::Closed => return "java.lang.IllegalStateException".to_owned(),
    };
    format!("org.apache.kafka.common.errors.{name}")
}

/// Exceptions that are not named after their code.
const NAMES: [(ErrorCode, &str); 19] = [
    (ErrorCode::UNKNOWN_SERVER_ERROR, "UnknownServerException"),
    (ErrorCode::CORRUPT_MESSAGE, "CorruptRecordException"),
    (ErrorCode::REQUEST_TIMED_OUT, "TimeoutException"),
    (ErrorCode::MESSAGE_TOO_LARGE, "RecordTooLargeException"),
    (ErrorCode::STALE_CONTROLLER_EPOCH, "ControllerMovedException"),
    (ErrorCode::OFFSET_METADATA_TOO_LARGE, "OffsetMetadataTooLarge"),
    (ErrorCode::RECORD_LIST_TOO_LARGE, "RecordBatchTooLargeException"),
    (ErrorCode::TOPIC_AUTHORIZATION_FAILED, "TopicAuthorizationException"),
    (ErrorCode::GROUP_AUTHORIZATION_FAILED, "GroupAuthorizationException"),
    (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "ClusterAuthorizationException"),
    (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "TransactionalIdAuthorizationException"),
    (ErrorCode::TOPIC_ALREADY_EXISTS, "TopicExistsException"),
    (ErrorCode::INVALID_CONFIG, "InvalidConfigurationException"),
    (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, "OutOfOrderSequenceException"),
    (ErrorCode::INVALID_PRODUCER_ID_MAPPING, "InvalidPidMappingException"),
    (ErrorCode::INVALID_TRANSACTION_TIMEOUT, "InvalidTxnTimeoutException"),
    (ErrorCode::KAFKA_STORAGE_ERROR, "KafkaStorageException"),
    (ErrorCode::NON_EMPTY_GROUP, "GroupNotEmptyException"),
    (ErrorCode::INVALID_REGULAR_EXPRESSION, "InvalidRegularExpression"),
];

/// Returns the simple name of the exception for an error code. Most exceptions are named after their code.
fn name(code: ErrorCode) -> String {
    if let Some((_, name)) = NAMES.iter().find(|(known, _)| *known == code) {
        return (*name).to_owned();
    }
    let word = |word: &str| {
        let (first, rest) = word.split_at(1);
        format!("{first}{}", rest.to_lowercase())
    };
    let name = code.name().unwrap_or("UNKNOWN_SERVER");
    let name: String = name.trim_end_matches("_EXCEPTION").split('_').map(word).collect();
    format!("{name}Exception")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_names_of_exceptions() {
        let check = |code, expect: &str| assert_eq!(name(code), format!("{expect}Exception"));
        check(ErrorCode::OFFSET_OUT_OF_RANGE, "OffsetOutOfRange");
        check(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "UnknownTopicOrPartition");
        check(ErrorCode::POLICY_VIOLATION, "PolicyViolation");
        check(ErrorCode::INVALID_CONFIG, "InvalidConfiguration");
        check(ErrorCode::INVALID_TOPIC_EXCEPTION, "InvalidTopic");
        check(ErrorCode::KAFKA_STORAGE_ERROR, "KafkaStorage");
        check(ErrorCode::NON_EMPTY_GROUP, "GroupNotEmpty");
        check(ErrorCode::GROUP_ID_NOT_FOUND, "GroupIdNotFound");
    }
}
