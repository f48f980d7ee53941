//! Registers an Avro schema as `payments-value`, then encodes and decodes a struct with it.
//!
//! Start `ottla`, then run `cargo run --example avro [REGISTRY_URL]` in this crate.

use formats::{Definition, Kind, RegistryClient, SchemaChoice, SchemaSerde};

const SCHEMA: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"cents","type":"long"}]}"#;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Payment {
    cents: i64,
}

fn main() -> formats::Result<()> {
    let url = std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:8081".to_owned());
    let schema = Definition { kind: Kind::Avro, references: Vec::new(), schema: SCHEMA.to_owned() };
    let serde = SchemaSerde::values(RegistryClient::new(&url)?, SchemaChoice::Register(schema));

    let bytes = serde.encode("payments", &Payment { cents: 21 })?;
    println!("{bytes:x} is {:?}", serde.decode::<Payment>(&bytes)?);
    Ok(())
}
