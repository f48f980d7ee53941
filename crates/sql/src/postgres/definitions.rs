//! The transactions of a connection, as far as they define views and write tables. Queries see the latest data in any case, and go on after an error.

use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::response::NoticeResponse;

use super::connection::Connection;
use super::{Failure, Result, fields};
use crate::server::standard_request::StandardRequest;

const SAVEPOINTS_MAX: usize = 1000;

pub(super) enum Savepoint {
    Set(String),
    Release(String),
    RollBack(String),
}

#[derive(Default)]
pub(super) struct Transaction {
    /// The name of each savepoint, and the number of definitions that were pending when it was set.
    savepoints: Vec<(String, usize)>,
    /// Whether a statement has failed, so that the transaction cannot commit.
    has_failed: bool,
    /// Whether another definition follows in the same message. Without BEGIN, consecutive definitions are one
    /// transaction.
    pub(super) is_continued: bool,
}

impl Connection {
    /// Adds a definition or a table write to the transaction, and commits at once if no transaction stays open.
    /// Returns the command tag.
    pub(super) async fn define(&mut self, sql: &str, parameters: &[(u32, Option<String>)]) -> Result<String> {
        if self.transaction.has_failed {
            return Err(Failure::new("25P02", "current transaction is aborted: end it with ROLLBACK"));
        }

        let user = self.settings.role().unwrap_or(&self.user);
        let request =
            StandardRequest { parameters, user, settings: self.settings.all(), ..StandardRequest::new(sql) };
        let (tag, notices) = self.server.define(request, &mut self.session).await?;
        for notice in notices {
            self.outgoing
                .push(Backend::NoticeResponse(NoticeResponse::new(fields("NOTICE", "00000", &notice))))?;
        }

        if !self.is_in_transaction && !self.transaction.is_continued {
            self.end_definitions("COMMIT").await?;
        }
        Ok(tag)
    }

    /// Commits or discards the pending definitions, as `tag` (COMMIT or ROLLBACK) asks. Returns the tag of what was
    /// done: the COMMIT of a failed transaction with definitions rolls back.
    pub(super) async fn end_definitions(&mut self, tag: &'static str) -> Result<&'static str> {
        let has_failed = std::mem::take(&mut self.transaction).has_failed;
        if tag == "ROLLBACK" || has_failed && !self.session.definitions.is_empty() {
            self.session.definitions.clear();
            return Ok("ROLLBACK");
        }
        for warning in self.server.commit_definitions(&mut self.session).await? {
            self.warn(Some(warning))?;
        }
        Ok(tag)
    }

    /// Records that a statement has failed. An open transaction can no longer commit, and outside one the pending
    /// definitions are discarded.
    pub(super) fn fail_definitions(&mut self) {
        self.transaction.is_continued = false;
        self.transaction.has_failed = self.is_in_transaction;
        if !self.is_in_transaction {
            self.session.definitions.clear();
        }
    }

    /// Runs a savepoint command, and returns its command tag. An unknown savepoint is an error only if definitions are
    /// pending.
    pub(super) fn savepoint(&mut self, command: &Savepoint) -> Result<&'static str> {
        let savepoints = &mut self.transaction.savepoints;
        let definitions = &mut self.session.definitions;
        let (Savepoint::Set(name) | Savepoint::Release(name) | Savepoint::RollBack(name)) = command;

        // PostgreSQL truncates identifiers to 63 bytes. Each savepoint holds its name and the number of definitions
        // that were pending when it was set.
        let name = &name[..name.floor_char_boundary(63)];

        match (command, savepoints.iter().rposition(|(known, _)| known == name)) {
            (Savepoint::Set(_), _) => {
                if savepoints.len() == SAVEPOINTS_MAX {
                    savepoints.remove(0);
                }

                // A failed transaction gets no new savepoint, because a rollback to it would clear the failure.
                if !self.transaction.has_failed {
                    savepoints.push((name.to_owned(), definitions.len()));
                }
            }
            (Savepoint::Release(_), Some(index)) => savepoints.truncate(index),
            (Savepoint::RollBack(_), Some(index)) => {
                definitions.truncate(savepoints[index].1);
                savepoints.truncate(index + 1);
                self.transaction.has_failed = false;
            }
            (_, None) if definitions.is_empty() => {}
            (_, None) => return Err(Failure::new("3B001", format!("savepoint \"{name}\" does not exist"))),
        }

        Ok(match command {
            Savepoint::Set(_) => "SAVEPOINT",
            Savepoint::Release(_) => "RELEASE",
            Savepoint::RollBack(_) => "ROLLBACK",
        })
    }
}
