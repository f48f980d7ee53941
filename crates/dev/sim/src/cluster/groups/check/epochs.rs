//! A consumer group member's epoch never decreases, and a heartbeat with an epoch older than the last two is
//! fenced (KIP-848).

use std::collections::BTreeMap;

use groups::{GroupRequest, Reply};

use super::Check;
use crate::cluster::groups::call::{Answer, Call, Incarnation, Order, Question};

/// A group id, the group's incarnation, and a member id.
type Member = (String, Incarnation, String);

#[derive(Default)]
pub(super) struct Epochs(BTreeMap<Member, Told>);

/// The last two epochs that a member received. The older one stays valid in case a response was lost.
#[derive(Clone, Copy, Default)]
struct Told {
    before: i32,
    last: i32,
    /// The position of the request whose response carried the last epoch.
    order: Order,
}

impl Check for Epochs {
    fn name(&self) -> &'static str {
        "epochs never fall"
    }

    fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), String> {
        let Question::Decide(GroupRequest::ConsumerGroupHeartbeat(request)) = &call.question else {
            return Ok(());
        };
        let Ok(Reply::ConsumerGroupHeartbeat(response)) = answer else { return Ok(()) };
        if !response.error_code.is_none() || response.member_epoch < 0 {
            return Ok(());
        }
        let member = (request.group_id.clone(), call.incarnation, request.member_id.clone());
        let epoch = response.member_epoch;
        let told = self.0.entry(member.clone()).or_default();
        if epoch < told.last {
            return Err(format!("{member:?} was in epoch {} and is in {epoch}", told.last));
        }
        if request.member_epoch > 0 && request.member_epoch < told.before && call.order > told.order {
            return Err(format!("{member:?} named epoch {} after {}", request.member_epoch, told.before));
        }
        if epoch > told.last {
            *told = Told { before: told.last, last: epoch, order: call.order };
        }
        Ok(())
    }
}
