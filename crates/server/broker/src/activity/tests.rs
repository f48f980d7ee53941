use super::*;

fn request(activity: &Activity, address: u32, client_id: &str, bytes: u64) -> Arc<Counters> {
    let counters = activity.attach("ann", Ipv4Addr::from(address).into(), client_id, "lib 1");
    counters.add(Measure::Requests, 1);
    counters.add(Measure::BytesIn, bytes);
    counters
}

fn second(count: i64) -> MonoTime {
    MonoTime(0).plus_ms(count * 1000)
}

fn bytes_in(activity: &Activity, now: MonoTime) -> Vec<(String, f64, i32)> {
    activity
        .clients(now)
        .into_iter()
        .map(|client| (client.client_id, client.bytes_in, client.connections))
        .collect()
}

#[test]
fn a_rate_covers_the_last_two_intervals_and_a_client_that_has_left_is_forgotten() {
    let (activity, metrics) = (Activity::default(), Metrics::default());
    let connection = request(&activity, 1, "a", 800);
    activity.tick(&metrics, second(5));
    assert_eq!(bytes_in(&activity, second(8)), [("a".to_owned(), 100.0, 1)]);
    activity.tick(&metrics, second(10));
    assert_eq!(bytes_in(&activity, second(11)), [("a".to_owned(), 0.0, 1)]);
    drop(connection);
    activity.tick(&metrics, second(15));
    assert_eq!(activity.0.lock().row_count, 0);
}

#[test]
fn numbered_default_ids_are_one_client() {
    let activity = Activity::default();
    let ids = ["producer-1", "producer-22", "consumer-orders-3", "app-1", "producer-", "producer-x1"];
    let _connections = ids.map(|id| request(&activity, 1, id, 0));
    let rows = Vec::from_iter(
        bytes_in(&activity, second(1)).into_iter().map(|(id, _, count)| format!("{id}={count}")),
    );
    assert_eq!(rows, ["app-1=1", "consumer-orders-*=1", "producer-=1", "producer-*=2", "producer-x1=1"]);
}

#[test]
fn a_flood_of_client_ids_hides_no_other_client() {
    let activity = Activity::default();
    for number in 0..20_000 {
        request(&activity, 1, &format!("flood{number}"), 1);
    }
    let _heavy = request(&activity, 1, "heavy", 5_000);
    let rows = bytes_in(&activity, second(1));
    assert!(rows.contains(&("heavy".to_owned(), 5_000.0, 1)));
    assert!(rows.iter().any(|(id, bytes, _)| id == OTHERS && *bytes >= 19_000.0), "the flood is one row");

    let connections =
        Vec::from_iter((0..30_000).map(|number| request(&activity, 2 + number / 2, &format!("{number}"), 1)));
    let table = activity.0.lock();
    assert_eq!((table.row_count, table.rows().count()), (ROWS_MAX + 1, ROWS_MAX + 1));
    assert_eq!(table.rows().map(|(.., row)| row.connections()).sum::<usize>(), connections.len() + 1);
    drop(table);
    assert!(activity.clients(second(1)).len() <= REPORTED_MAX * (MEASURES + 1));
}
