//! Regular expression subscriptions, which the coordinator resolves to topics.
//!
//! Resolution runs after the heartbeat that introduces an expression, from a timer with no delay. Until then
//! the expression matches no topic.

mod re2;

use base::error_code::ErrorCode;
use protocol::records::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;

use super::member::Member;
use super::update::GroupUpdate;
use super::{ConsumerTimer, Refusal, records};
use crate::MemberId;

/// The minimum interval between two resolutions of a group's expressions. Each resolution scans all topics.
const INTERVAL_MIN_MS: i64 = 10_000;

/// How a request changed a member's regular expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegexChange {
    /// The expression is unchanged.
    Unchanged,
    /// The expression changed, but the group epoch is not bumped yet: the new expression is unresolved, or the change
    /// is only between null and the empty string.
    Unresolved,
    /// The expression changed to a resolved one, or was removed, so the subscribed topics may differ.
    Resolved,
}

impl GroupUpdate<'_> {
    /// Handles a change of a member's expression, and schedules a resolution if one is due. `before` is the
    /// member before the request.
    pub(super) fn update_regex(&mut self, id: &MemberId, before: &Member) -> Result<RegexChange, Refusal> {
        let member = self.member(id);
        let mut changed = RegexChange::Unchanged;
        let mut is_first = false;
        if member.metadata.subscribed_topic_regex != before.metadata.subscribed_topic_regex {
            if let Some(old) = before.expression().filter(|old| self.regex_subscriber_count(old) == 0) {
                self.write(records::expression(&self.id, old, None));
            }
            changed = match member.expression() {
                Some(new) if self.regex_subscriber_count(new) == 1 => {
                    check(new)?;
                    is_first = true;
                    RegexChange::Unresolved
                }
                Some(new) if !self.group.expressions.contains_key(new) => RegexChange::Unresolved,
                None if before.expression().is_none() => RegexChange::Unresolved,
                _ => RegexChange::Resolved,
            };
        }

        if self.must_resolve(is_first) {
            self.arm(ConsumerTimer::Resolve, 0);
        }
        Ok(changed)
    }

    /// Returns the number of members that subscribe with this expression.
    pub(super) fn regex_subscriber_count(&self, expression: &str) -> usize {
        self.group.members.values().filter(|member| member.expression() == Some(expression)).count()
    }

    /// Whether the resolved topics may be stale, and the minimum interval since the last resolution has
    /// passed.
    fn must_resolve(&self, has_new_regex: bool) -> bool {
        let mut used: Vec<&str> =
            self.group.members.values().filter_map(|member| member.expression()).collect();
        used.sort_unstable();
        used.dedup();

        let resolved = &self.before.expressions;
        let Some(last) = resolved.values().next() else { return !used.is_empty() };
        let now_ms = self.context.now.wall.0;
        if used.is_empty() || now_ms <= last.timestamp.saturating_add(INTERVAL_MIN_MS) {
            return false;
        }

        let interval_ms = i64::from(self.context.coordinator.config.group_consumer_regex_refresh_interval_ms);
        has_new_regex
            || used.len() != resolved.len()
            || last.version < self.transient_state.new_topics_at.0
            || now_ms > last.timestamp.saturating_add(interval_ms)
    }

    /// Resolves the expressions of all members, and bumps the group epoch if the matched topics changed.
    pub(super) fn resolve_expressions(&mut self) {
        let image = &self.context.coordinator.image;
        let mut used: Vec<String> =
            self.group.members.values().filter_map(|member| member.expression().map(str::to_owned)).collect();
        used.sort_unstable();
        used.dedup();

        let mut has_changed = false;

        // There is a filter if the member that triggered this resolution may describe only some topics.
        let filter = self.transient_state.topic_filters.remove(&self.id);
        let is_visible = |name: &&str| filter.as_ref().is_none_or(|filter| filter.is_visible(name));
        for text in used {
            // The expression was validated on arrival. An expression that only another broker version accepts matches
            // nothing.
            let compiled = re2::compile(&text).ok();
            let names = image.topics().map(|topic| topic.name.as_ref());
            let is_match =
                |name: &&str| compiled.as_ref().is_some_and(|compiled| compiled.is_match(name.as_bytes()));
            let topics: Vec<String> = names.filter(is_match).filter(is_visible).map(str::to_owned).collect();
            let before = self.group.expressions.get(text.as_str()).map_or(&[][..], |before| &before.topics);
            has_changed |= before != topics;

            // The metadata offset and the time are stored, so that a later heartbeat can tell whether to resolve
            // again: after new topics have appeared, or once the refresh interval has passed.
            let value = ConsumerGroupRegularExpressionValue {
                topics,
                version: image.offset().0,
                timestamp: self.context.now.wall.0,
                ..ConsumerGroupRegularExpressionValue::default()
            };
            self.write(records::expression(&self.id, &text, Some(value)));
        }

        // The epoch is also bumped if the metadata hash of the subscribed topics has changed.
        self.refresh_metadata(has_changed);
    }
}

/// A regular expression in RE2/J syntax that matches whole names.
#[derive(Clone, Debug)]
pub struct NameExpression(regex::bytes::Regex);

impl NameExpression {
    /// Compiles an expression.
    ///
    /// # Errors
    /// The reason why the expression is invalid.
    pub fn new(text: &str) -> Result<Self, &'static str> {
        re2::compile(text).map(Self)
    }

    /// Checks only the syntax, because size limits differ between brokers.
    ///
    /// # Errors
    /// The reason why the expression is invalid.
    pub fn check_syntax(text: &str) -> Result<(), &'static str> {
        re2::check(text)
    }

    /// Whether the expression matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

fn check(expression: &str) -> Result<(), Refusal> {
    let refuse = |reason| {
        let message =
            format!("SubscribedTopicRegex `{expression}` is not a valid regular expression: {reason}.");
        Refusal::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message)
    };
    re2::compile(expression).map(drop).map_err(refuse)
}
