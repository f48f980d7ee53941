//! Placeholders for values that differ between runs: generated ids, addresses, and the scenario's group id.
//!
//! ```text
//! request   memberId: $one        ─►  one-0f2e…        a bound name expands to its value
//! response  two-77ab…             ─►  $two             a new id is bound to a name when first seen
//! ```
//! Invariant: two values never share a name, so what is equal in a transcript was equal on the wire.

use std::sync::LazyLock;

use base::uuid::Uuid;
use regex_lite::Regex;

/// Matches a classic member id: the client id or instance id, followed by a random UUID in Java's format.
static MEMBER_ID: LazyLock<Regex> = LazyLock::new(|| {
    let hex = "[0-9a-f]";
    let pattern = format!("^(.*)-{hex}{{8}}-{hex}{{4}}-4{hex}{{3}}-{hex}{{4}}-{hex}{{12}}$");
    Regex::new(&pattern).expect("the pattern is valid")
});

/// The names of one run of one scenario.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// Each name without its `$`, and its value.
    bound: Vec<(String, String)>,
    topics: Vec<(String, Uuid)>,
    hashes: Vec<i64>,
    /// Producer ids, in order of first appearance.
    producers: Vec<i64>,
    /// The client whose response is being shown. A random id without a prefix is named after it.
    pub asking: String,
}

/// A client's own state, taken from its responses.
#[derive(Clone, Debug)]
pub struct Own {
    /// `$client`: its name.
    pub client: String,
    /// `$me`: its member id; empty before it has one.
    pub member_id: String,
    /// `$epoch`: its generation or epoch; -1 before it has one.
    pub epoch: i32,
    /// `$producer`: its producer id; -1 before it has one.
    pub producer_id: i64,
    /// `$producerEpoch`: its producer epoch.
    pub producer_epoch: i16,
}

impl Names {
    /// Binds `$name` to `value`.
    pub fn bind(&mut self, name: &str, value: &str) {
        self.bound.push((name.to_owned(), value.to_owned()));
        // Longest first, so that a name is not mistaken for its prefix.
        self.bound.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
    }

    /// Binds a topic name to its id.
    pub fn bind_topic(&mut self, name: &str, id: Uuid) {
        self.topics.retain(|(topic, _)| topic != name);
        self.topics.push((name.to_owned(), id));
    }

    /// Returns a topic id, given the topic's name or the id in Kafka's text form.
    ///
    /// # Errors
    /// The text is neither.
    pub fn topic_id(&self, text: &str) -> Result<Uuid, String> {
        match self.topics.iter().find(|(topic, _)| topic == text) {
            Some((_, id)) => Ok(*id),
            None => {
                text.parse().map_err(|_| format!("{text} is neither a topic of this scenario nor a topic id"))
            }
        }
    }

    /// Returns the name of the topic with this id, or else the id in Kafka's text form.
    pub fn topic(&mut self, id: Uuid) -> String {
        match self.topics.iter().find(|(_, topic_id)| *topic_id == id) {
            Some((topic, _)) => self.collapse(&topic.clone()),
            None => id.to_string(),
        }
    }

    /// Replaces every name in the text with its value. A `$` that no letter follows is literal.
    ///
    /// # Errors
    /// A name is not bound.
    pub fn expand(&self, text: &str, own: &Own) -> Result<String, String> {
        let mut out = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            out.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            if !rest.starts_with(|letter: char| letter.is_ascii_alphabetic()) {
                out.push('$');
                continue;
            }
            let known = [
                ("client", own.client.clone()),
                ("me", own.member_id.clone()),
                ("epoch", own.epoch.to_string()),
                ("producerEpoch", own.producer_epoch.to_string()),
                ("producer", own.producer_id.to_string()),
            ];
            let bound = self.bound.iter().cloned();
            let producers = self.producers.iter().enumerate();
            let producers = producers.map(|(at, id)| (format!("producer-{}", at + 1), id.to_string()));
            let known = known.into_iter().map(|(name, value)| (name.to_owned(), value));
            let mut named = bound.chain(producers).chain(known).filter(|(name, _)| rest.starts_with(name));
            let (name, value) = named.next().ok_or_else(|| format!("unknown name ${rest}"))?;
            out.push_str(&value);
            rest = &rest[name.len()..];
        }
        out.push_str(rest);
        Ok(out)
    }

    /// Replaces the values that differ between runs with their names.
    pub fn collapse(&mut self, text: &str) -> String {
        let mut values: Vec<_> = self.bound.clone();
        values.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
        let mut text = text.to_owned();
        for (name, value) in values {
            text = text.replace(&value, &format!("${name}"));
        }
        if is_random(&text) {
            return self.name_new(&self.asking.clone(), &text);
        }
        match MEMBER_ID.captures(&text) {
            Some(found) => self.name_new(&found[1], &text),
            None => text,
        }
    }

    /// Binds a generated id to the name `wish`, numbered if that is taken, and returns the name.
    fn name_new(&mut self, wish: &str, value: &str) -> String {
        let wish: String = wish.chars().filter(char::is_ascii_alphanumeric).collect();
        let wish = if wish.is_empty() { "member" } else { &wish };
        let is_free = |name: &String| self.bound.iter().all(|(taken, _)| taken != name);
        let numbered = (2..).map(|number| format!("{wish}-{number}"));
        let name =
            std::iter::once(wish.to_owned()).chain(numbered).find(is_free).expect("the sequence is infinite");
        self.bind(&name, value);
        format!("${name}")
    }

    /// Returns the name of a metadata hash, which varies with the topics' ids.
    pub fn hash(&mut self, hash: i64) -> String {
        format!("$hash-{}", place(&mut self.hashes, hash))
    }

    /// Returns the name of a producer id.
    pub fn producer(&mut self, id: i64) -> String {
        format!("$producer-{}", place(&mut self.producers, id))
    }
}

/// Returns a number's 1-based position in order of first appearance, adding it if it is new.
fn place(known: &mut Vec<i64>, number: i64) -> usize {
    let found = known.iter().position(|known| *known == number);
    found.unwrap_or_else(|| {
        known.push(number);
        known.len() - 1
    }) + 1
}

/// Whether the text is a random UUID in Kafka's base64 form.
fn is_random(text: &str) -> bool {
    const VERSION: u128 = 0xf << 76;
    text.len() == 22 && text.parse::<Uuid>().is_ok_and(|id| id.as_u128() & VERSION == 0x4 << 76)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "one-0f2e3a7c-1b2c-4d3e-8f90-a1b2c3d4e5f6";
    const SECOND: &str = "one-1f2e3a7c-1b2c-4d3e-8f90-a1b2c3d4e5f6";

    fn own() -> Own {
        Own {
            client: "two".to_owned(),
            member_id: SECOND.to_owned(),
            epoch: 3,
            producer_id: 1000,
            producer_epoch: 7,
        }
    }

    #[test]
    fn an_id_gets_its_name_at_first_sight() {
        let mut names = Names::default();
        names.bind("group", "g-17");
        let mut check = |text: &str, expect: &str| assert_eq!(names.collapse(text), expect);
        check(FIRST, "$one");
        check("t", "t");
        check(SECOND, "$one-2");
        check(&format!("{SECOND} of g-17-b is not {FIRST}"), "$one-2 of $group-b is not $one");
        assert_eq!(names.expand("$one-2", &own()).as_deref(), Ok(SECOND));
        assert_eq!(names.expand("$group-b/$one", &own()), Ok(format!("g-17-b/{FIRST}")));
    }

    #[test]
    fn a_client_knows_itself() {
        let names = Names::default();
        let check = |text: &str, expect: Result<&str, ()>| {
            assert_eq!(names.expand(text, &own()).as_deref().map_err(drop), expect, "{text}");
        };
        check("$client has $epoch", Ok("two has 3"));
        check("$me", Ok(SECOND));
        check("$producer/$producerEpoch", Ok("1000/7"));
        check("^t.*$", Ok("^t.*$"));
        check("$nobody", Err(()));
    }
}
