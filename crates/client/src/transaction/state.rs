//! The state machine of a transactional producer.
//!
//! ```text
//! Ready ─begin─► Empty ─send─► Open ─commit─► Committing ─► Ready
//!                               │ ▲
//!                        SendingOffsets      error ─► Failed ─abort─► Aborting ─► Ready
//! ```
//! A state that waits for a response is entered before the request is sent, so it persists if the call is
//! cancelled.

use super::{TransactionError, TransactionResult};
use crate::error::Error;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TransactionState {
    /// Between transactions.
    Ready,
    /// The transaction has begun, but the coordinator does not know of it yet.
    Empty,
    /// The transaction has records or offsets.
    Open,
    /// `send_offsets` has not completed, so the offsets may or may not be part of the transaction.
    SendingOffsets,
    /// `commit` has not completed, so the commit may or may not have happened.
    Committing,
    /// `abort` has not completed.
    Aborting,
    /// The transaction can only be aborted.
    Failed(Error),
    /// The producer is unusable.
    Fatal(Error),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Send,
    SendOffsets,
    Commit,
    Abort,
}

impl TransactionState {
    /// Fails unless the operation is valid in this state.
    pub(super) fn check_operation(&self, operation: Operation) -> TransactionResult<()> {
        let reason = match (self, operation) {
            (Self::Fatal(error), _) => return Err(TransactionError::Fatal(error.clone())),
            (Self::Empty | Self::Open, _)
            | (_, Operation::Abort)
            | (Self::SendingOffsets, Operation::SendOffsets)
            | (Self::Committing, Operation::Commit) => return Ok(()),
            (Self::Failed(error), _) => return Err(TransactionError::Abortable(error.clone())),
            (Self::Ready, _) => "The transaction has ended: begin a new one.",
            (Self::SendingOffsets, _) => "send_offsets did not complete: call it again, or abort.",
            (Self::Committing, _) => "commit did not complete: call it again.",
            (Self::Aborting, _) => "abort did not complete: call it again.",
        };
        Err(TransactionError::Abortable(Error::Invalid(reason.to_owned())))
    }

    /// Records a failed request. A retriable error keeps the state, so that the call can be repeated.
    pub(super) fn fail(&mut self, error: Error) -> TransactionError {
        let error = TransactionError::from(error);
        match &error {
            TransactionError::Retriable(_) => {}
            TransactionError::Abortable(cause) => *self = Self::Failed(cause.clone()),
            TransactionError::Fatal(cause) => *self = Self::Fatal(cause.clone()),
        }
        error
    }

    /// Records the result of a send. Whatever the error, the transaction lacks a record and must not commit.
    pub(super) fn sent<T>(&mut self, result: Result<T, Error>) -> TransactionResult<T> {
        *self = match &result {
            Ok(_) => Self::Open,
            Err(error) => Self::Failed(error.clone()),
        };
        result.map_err(|error| match self.fail(error) {
            TransactionError::Retriable(error) => TransactionError::Abortable(error),
            error => error,
        })
    }
}
