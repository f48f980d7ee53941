//! Subscriptions by a regular expression: the coordinator finds out which topics match.
//!
//! That happens apart from the heartbeat that brings an expression, by a timer that is due at once. Until then the
//! expression matches nothing.

mod re2;

use base::error_code::ErrorCode;
use protocol::records::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;

use super::change::Change;
use super::member::Member;
use super::{ConsumerTimer, Refusal, records};
use crate::MemberId;

/// The least time between two looks at all topics.
const INTERVAL_MIN_MS: i64 = 10_000;

/// What became of a member's expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expression {
    /// It is the one it was.
    Same,
    /// Nobody knows yet what the new one matches.
    Unresolved,
    /// What the member reads is known, and may be something else than before.
    Resolved,
}

impl Change<'_> {
    /// Looks at the expression of a member that has said something of itself; `before` is the member before that.
    pub(super) fn renew_expression(&mut self, id: &MemberId, before: &Member) -> Result<Expression, Refusal> {
        let member = self.member(id);
        let mut changed = Expression::Same;
        let mut is_first = false;
        if member.profile.subscribed_topic_regex != before.profile.subscribed_topic_regex {
            if let Some(old) = before.expression().filter(|old| self.readers_by(old) == 0) {
                self.write(records::expression(&self.id, old, None));
            }
            changed = match member.expression() {
                Some(new) if self.readers_by(new) == 1 => {
                    check(new)?;
                    is_first = true;
                    Expression::Unresolved
                }
                Some(new) if !self.group.expressions.contains_key(new) => Expression::Unresolved,
                None if before.expression().is_none() => Expression::Unresolved,
                _ => Expression::Resolved,
            };
        }
        if self.must_resolve(is_first) {
            self.arm(ConsumerTimer::Resolve, 0);
        }
        Ok(changed)
    }

    /// How many members read by this expression.
    pub(super) fn readers_by(&self, expression: &str) -> usize {
        self.group.members.values().filter(|member| member.expression() == Some(expression)).count()
    }

    /// Whether something may match that is not known to, and the last look is long enough ago.
    fn must_resolve(&self, has_new_one: bool) -> bool {
        let mut used: Vec<&str> =
            self.group.members.values().filter_map(|member| member.expression()).collect();
        used.sort_unstable();
        used.dedup();
        let known = &self.before.expressions;
        let Some(last) = known.values().next() else { return !used.is_empty() };
        let now_ms = self.context.now.wall.0;
        if used.is_empty() || now_ms <= last.timestamp.saturating_add(INTERVAL_MIN_MS) {
            return false;
        }
        let interval_ms =
            i64::from(self.context.surroundings.config.group_consumer_regex_refresh_interval_ms);
        has_new_one
            || used.len() != known.len()
            || last.version < self.upkeep.new_topics_at.0
            || now_ms > last.timestamp.saturating_add(interval_ms)
    }

    /// Finds out what the expressions of all members match.
    pub(super) fn resolve_expressions(&mut self) {
        let image = &self.context.surroundings.image;
        let mut used: Vec<String> =
            self.group.members.values().filter_map(|member| member.expression().map(str::to_owned)).collect();
        used.sort_unstable();
        used.dedup();
        let mut has_changed = false;
        let filter = self.upkeep.topic_filters.remove(&self.id);
        let is_visible = |name: &&str| filter.as_ref().is_none_or(|filter| filter.is_visible(name));
        for text in used {
            // It was checked when it came. Where another version knew more, it matches nothing.
            let compiled = re2::compile(&text).ok();
            let names = image.topics().map(|topic| topic.name.as_ref());
            let is_match =
                |name: &&str| compiled.as_ref().is_some_and(|compiled| compiled.is_match(name.as_bytes()));
            let topics: Vec<String> = names.filter(is_match).filter(is_visible).map(str::to_owned).collect();
            let before = self.group.expressions.get(text.as_str()).map_or(&[][..], |before| &before.topics);
            has_changed |= before != topics;
            let value = ConsumerGroupRegularExpressionValue {
                topics,
                version: image.offset().0,
                timestamp: self.context.now.wall.0,
                ..ConsumerGroupRegularExpressionValue::default()
            };
            self.write(records::expression(&self.id, &text, Some(value)));
        }
        self.compare_topics(has_changed);
    }
}

/// An expression for whole names, in the syntax of RE2/J.
#[derive(Clone, Debug)]
pub struct NameExpression(regex::bytes::Regex);

impl NameExpression {
    /// Reads one.
    ///
    /// # Errors
    /// Why it is none.
    pub fn new(text: &str) -> Result<Self, &'static str> {
        re2::compile(text).map(Self)
    }

    /// Checks the syntax alone: how large an expression may be is each broker's own limit.
    ///
    /// # Errors
    /// Why it is none.
    pub fn check_syntax(text: &str) -> Result<(), &'static str> {
        re2::check(text)
    }

    /// Whether it means this name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

fn check(expression: &str) -> Result<(), Refusal> {
    let refuse = |why| {
        let message =
            format!("SubscribedTopicRegex `{expression}` is not a valid regular expression: {why}.");
        Refusal::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message)
    };
    re2::compile(expression).map(drop).map_err(refuse)
}
