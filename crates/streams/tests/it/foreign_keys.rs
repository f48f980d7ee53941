//! Foreign-key joins whose left rows change while subscription responses are in flight.

use std::collections::BTreeMap;

use streams::{KStream, KTable, StreamsBuilder, TestDriver};

/// An update of a row of the left (`l`) or the right (`r`) table. A left value starts with its foreign key, or with `-` for none.
type Update = (char, &'static str, Option<&'static str>);

/// The driver finishes one input record before the next, so each record holds several updates.
fn joined_after(batches: &[Vec<Update>]) -> BTreeMap<String, String> {
    let builder = StreamsBuilder::new();
    let input: KStream<String, i64> = builder.stream("batches");
    let table = |side: char| -> KTable<String, String> {
        let batches = batches.to_vec();
        let updates = input.flat_map(move |_, batch: &i64| {
            let own = batches[*batch as usize].iter().filter(|update| update.0 == side);
            own.map(|(_, key, value)| (key.to_string(), value.unwrap_or_default().to_owned()))
                .collect::<Vec<_>>()
        });
        updates.to_table().filter(|_, value| !value.is_empty())
    };
    let foreign_key = |_: &String, value: &String| (!value.starts_with('-')).then(|| value[..1].to_owned());
    table('l')
        .join_on(&table('r'), foreign_key, |left, right| format!("{left} {right}"))
        .to_stream()
        .to("out");
    let mut driver = TestDriver::new(&builder.build().unwrap()).unwrap();
    (0..batches.len() as i64).for_each(|batch| driver.pipe_at(batch, "batches", "", batch).unwrap());
    let last: BTreeMap<_, _> =
        driver.read("out").unwrap().into_iter().map(|record| (record.key.unwrap(), record.value)).collect();
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn expected_after(batches: &[Vec<Update>]) -> BTreeMap<String, String> {
    let rows: BTreeMap<_, _> =
        batches.iter().flatten().map(|&(side, key, value)| ((side, key), value)).collect();
    let matched = |(&(_, key), value): (&(char, &str), &Option<&'static str>)| {
        let left = (*value)?;
        Some((key.to_owned(), format!("{left} {}", (*rows.get(&('r', &left[..1]))?)?)))
    };
    rows.iter().filter(|((side, _), _)| *side == 'l').filter_map(matched).collect()
}

#[test]
fn an_inner_join_has_no_stale_row_after_any_three_quick_updates() {
    let left = [Some("1a"), Some("1b"), Some("2a"), Some("2b"), Some("-a"), Some("-b"), None]
        .map(|value| ('l', "k", value));
    let updates = [&left[..], &[('r', "1", None), ('r', "1", Some("y")), ('r', "2", Some("z"))]].concat();
    for case in 0..updates.len().pow(3) {
        let quick = [0, 1, 2].map(|place| updates[case / updates.len().pow(place) % updates.len()]);
        let batches = [vec![('r', "1", Some("x")), ('l', "k", Some("1a"))], quick.to_vec()];
        assert_eq!(joined_after(&batches), expected_after(&batches), "{quick:?}");
    }
}
