//! Runs the topologies of `testdata/Topologies.java` on the same input. `describe()` and every record of
//! every topic, including internal topics, must match Kafka Streams 4.3.0.

mod comparison;

use std::time::Duration;

use streams::{
    BoxError, BufferConfig, Consumed, EmitStrategy, JoinWindows, KStream, KTable, Materialized, Processor,
    ProcessorContext, Produced, PunctuationType, Record, Repartitioned, ScheduleId, SessionWindows,
    SlidingWindows, StoreBuilder, StreamsBuilder, Suppressed, TimeWindows, TopicPattern,
};

use comparison::{GOLDEN, check};

/// Topic, key, value and timestamp. The topic "clock" advances the wall clock.
type Line = (&'static str, Option<&'static str>, Option<&'static str>, i64);

const fn a(key: &'static str, value: &'static str, time: i64) -> Line {
    ("a", Some(key), Some(value), time)
}

const fn b(key: &'static str, value: &'static str, time: i64) -> Line {
    ("b", Some(key), Some(value), time)
}

const INPUT: &[Line] = &[
    a("k1", "A", 0),
    a("k2", "B", 1000),
    b("k1", "a", 2000),
    a("k1", "C", 3000),
    b("k2", "b", 3500),
    ("a", None, Some("D"), 4000),
    ("a", Some("k3"), None, 4500),
    b("k3", "c", 5000),
    a("k1", "E", 2500),
    ("b", Some("k1"), None, 6000),
    a("k1", "F", 11_000),
    a("k2", "G", 12_000),
    ("clock", None, None, 5000),
    b("k2", "d", 12_500),
    a("k2", "H", 9000),
    ("b", None, Some("e"), 13_000),
    a("k1", "I", 26_000),
    b("k1", "f", 27_000),
    ("a", Some("k1"), None, 28_000),
    a("k3", "J", 61_000),
    b("k3", "g", 62_000),
    a("k1", "K K", 130_000),
    b("k2", "h", 131_000),
    a("k1", "L", 131_000),
    ("clock", None, None, 7000),
    a("k2", "M", 131_500),
    a("k2", "M", 131_500),
    b("k1", "i", 131_200),
    a("k3", "N", 129_000),
    ("b", Some("k3"), None, 132_000),
    ("a", Some("k3"), None, 133_000),
    a("k1", "O", 200_000),
];

type Build = fn(&StreamsBuilder);
type Text = String;

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn stream_a(t: &StreamsBuilder) -> KStream<Text, Text> {
    t.stream("a")
}

fn stream_b(t: &StreamsBuilder) -> KStream<Text, Text> {
    t.stream("b")
}

fn table_a(t: &StreamsBuilder) -> KTable<Text, Text> {
    t.table("a")
}

fn table_b(t: &StreamsBuilder) -> KTable<Text, Text> {
    t.table("b")
}

fn stored(t: &StreamsBuilder, topic: &str, store: impl Into<Materialized>) -> KTable<Text, Text> {
    t.table_with(topic, Consumed::default(), store)
}

fn versions(store: &str) -> Materialized {
    Materialized::named(store).versioned(Duration::from_secs(60))
}

fn low(text: &Text) -> Text {
    text.to_lowercase()
}

fn join(left: impl ToString, right: impl ToString) -> Text {
    format!("{}+{}", left.to_string(), right.to_string())
}

fn maybe(text: Option<&Text>) -> &str {
    text.map_or("null", |text| text)
}

fn turn(key: Option<&Text>, value: &Text) -> (Text, Text) {
    (value.clone(), maybe(key).to_owned())
}

/// Every fourth letter has a null foreign key.
fn foreign(value: &Text) -> Option<Text> {
    let number = value.as_bytes()[0] % 4;
    (number != 0).then(|| format!("k{number}"))
}

fn foreign_or_none(value: &Text) -> Text {
    foreign(value).unwrap_or_else(|| "none".to_owned())
}

fn add(_: &Text, value: &Text, all: Text) -> Text {
    all + value
}

fn both(all: Text, value: &Text) -> Text {
    all + value
}

fn begin() -> Text {
    ">".to_owned()
}

struct Distinct;

impl Processor<Text, Text, Text, Text> for Distinct {
    fn process(
        &mut self,
        record: Record<'_, Text, Text>,
        context: &mut ProcessorContext<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        let (Some(key), Some(value)) = (record.key, record.value) else { return Ok(()) };
        let mut seen = context.key_value_store::<Text, Text>("seen")?;
        if seen.get(key)?.is_none() {
            seen.put(key, Some(value))?;
            context.forward(record.with_value(&format!("{value}!")))?;
        }
        Ok(())
    }
}

struct Ticker {
    kind: PunctuationType,
    count: usize,
}

impl Processor<Text, Text, Text, Text> for Ticker {
    fn init(&mut self, context: &mut ProcessorContext<'_, Text, Text>) -> Result<(), BoxError> {
        context.schedule(s(3), self.kind);
        Ok(())
    }

    fn process(
        &mut self,
        _: Record<'_, Text, Text>,
        _: &mut ProcessorContext<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        self.count += 1;
        Ok(())
    }

    fn punctuate(
        &mut self,
        _: ScheduleId,
        time: i64,
        context: &mut ProcessorContext<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        context.forward(Record::new(&"tick".to_owned(), &format!("{}@{time}", self.count), time))
    }
}

struct Marked;

impl Processor<Text, Text, Text, Text> for Marked {
    fn process(
        &mut self,
        record: Record<'_, Text, Text>,
        context: &mut ProcessorContext<'_, Text, Text>,
    ) -> Result<(), BoxError> {
        let Some(value) = record.value else { return Ok(()) };
        context.forward(record.with_value(&format!("{value}?")))
    }
}

const STATELESS: &[(&str, Build)] = &[
    ("pass", |t| stream_a(t).to("out")),
    ("filter", |t| stream_a(t).filter(|_, v| v.as_str() < "E").to("out")),
    ("filter-not", |t| stream_a(t).filter_not(|k, _| k.is_some_and(|k| k == "k1")).to("out")),
    ("map-values", |t| stream_a(t).map_values(low).to("out")),
    ("flat-map-values", |t| stream_a(t).flat_map_values(|v| [v.clone(), low(v)]).to("out")),
    ("map", |t| stream_a(t).map(turn).to("out")),
    ("flat-map", |t| stream_a(t).flat_map(|k, v| [turn(k, v), (low(v), v.clone())]).to("out")),
    ("select-key", |t| stream_a(t).select_key(|_, v| v.clone()).to("out")),
    ("peek", |t| stream_a(t).peek(|_, _| ()).to("out")),
    ("for-each", |t| stream_a(t).for_each(|_, _| ())),
    ("merge", |t| stream_a(t).merge(&stream_b(t)).to("out")),
    ("split", |t| {
        let mut split = stream_a(t).split();
        split.branch(|_, v| v.as_str() < "C").to("low");
        split.branch(|_, v| v.as_str() < "H").map_values(low).to("middle");
        split.default_branch().to("high");
    }),
    ("split-named", |t| {
        stream_a(t).named("by-").split().branch_named("first", |_, v| v == "A").to("first");
    }),
    ("named", |t| {
        let kept = stream_a(t).named("keep").filter(|_, _| true);
        kept.named("lower").map_values(low).to_with("out", Produced::default().named("sink"));
    }),
    ("named-source", |t| {
        t.stream_with::<Text, Text>("a", Consumed::default().named("begin")).to("out");
    }),
    ("two-topics", |t| t.stream::<Text, Text>(["a", "b"]).to("out")),
    ("one-topic-twice", |t| {
        stream_a(t).filter(|_, _| true).to("one");
        stream_a(t).map_values(low).to("two");
    }),
    ("pattern", |t| t.stream::<Text, Text>(TopicPattern::new("[ab]").unwrap()).to("out")),
    ("repartition", |t| stream_a(t).repartition(Repartitioned::default()).to("out")),
    ("repartition-named", |t| {
        let again = Repartitioned::named("again").partitions(3);
        stream_a(t).select_key(|_, v| v.clone()).repartition(again).to("out");
    }),
    ("dynamic-topic", |t| {
        stream_a(t)
            .to_topics(|_, v| format!("out-{}", v.map_or_else(Text::new, |v| low(&v[..1].to_owned()))));
    }),
    ("through-topic", |t| {
        stream_a(t).map_values(low).to("b");
        stream_b(t).map_values(|v| v.repeat(2)).to("out");
    }),
    ("to-table", |t| stream_a(t).to_table().to_stream().to("out")),
    ("to-table-stored", |t| stream_a(t).materialized("rows").to_table().to_stream().to("out")),
    ("to-table-by-other-key", |t| {
        stream_a(t).select_key(|_, v| v.clone()).materialized("rows").to_table().to_stream().to("out");
    }),
];

const AGGREGATES: &[(&str, Build)] = &[
    ("count", |t| stream_a(t).group_by_key().count().to_stream().to("out")),
    ("count-by-value", |t| {
        stream_a(t).group_by(|_, v| low(&v[..1].to_owned())).count().to_stream().to("out")
    }),
    ("reduce", |t| stream_a(t).group_by_key().reduce(both).to_stream().to("out")),
    ("aggregate", |t| stream_a(t).group_by_key().aggregate(begin, add).to_stream().to("out")),
    ("count-stored", |t| stream_a(t).group_by_key().materialized("counts").count().to_stream().to("out")),
    ("two-aggregates", |t| {
        let grouped = stream_a(t).group_by(|_, v| v.clone());
        grouped.count().to_stream().to("one");
        grouped.reduce(both).to_stream().to("two");
    }),
    ("two-aggregates-named", |t| {
        let grouped = stream_a(t).named("group").group_by(|_, v| v.clone());
        grouped.count().to_stream().to("one");
        grouped.reduce(both).to_stream().to("two");
    }),
    ("map-then-count", |t| stream_a(t).map(turn).group_by_key().count().to_stream().to("out")),
    ("word-count", |t| {
        let words = stream_a(t).flat_map_values(|v| low(v).split(' ').map(str::to_owned).collect::<Vec<_>>());
        words.group_by(|_, word| word.clone()).count().to_stream().to("out");
    }),
    ("count-named", |t| {
        stream_a(t).group_by_key().named("counting").count().named("flow").to_stream().to("out");
    }),
    ("cogroup", |t| {
        let grouped = stream_a(t).group_by_key().cogroup(add);
        let grouped = grouped.cogroup(&stream_b(t).group_by_key(), |_, v, all| all + "/" + v);
        grouped.aggregate(begin).to_stream().to("out");
    }),
    ("cogroup-by-other-key", |t| {
        let grouped = stream_a(t).named("lower").group_by(|_, v| low(v)).cogroup(add);
        let same = stream_b(t).named("same").group_by(|_, v| v.clone());
        let grouped = grouped.cogroup(&same, |_, v, all| all + "/" + v);
        grouped.materialized("both").aggregate(begin).to_stream().to("out");
    }),
    ("cogroup-windowed", |t| {
        let grouped = stream_a(t).group_by_key().cogroup(add);
        let grouped = grouped.cogroup(&stream_b(t).group_by_key(), |_, v, all| all + "/" + v);
        let grouped = grouped.materialized("both").windowed_by(TimeWindows::of_size(s(10)));
        grouped.aggregate(begin).to_stream().to("out");
    }),
];

fn tumbling() -> TimeWindows {
    TimeWindows::of_size(s(10))
}

const WINDOWS: &[(&str, Build)] = &[
    ("tumbling", |t| stream_a(t).group_by_key().windowed_by(tumbling()).count().to_stream().to("out")),
    ("tumbling-grace", |t| {
        let windowed = stream_a(t).group_by_key().windowed_by(tumbling().grace(s(5)));
        windowed.aggregate(Text::new, add).to_stream().to("out");
    }),
    ("hopping", |t| {
        let windows = tumbling().advance_by(s(4)).grace(s(5));
        stream_a(t).group_by_key().windowed_by(windows).reduce(both).to_stream().to("out");
    }),
    ("windows-stored", |t| {
        let windowed = stream_a(t).group_by_key().windowed_by(tumbling()).materialized("windows");
        windowed.count().to_stream().to("out");
    }),
    ("sliding", |t| {
        let windows = SlidingWindows::of_time_difference(s(3));
        stream_a(t).group_by_key().windowed_by(windows).count().to_stream().to("out");
    }),
    ("sliding-grace", |t| {
        let windows = SlidingWindows::of_time_difference(s(3)).grace(s(20));
        stream_a(t).group_by_key().windowed_by(windows).aggregate(Text::new, add).to_stream().to("out");
    }),
    ("sliding-reduce", |t| {
        let windows = SlidingWindows::of_time_difference(s(10)).grace(s(20));
        stream_a(t).group_by_key().windowed_by(windows).reduce(both).to_stream().to("out");
    }),
    ("session", |t| {
        let windows = SessionWindows::of_inactivity_gap(s(5));
        stream_a(t).group_by_key().windowed_by(windows).count().to_stream().to("out");
    }),
    ("session-grace", |t| {
        let windows = SessionWindows::of_inactivity_gap(s(5)).grace(s(10));
        let windowed = stream_a(t).group_by_key().windowed_by(windows);
        windowed.aggregate(Text::new, add, |_, x, y| x + "&" + &y).to_stream().to("out");
    }),
    ("session-reduce", |t| {
        let windows = SessionWindows::of_inactivity_gap(s(1)).grace(s(10));
        stream_a(t).group_by_key().windowed_by(windows).reduce(both).to_stream().to("out");
    }),
    ("tumbling-on-close", |t| {
        let windowed = stream_a(t).group_by_key().windowed_by(tumbling());
        windowed.emit_strategy(EmitStrategy::OnWindowClose).count().to_stream().to("out");
    }),
    ("hopping-on-close", |t| {
        let windowed = stream_a(t).group_by_key().windowed_by(tumbling().advance_by(s(5)).grace(s(2)));
        windowed.emit_strategy(EmitStrategy::OnWindowClose).reduce(both).to_stream().to("out");
    }),
    ("sliding-on-close", |t| {
        let windows = SlidingWindows::of_time_difference(s(3)).grace(s(2));
        let windowed = stream_a(t).group_by_key().windowed_by(windows);
        windowed.emit_strategy(EmitStrategy::OnWindowClose).count().to_stream().to("out");
    }),
    ("session-on-close", |t| {
        let windows = SessionWindows::of_inactivity_gap(s(5)).grace(s(2));
        let windowed = stream_a(t).group_by_key().windowed_by(windows);
        windowed.emit_strategy(EmitStrategy::OnWindowClose).count().to_stream().to("out");
    }),
    ("suppress-final", |t| {
        let counts = stream_a(t).group_by_key().windowed_by(tumbling().grace(s(2))).count();
        counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())).to_stream().to("out");
    }),
    ("suppress-sessions", |t| {
        let windows = SessionWindows::of_inactivity_gap(s(5)).grace(s(1));
        let counts = stream_a(t).group_by_key().windowed_by(windows).count();
        counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())).to_stream().to("out");
    }),
    ("suppress-time", |t| {
        let held = Suppressed::until_time_limit(s(8), BufferConfig::unbounded());
        table_a(t).suppress(held).to_stream().to("out");
    }),
    ("suppress-records", |t| {
        let held = Suppressed::until_time_limit(s(30), BufferConfig::max_records(1));
        stream_a(t).group_by_key().count().suppress(held).to_stream().to("out");
    }),
    ("suppress-bytes", |t| {
        let held = Suppressed::until_time_limit(s(30), BufferConfig::max_bytes(70));
        stream_a(t).group_by_key().count().named("held").suppress(held).to_stream().to("out");
    }),
];

fn early(_: &Text, value: &Text) -> bool {
    value.as_str() < "F"
}

const TABLES: &[(&str, Build)] = &[
    ("table", |t| table_a(t).to_stream().to("out")),
    ("table-stored", |t| stored(t, "a", "rows").to_stream().to("out")),
    ("table-filter", |t| table_a(t).filter(early).to_stream().to("out")),
    ("table-filter-of-stored", |t| stored(t, "a", "rows").filter(early).to_stream().to("out")),
    ("table-filter-stored", |t| table_a(t).materialized("few").filter_not(early).to_stream().to("out")),
    ("table-map-values", |t| table_a(t).map_values(low).to_stream().to("out")),
    ("table-map-values-stored", |t| {
        let lower = table_a(t).materialized("lower").map_values_with_key(|k, v| k.clone() + &low(v));
        lower.to_stream().to("out");
    }),
    ("table-versioned", |t| stored(t, "a", versions("rows")).filter(early).to_stream().to("out")),
    ("table-count", |t| {
        table_a(t).group_by(|_, v| (foreign_or_none(v), v.clone())).count().to_stream().to("out");
    }),
    ("table-aggregate", |t| {
        let grouped = table_a(t).group_by(|_, v| ("all".to_owned(), v.clone()));
        grouped.aggregate(begin, add, |_, v, all| all + "-" + v).to_stream().to("out");
    }),
    ("table-reduce", |t| {
        let grouped =
            table_a(t).named("parity").group_by(|_, v| ((v.as_bytes()[0] % 2).to_string(), v.clone()));
        grouped.materialized("sums").reduce(both, |all, v| all + "-" + v).to_stream().to("out");
    }),
    ("count-of-counts", |t| {
        let counts = stream_a(t).group_by_key().count();
        counts.group_by(|_, n| (n.to_string(), *n)).count().to_stream().to("out");
    }),
    ("table-join", |t| table_a(t).join(&table_b(t), join_both).to_stream().to("out")),
    ("table-left-join", |t| {
        table_a(t).left_join(&table_b(t), |x, y| join(x, maybe(y))).to_stream().to("out");
    }),
    ("table-outer-join", |t| table_a(t).outer_join(&table_b(t), join_any).to_stream().to("out")),
    ("table-join-stored", |t| {
        let left = table_a(t).materialized("joined");
        left.left_join(&table_b(t), |x, y| join(x, maybe(y))).to_stream().to("out");
    }),
    ("table-join-named", |t| table_a(t).named("both").join(&table_b(t), join_both).to_stream().to("out")),
    ("table-join-chain", |t| {
        let right = table_b(t);
        let first = table_a(t).outer_join(&right, join_any);
        let doubled = right.map_values(|v| v.repeat(2));
        first.left_join(&doubled, |x, y| join(x, maybe(y))).to_stream().to("out");
    }),
    ("table-join-derived", |t| {
        let left = table_a(t).filter(early);
        left.join(&table_b(t).map_values(|v| v.repeat(2)), join_both).to_stream().to("out");
    }),
    ("table-join-versioned", |t| {
        let left = stored(t, "a", versions("left"));
        let right = stored(t, "b", versions("right"));
        left.left_join(&right, |x, y| join(x, maybe(y))).to_stream().to("out");
    }),
    ("count-joined", |t| {
        stream_a(t).group_by_key().count().join(&table_b(t), |n, y| join(n, y)).to_stream().to("out");
    }),
    ("foreign-key-join", |t| {
        table_a(t).join_on(&table_b(t), |_, v| foreign(v), join_both).to_stream().to("out");
    }),
    ("foreign-key-left-join", |t| {
        let joined = table_a(t).left_join_on(&table_b(t), |_, v| foreign(v), |x, y| join(x, maybe(y)));
        joined.to_stream().to("out");
    }),
    ("foreign-key-join-named", |t| {
        let left = table_a(t).named("refers").materialized("joined");
        left.join_on(&table_b(t), |_, v| foreign(v), join_both).to_stream().to("out");
    }),
];

fn join_both(left: &Text, right: &Text) -> Text {
    join(left, right)
}

fn join_any(left: Option<&Text>, right: Option<&Text>) -> Text {
    join(maybe(left), maybe(right))
}

fn near(seconds: u64) -> JoinWindows {
    JoinWindows::of_time_difference(s(seconds))
}

const JOINS: &[(&str, Build)] = &[
    ("stream-table-join", |t| stream_a(t).join_table(&table_b(t), join_both).to("out")),
    ("stream-table-left-join", |t| {
        stream_a(t).left_join_table(&table_b(t), |x, y| join(x, maybe(y))).to("out");
    }),
    ("stream-table-join-by-other-key", |t| {
        let stream = stream_a(t).select_key(|_, v| foreign_or_none(v));
        stream.left_join_table(&table_b(t), |x, y| join(x, maybe(y))).to("out");
    }),
    ("stream-table-join-named", |t| {
        let stream = stream_a(t).select_key(|_, v| v.clone()).named("lookup");
        stream.join_table(&table_b(t), join_both).to("out");
    }),
    ("stream-table-join-versioned", |t| {
        let stream = stream_a(t);
        let rows = stored(t, "b", versions("rows"));
        stream.left_join_table(&rows, |x, y| join(x, maybe(y))).to("out");
    }),
    ("stream-table-join-grace", |t| {
        let stream = stream_a(t);
        let rows = stored(t, "b", versions("rows"));
        stream.join_table_with_grace(&rows, s(5), join_both).to("out");
    }),
    ("stream-join", |t| stream_a(t).join(&stream_b(t), near(2), join_both).to("out")),
    ("stream-left-join", |t| {
        stream_a(t).left_join(&stream_b(t), near(2), |x, y| join(x, maybe(y))).to("out");
    }),
    ("stream-outer-join", |t| stream_a(t).outer_join(&stream_b(t), near(2).grace(s(3)), join_any).to("out")),
    ("stream-join-before-after", |t| {
        let windows = near(2).grace(s(10)).before(s(5)).after(s(1));
        stream_a(t).outer_join(&stream_b(t), windows, join_any).to("out");
    }),
    ("stream-join-named", |t| {
        let left = stream_a(t).named("pair").materialized("kept");
        left.left_join(&stream_b(t), near(2).grace(s(10)), |x, y| join(x, maybe(y))).to("out");
    }),
    ("stream-join-by-other-key", |t| {
        let left = stream_a(t).select_key(|_, v| foreign_or_none(v));
        let right = stream_b(t).select_key(|k, _| k.map_or_else(|| "none".to_owned(), Clone::clone));
        left.join(&right, near(5).grace(s(10)), join_both).to("out");
    }),
    ("stream-join-twice", |t| {
        let left = stream_a(t).select_key(|_, v| v.clone());
        left.join(&stream_b(t), near(5), join_both).to("one");
        left.left_join(&stream_b(t), near(5), |x, y| join(x, maybe(y))).to("two");
    }),
    ("self-join", |t| {
        let stream = stream_a(t);
        stream.join(&stream, near(5).grace(s(10)), join_both).to("out");
    }),
    ("self-join-optimized", |t| {
        let stream = stream_a(t);
        stream.join(&stream, near(5).grace(s(10)).before(s(2)), join_both).to("out");
    }),
    ("table-optimized", |t| stream_a(t).left_join_table(&table_b(t), |x, y| join(x, maybe(y))).to("out")),
    ("global-join", |t| {
        stream_a(t).join_global(&t.global_table::<Text, Text>("b"), |_, v| foreign(v), join_both).to("out");
    }),
    ("global-left-join", |t| {
        let stream = stream_a(t);
        let table = t.global_table_with::<Text, Text>("b", Consumed::default(), "everywhere");
        stream.left_join_global(&table, |_, v| foreign(v), |x, y| join(x, maybe(y))).to("out");
    }),
];

const PROCESSORS: &[(&str, Build)] = &[
    ("process", |t| {
        t.add_state_store(StoreBuilder::key_value("seen"));
        stream_a(t).process(|| Distinct, &["seen"]).to("out");
    }),
    ("process-named", |t| {
        t.add_state_store(StoreBuilder::key_value("seen"));
        let once = stream_a(t).named("once").process(|| Distinct, &["seen"]);
        once.group_by_key().count().to_stream().to("out");
    }),
    ("process-values", |t| {
        stream_a(t).process_values(|| Marked, &[]).group_by_key().count().to_stream().to("out");
    }),
    ("punctuate-stream-time", |t| {
        let kind = PunctuationType::StreamTime;
        stream_a(t).process(move || Ticker { kind, count: 0 }, &[]).to("out");
    }),
    ("punctuate-wall-clock", |t| {
        let kind = PunctuationType::WallClockTime;
        stream_a(t).process(move || Ticker { kind, count: 0 }, &[]).to("out");
    }),
];

/// The topologies whose streams see records without values.
const WITH_NULLS: &[&str] = &["to-table", "to-table-stored", "count", "reduce", "aggregate", "count-stored"];

#[test]
fn steps_without_memory_answer_like_kafka() {
    check(STATELESS, |name| WITH_NULLS.contains(&name));
}

#[test]
fn aggregates_answer_like_kafka() {
    check(AGGREGATES, |name| WITH_NULLS.contains(&name));
}

#[test]
fn windows_answer_like_kafka() {
    let nulls = ["tumbling", "session", "suppress-time", "suppress-records", "suppress-bytes"];
    check(WINDOWS, |name| nulls.contains(&name));
}

#[test]
fn tables_answer_like_kafka() {
    check(TABLES, |_| true);
}

#[test]
fn joins_answer_like_kafka() {
    let without = [
        "stream-table-join-by-other-key",
        "stream-table-join-named",
        "stream-join-by-other-key",
        "stream-join-twice",
        "self-join",
        "global-join",
        "global-left-join",
    ];
    check(JOINS, |name| !without.contains(&name));
}

#[test]
fn processors_answer_like_kafka() {
    check(PROCESSORS, |_| false);
}

#[test]
fn all_that_was_recorded_is_checked() {
    let all = [STATELESS, AGGREGATES, WINDOWS, TABLES, JOINS, PROCESSORS].concat();
    let recorded = GOLDEN.split("=== ").skip(1).map(|text| text.lines().next().unwrap());
    for name in recorded {
        assert!(all.iter().any(|(other, _)| *other == name), "{name} is checked by nobody");
    }
    assert!(all.len() >= 60);
}
