//! Offsets of groups in lines of comma-separated values, as `--export` prints them and
//! [`reset_offsets_file`] reads them.
//!
//! [`reset_offsets_file`]: crate::tools::reset_offsets_file

use base::ids::Offset;
use client::TopicPartition;

/// Longer fields are always quoted, as by Kafka's tool.
const LONGEST_BARE_WORD: usize = 24;

/// Formats the offsets, with a group column if `named`. Every line ends with a newline.
pub(super) fn csv(groups: &[(&str, Vec<(TopicPartition, Offset)>)], named: bool) -> String {
    let mut text = String::new();
    for (group, offsets) in groups {
        for (partition, offset) in offsets {
            if named {
                text.push_str(&format!("{},", word(group)));
            }
            text.push_str(&format!("{},{},{offset}\n", word(&partition.topic), partition.partition));
        }
    }
    text
}

fn word(text: &str) -> String {
    // Characters below '-' may be CSV syntax, so they force quotes.
    let plain = text.chars().all(|letter| letter >= '-') && text.chars().count() <= LONGEST_BARE_WORD;
    if plain { text.to_owned() } else { format!("\"{}\"", text.replace('"', "\"\"")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_that_might_mean_something_are_quoted() {
        let offsets = |topic: &str| vec![(TopicPartition::new(topic, 1), Offset(5))];
        let long = "a-topic-with-a-long-name-indeed";
        assert_eq!(csv(&[("g", offsets("t"))], false), "t,1,5\n");
        let text = csv(&[("a b", offsets("t")), ("g", offsets(long))], true);
        assert_eq!(text, format!("\"a b\",t,1,5\ng,\"{long}\",1,5\n"));
    }
}
