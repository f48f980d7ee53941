//! Members that behave like Kafka's clients get only the error codes that the protocol expects.

use base::error_code::ErrorCode;

use super::Check;
use crate::cluster::groups::call::{Answer, Call};
use crate::cluster::groups::wire::codes;

pub(super) struct Refusals;

/// Errors that mean that the group has moved on without the member.
const MEMBER: [ErrorCode; 6] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::FENCED_INSTANCE_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::STALE_MEMBER_EPOCH,
    ErrorCode::GROUP_ID_NOT_FOUND,
];

impl Check for Refusals {
    fn name(&self) -> &'static str {
        "refusals"
    }

    fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), String> {
        let codes = answer.as_ref().map(codes).unwrap_or_default();
        let own: &[ErrorCode] = match call.question.name() {
            "JoinGroup" => &[ErrorCode::MEMBER_ID_REQUIRED],
            "ConsumerGroupHeartbeat" => &[ErrorCode::FENCED_MEMBER_EPOCH, ErrorCode::UNRELEASED_INSTANCE_ID],
            "DeleteGroups" | "OffsetDelete" => &[ErrorCode::NON_EMPTY_GROUP],
            "OffsetCommit" => &[ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID],
            _ => &[],
        };
        let is_known = |code: &ErrorCode| code.is_none() || MEMBER.contains(code) || own.contains(code);
        match codes.iter().find(|code| !is_known(code)) {
            Some(code) => {
                Err(format!("{} of {} is refused with {code:?}", call.question.name(), call.question.group()))
            }
            None => Ok(()),
        }
    }
}
