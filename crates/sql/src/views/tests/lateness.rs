//! Views that declare a lateness, against PostgreSQL without the records that a model of the watermark finds late.

use serde_json::json;
use standard_sql::views::Lateness;
use testkit::Random;

use super::oracle::{self, Event, PARTITIONS};
use super::{Driver, event, open, plan_with};
use crate::views::watermark::{self, Activity};

/// In seconds, like all times here.
const LATENESS: i64 = 40;

/// Each has a column `closes`, the watermark from which its row is final. Those with `true` can wait for that.
const VIEWS: [(&str, bool); 6] = [
    (
        "SELECT window_end closes, <a|1 a>, <count(*)|count(DISTINCT b)|max(b)|string_agg(s, '' ORDER BY s)> FROM ~ w \
        WHERE t IS NOT NULL <|AND b != 1> GROUP BY 1, 2",
        true,
    ),
    (
        "SELECT date_trunc('minute', t) + INTERVAL '1 minute' closes, sum(b) FROM e WHERE t IS NOT NULL GROUP BY date_trunc('minute', t)",
        true,
    ),
    (
        "SELECT closes, a, n FROM (SELECT *, <row_number()|rank()> OVER (PARTITION BY closes ORDER BY n DESC, a) r FROM \
        (SELECT window_end closes, a, count(*) n FROM ~ w WHERE t IS NOT NULL GROUP BY 1, 2) c) r WHERE r ‹= 2",
        true,
    ),
    (
        "WITH c AS (SELECT window_end closes, a, count(*) n FROM ~ w WHERE t IS NOT NULL GROUP BY 1, 2) \
        SELECT c.closes, a, n FROM c JOIN (SELECT closes, max(n) m FROM c GROUP BY 1) m ON c.closes = m.closes AND n ›= m",
        true,
    ),
    (
        "SELECT x.t closes, x.a, y.b FROM e x <|LEFT> JOIN e y ON x.a = y.<a|b> \
        AND y.t BETWEEN x.t - INTERVAL '<10|70> seconds' AND x.t + INTERVAL '<0|50> seconds' WHERE x.t IS NOT NULL",
        false,
    ),
    (
        "SELECT t closes, a FROM e x WHERE t IS NOT NULL AND <|NOT> EXISTS \
        (SELECT 1 FROM e y WHERE y.b = x.a AND y.t › x.t AND y.t ‹ x.t + INTERVAL '1 minute')",
        false,
    ),
];

fn text(seconds: i64) -> String {
    format!("1970-01-01T{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

fn at(partition: usize, seconds: i64) -> Event {
    Event { partition: partition as i32, ..event("e", 0, json!({"t": text(seconds)})) }
}

fn driver(sql: &str, emits_on_close: bool) -> Driver {
    let lateness = Lateness { micros: LATENESS * 1_000_000, emits_on_close };
    Driver::new(plan_with(sql, Some(lateness)).expect(sql))
}

#[derive(Default)]
struct Model {
    latest: [Option<i64>; PARTITIONS],
    watermark: i64,
    punctual: Vec<Event>,
    late: i64,
}

impl Model {
    /// Returns the records of one commit.
    fn generate(&mut self, random: &mut Random, now: i64) -> Vec<Event> {
        let mut events = Vec::new();
        oracle::extend(&mut events, random, 12, PARTITIONS);
        events.retain(|event| !event.value.is_null());
        for event in &mut events {
            event.topic = "e".to_owned();
            let time = event.value.get("t").map(|_| now - 10 * random.below(16) as i64);
            event.value["t"] = json!(time.map(text));
            if time.is_some_and(|time| time < self.watermark) {
                self.late += 1;
                continue;
            }
            let latest = &mut self.latest[event.partition as usize];
            *latest = time.max(*latest);
            self.punctual.push(event.clone());
        }
        if let Some(reached) = self.latest.iter().min().unwrap() {
            self.watermark = reached - LATENESS;
        }
        events
    }
}

#[tokio::test]
async fn generated_views_equal_postgresql_without_their_late_records() {
    testkit::long_test!(Sql);
    let mut random = Random::seeded();
    let mut late = 0;
    let mut compared_rows = 0;
    for _ in 0..oracle::view_count(40).div_ceil(10) {
        let Some(postgres) = oracle::postgres().await else { return };
        let mut drivers = Vec::new();
        for (template, can_wait) in VIEWS {
            let sql = oracle::query(&mut random, template, 0, &[]);
            let sql = ["(p,", "(q,"].iter().fold(sql, |sql, table| sql.replace(table, "(e,"));
            let sql = sql.replace("TABLE p", "TABLE e").replace("TABLE q", "TABLE e");
            drivers.extend(can_wait.then(|| (driver(&sql, true), true)));
            drivers.push((driver(&sql, false), false));
        }
        let mut model = Model::default();
        for step in 0..12 {
            let events = model.generate(&mut random, 600 + 40 * step);
            oracle::load(&postgres, &model.punctual).await;
            for (driver, emits_on_close) in &mut drivers {
                if random.below(5) == 0 {
                    driver.dataflow = open(&driver.view, driver.dataflow.clock());
                }
                driver.commit_and_advance(&events, [Activity::Active; PARTITIONS]);
                let sql = format!(
                    "SELECT * FROM ({}) v WHERE NOT {emits_on_close} OR closes <= '{}'",
                    oracle::for_postgres(&driver.view.sql),
                    text(model.watermark)
                );
                let mut expected = oracle::sorted_rows(&postgres, &sql).await;
                expected.iter_mut().for_each(|row| row[0] = row[0].replace(' ', "T"));
                assert_eq!(driver.rows(), expected, "{sql}");
                assert_eq!(watermark::late_records(&driver.store).unwrap(), model.late, "{sql}");
                compared_rows += expected.len();
            }
        }
        late += model.late;
        for (driver, emits_on_close) in &mut drivers {
            if *emits_on_close {
                assert_eq!(driver.store.records, driver.store.output.len(), "{}", driver.view.sql);
            }
            driver.commit_and_advance(&[at(0, 7200)], [Activity::Idle; PARTITIONS]);
            let mut new = self::driver(&driver.view.sql, *emits_on_close);
            new.commit_and_advance(&[at(0, 7200)], [Activity::Idle; PARTITIONS]);
            // The count of late records, and the times of the other partitions.
            assert!(driver.state_entries() <= new.state_entries() + PARTITIONS, "{}", driver.view.sql);
        }
    }
    println!("{late} late records, {compared_rows} rows");
    assert!(late > 0 && compared_rows > 100);
}

#[test]
fn only_an_idle_partition_does_not_hold_the_watermark_back() {
    use Activity::{Active, Idle};
    let mut driver =
        driver("SELECT window_end, count(*) FROM TUMBLE(e, t, INTERVAL '1 minute') GROUP BY 1", true);
    driver.commit_and_advance(&[at(0, 10), at(0, 500), at(1, 500)], [Active; PARTITIONS]);
    driver.commit_and_advance(&[at(2, 20)], [Active; PARTITIONS]);
    assert!(driver.rows().is_empty());
    driver.commit_and_advance(&[], [Active, Idle, Idle]);
    assert_eq!(driver.rows(), [[text(60), "2".to_owned()]]);
    driver.commit_and_advance(&[at(2, 30)], [Active; PARTITIONS]);
    assert_eq!(driver.rows(), [[text(60), "2".to_owned()]]);
    assert_eq!(watermark::late_records(&driver.store).unwrap(), 1);
}

#[test]
fn a_time_ahead_of_the_clock_makes_no_record_late() {
    let mut driver =
        driver("SELECT window_end, count(*) FROM TUMBLE(e, t, INTERVAL '1 minute') GROUP BY 1", false);
    // The clock is at the start of the second day.
    for (time, is_ahead) in [("1970-01-02T02:00:00", true), ("1970-01-01T23:59:30", false)] {
        driver.commit_and_advance(&[event("e", 0, json!({"t": time}))], [Activity::Idle; PARTITIONS]);
        assert_eq!(watermark::is_ahead_of_clock(&driver.store).unwrap(), is_ahead);
    }
    assert_eq!(driver.rows().len(), 2);
}
