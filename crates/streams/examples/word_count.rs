//! Counts words with the test driver, which needs no cluster. `Streams::builder` runs a topology on one.
//!
//! Run `cargo run --example word_count` in this crate.

use streams::{StreamsBuilder, TestDriver};

fn main() -> Result<(), streams::Error> {
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("lines")
        .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .materialized("words")
        .count()
        .to_stream()
        .to("counts");

    let mut driver = TestDriver::new(&builder.build()?)?;
    driver.pipe("lines", (), "To be or not to be")?;
    for (word, count) in driver.read_pairs::<String, i64>("counts")? {
        println!("{word}: {count}");
    }
    Ok(())
}
