//! Values of every kind, from each database into each.

use connect::StoredOffsets;

use super::{Place, carried};

const POSTGRES: &str = "CREATE TYPE mood AS ENUM ('fine', 'so so');
CREATE TABLE kinds (id serial PRIMARY KEY, small smallint, big bigint, price numeric(12,3), free numeric, part real, whole double precision, yes boolean, name varchar(40), data bytea, day date, clock time(3), moment timestamp(3), zoned timestamptz(3), doc jsonb, uid uuid, feeling mood, tags text[]);
INSERT INTO kinds VALUES (1, -5, 9007199254740993, 12.345, 0.00000001, 0.5, -1e300, true, 'it''s \\ \"ö\" 🎉', '\\x00ff', '1969-12-31', '23:59:59.999', '1969-12-31 23:59:59.999', '2024-02-29 12:00:00.001+05:30', '{\"a\": [1, null]}', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 'so so', '{one,\"two, three\",NULL}');
INSERT INTO kinds (id) VALUES (2)";

const MYSQL: &str = "CREATE TABLE kinds (id int AUTO_INCREMENT PRIMARY KEY, tiny tinyint, small smallint unsigned, big bigint unsigned, price decimal(12,3), part float, whole double, bits bit(1), name varchar(40) CHARACTER SET utf8mb4, data varbinary(10), day date, clock time(3), moment datetime(3), zoned timestamp(3) NULL, doc json, year year, feeling enum('fine','so so'));
INSERT INTO kinds VALUES (1, -5, 65535, 9223372036854775807, 12.345, 0.5, -1e300, b'1', 'it''s \\\\ \"ö\" 🎉', x'00ff', '1969-12-31', '23:59:59.999', '1969-12-31 23:59:59.999', '2024-02-29 06:30:00.001', '{\"a\": [1, null]}', 2024, 'so so');
INSERT INTO kinds (id) VALUES (2)";

const SQLITE: &str = "CREATE TABLE kinds (id INTEGER PRIMARY KEY, big BIGINT, price DECIMAL(12,3), whole DOUBLE, yes BOOLEAN, name TEXT, data BLOB, day DATE, clock TIME, moment TIMESTAMP);
INSERT INTO kinds VALUES (1, 9007199254740993, 12.345, -1e300, 1, 'it''s \\ \"ö\" 🎉', x'00ff', '1969-12-31', '23:59:59.999', '1969-12-31 23:59:59.999');
INSERT INTO kinds (id) VALUES (2)";

#[tokio::test]
async fn values_of_every_kind_arrive_in_every_database() {
    let sources = Place::all().await;
    for source in &sources {
        let script = match source.url.split(':').nth(1) {
            Some("postgresql") => POSTGRES,
            Some("mariadb" | "mysql") => MYSQL,
            _ => SQLITE,
        };
        source.run(script).await;
        let mut reading = source
            .source(&StoredOffsets::default(), &[("mode", "bulk"), ("poll.interval.ms", "600000")])
            .await
            .unwrap();
        let records = carried(reading.read().await.unwrap());
        assert_eq!(records.len(), 2);
        let before = source.rows("SELECT * FROM kinds ORDER BY id").await;
        for target in Place::all().await {
            let mut sink = target
                .sink(&[
                    ("auto.create", "true"),
                    ("pk.mode", "record_value"),
                    ("pk.fields", "id"),
                    ("insert.mode", "upsert"),
                ])
                .await
                .unwrap();
            sink.put(&records).await.unwrap();
            // Writing the same records again changes nothing.
            sink.put(&records).await.unwrap();
            let after = target.rows("SELECT * FROM kinds ORDER BY id").await;
            let route = format!("{} to {}", source.url, target.url);
            let plain = |rows: &[String]| rows.iter().map(|row| simple(row)).collect::<Vec<_>>();
            assert_eq!(plain(&after), plain(&before), "{route}");
        }
    }
}

/// Databases without booleans have 1 and 0, those without arrays have JSON, and some keep fewer zeros.
fn simple(row: &str) -> String {
    let cell = |cell: &str| match cell {
        "true" => "1".to_owned(),
        "false" => "0".to_owned(),
        list if list.starts_with('[') => list.replace(['"', ' '], ""),
        number if number.parse::<f64>().is_ok() && number.contains(['E', 'e']) => {
            number.parse::<f64>().unwrap().to_string()
        }
        number if number.parse::<f64>().is_ok() && number.contains('.') => {
            number.trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        other => other.replace(' ', "").replace("1969-12-31T00:00:00.000Z", "1969-12-31"),
    };
    row.split('|').map(cell).collect::<Vec<_>>().join("|")
}
