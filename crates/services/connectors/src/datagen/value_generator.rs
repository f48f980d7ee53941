//! Generates values from an Avro schema whose `arg.properties` constrain them.

use connect::data::{Decimal, Logical};
use connect::{Error, Result, Schema, SchemaRef, Struct, Value};
use serde_json::Value as Json;

use super::text_pattern::{TextGenerator, TextPattern};

/// A seeded pseudo-random number generator (SplitMix64).
pub(super) struct SeededRng(u64);

impl SeededRng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number in `0..end`.
    pub(super) fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.next() % end }
    }

    fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// How a value is chosen.
enum Choice {
    Any,
    Options(Vec<Json>),
    /// A half-open range.
    Range(f64, f64),
    /// A sequence that wraps around at its end.
    Iteration {
        start: i64,
        step: i64,
        restart: Option<i64>,
    },
    /// A parsed `regex`. For a string, [`Choice::for_text`] turns it into `Text`.
    Pattern(TextPattern),
    Text(TextGenerator),
    /// The probability of true.
    Odds(f64),
}

enum Kind {
    Int,
    Long,
    Float,
    Double,
    Boolean,
    Text,
    Bytes,
    Record(Vec<Shape>),
    /// The shape of the items, and the half-open range of their number.
    Array(Box<Shape>, u64, u64),
    /// The shape of the values, and the half-open range of their number.
    Map(Box<Shape>, u64, u64),
}

/// The generator for the values of one schema.
pub(super) struct Shape {
    kind: Kind,
    choice: Choice,
    schema: SchemaRef,
}

fn invalid_schema(what: impl std::fmt::Display) -> Error {
    Error::config(what.to_string())
}

/// Parses a length, `{"min": 1, "max": 3}` or a number, to a half-open range.
fn length(properties: &Json) -> (u64, u64) {
    let length = &properties["length"];
    let exact = length.as_u64();
    (
        exact.or(length["min"].as_u64()).unwrap_or(1),
        exact.map(|length| length.saturating_add(1)).or(length["max"].as_u64()).unwrap_or(9),
    )
}

impl Shape {
    pub(super) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Reads a schema.
    pub(super) fn read(json: &Json) -> Result<Self> {
        // For a union of null and a type, null is never generated.
        if let Some(types) = json.as_array() {
            let member = types
                .iter()
                .find(|member| *member != "null")
                .ok_or_else(|| invalid_schema("a value that is only null"))?;
            let shape = Self::read(member)?;
            return Ok(Self { schema: (*shape.schema).clone().optional().into(), ..shape });
        }

        let name = json.as_str().or_else(|| json["type"].as_str());
        // A type may be nested, as in `{"type": {"type": "long", …}}`.
        let Some(name) = name else {
            return if json["type"].is_null() {
                Err(invalid_schema(format!("{json} has no type")))
            } else {
                Self::read(&json["type"])
            };
        };

        let properties = &json["arg.properties"];
        let mut choice = Choice::read(properties)?;
        let logical = json["logicalType"].as_str().unwrap_or_default();
        let (kind, schema) = match name {
            "int" if logical == "date" => (Kind::Int, Schema::date()),
            "int" if logical == "time-millis" => (Kind::Int, Schema::time()),
            "long" if logical == "timestamp-millis" => (Kind::Long, Schema::timestamp()),
            "bytes" | "fixed" if logical == "decimal" => {
                // The scale is limited to 1000 digits, and a decimal without a precision gets 64 digits.
                let schema = Schema::decimal(json["scale"].as_u64().unwrap_or(0).min(1000) as i32);
                (
                    Kind::Bytes,
                    schema.parameter(
                        "connect.decimal.precision",
                        json["precision"].as_u64().unwrap_or(64).to_string(),
                    ),
                )
            }
            "int" => (Kind::Int, Schema::int32()),
            "long" => (Kind::Long, Schema::int64()),
            "float" => (Kind::Float, Schema::float32()),
            "double" => (Kind::Double, Schema::float64()),
            "boolean" => (Kind::Boolean, Schema::boolean()),
            "string" => {
                choice = choice.for_text(properties)?;
                (Kind::Text, Schema::string())
            }
            "bytes" | "fixed" => (Kind::Bytes, Schema::bytes()),
            "enum" => {
                if matches!(choice, Choice::Any) {
                    choice = Choice::Options(json["symbols"].as_array().cloned().unwrap_or_default());
                }
                (Kind::Text, Schema::string())
            }
            "array" => {
                let (least, most) = length(properties);
                let of = Self::read(&json["items"])?;
                let schema = Schema::array(of.schema.clone());
                (Kind::Array(Box::new(of), least, most), schema)
            }
            "map" => {
                let (least, most) = length(properties);
                let of = Self::read(&json["values"])?;
                let schema = Schema::map(Schema::string(), of.schema.clone());
                (Kind::Map(Box::new(of), least, most), schema)
            }
            "record" => Self::read_record(json)?,
            other => return Err(invalid_schema(format!("values of type {other} cannot be generated"))),
        };
        Ok(Self { kind, choice, schema: schema.into() })
    }

    fn read_record(json: &Json) -> Result<(Kind, Schema)> {
        let (mut names, mut shapes) = (Vec::new(), Vec::new());
        for field in json["fields"].as_array().ok_or_else(|| invalid_schema("a record must have fields"))? {
            let name =
                field["name"].as_str().ok_or_else(|| invalid_schema(format!("{field} has no name")))?;
            shapes.push(Self::read(&field["type"]).map_err(|error| error.within(format!("field {name}")))?);
            names.push(name.to_owned());
        }

        let fields = names.into_iter().zip(&shapes).map(|(name, shape)| (name, shape.schema.clone()));
        let schema =
            Schema::structure(fields).named(match (json["namespace"].as_str(), json["name"].as_str()) {
                (Some(space), Some(name)) => format!("{space}.{name}"),
                (_, name) => name.unwrap_or("record").to_owned(),
            });
        Ok((Kind::Record(shapes), schema))
    }

    /// Generates the value for the record with this number.
    pub(super) fn generate(&self, rng: &mut SeededRng, record_number: u64) -> Result<Value> {
        let count =
            |rng: &mut SeededRng, least: u64, most: u64| least + rng.below(most.saturating_sub(least));
        Ok(match (&self.kind, &self.choice) {
            (_, Choice::Options(options)) => {
                let index = rng.below(options.len() as u64) as usize;
                self.of_json(options.get(index).unwrap_or(&Json::Null))?
            }
            (Kind::Record(fields), _) => {
                let values =
                    fields.iter().map(|field| field.generate(rng, record_number)).collect::<Result<_>>()?;
                Value::Struct(Struct::of(self.schema.clone(), values)?)
            }
            (Kind::Array(of, least, most), _) => Value::Array(
                (0..count(rng, *least, *most))
                    .map(|_| of.generate(rng, record_number))
                    .collect::<Result<_>>()?,
            ),
            (Kind::Map(of, least, most), _) => {
                let entries = (0..count(rng, *least, *most))
                    .map(|index| Ok((format!("key{index}"), of.generate(rng, record_number)?)));
                Value::map(entries.collect::<Result<Vec<_>>>()?)
            }
            (Kind::Text, Choice::Text(generator)) => Value::String(generator.generate(rng.next())),
            (_, Choice::Iteration { start, step, restart }) => {
                let record_number = i64::try_from(record_number).unwrap_or(i64::MAX);

                // With `restart`, the sequence begins again when it would reach that value.
                let record_number = restart.map_or(record_number, |restart| {
                    record_number % restart.saturating_sub(*start).saturating_div(*step).max(1)
                });
                self.of_number(start.saturating_add(record_number.saturating_mul(*step)) as f64)
            }
            (_, Choice::Range(low, high)) => {
                let number = rng.between(*low, *high);

                // `Kind::Bytes` stands for a decimal here, so it keeps its fraction like a float.
                self.of_number(if matches!(self.kind, Kind::Float | Kind::Double | Kind::Bytes) {
                    number
                } else {
                    number.floor()
                })
            }
            (Kind::Boolean, Choice::Odds(odds)) => Value::Boolean(rng.between(0.0, 1.0) < *odds),

            // Bytes with a logical type are a decimal. An int with one is a date or a time of day, which needs a small
            // number.
            (Kind::Bytes, _) if self.schema.logical().is_some() => self.of_number(rng.between(0.0, 1.0)),
            (Kind::Int, _) if self.schema.logical().is_some() => self.of_number(rng.below(1 << 15) as f64),
            (Kind::Boolean, _) => Value::Boolean(rng.below(2) == 1),
            (Kind::Float | Kind::Double, _) => self.of_number(rng.between(0.0, 1.0)),
            (Kind::Int | Kind::Long, _) => self.of_number(rng.below(1 << 31) as f64),
            (Kind::Text, _) => Value::String(format!("{:08x}", rng.below(1 << 32))),
            (Kind::Bytes, _) => Value::from(rng.next().to_be_bytes().to_vec()),
        })
    }

    /// Converts a number to a value of this shape's type.
    fn of_number(&self, number: f64) -> Value {
        match (self.schema.logical(), &self.kind) {
            (Some(Logical::Date), _) => Value::Date(number as i32),
            (Some(Logical::Time), _) => Value::Time(number as i32),
            (Some(Logical::Timestamp), _) => Value::Timestamp(number as i64),
            (Some(Logical::Decimal(scale)), _) => {
                Decimal::new((number * 10_f64.powi(scale)).round() as i128, scale).into()
            }
            (_, Kind::Int) => Value::Int32(number as i32),
            (_, Kind::Long) => Value::Int64(number as i64),
            (_, Kind::Float) => Value::Float32(number as f32),
            (_, Kind::Double) => Value::Float64(number),
            _ => Value::String(number.to_string()),
        }
    }

    /// Converts an entry of `options` to a value of this shape's type.
    fn of_json(&self, json: &Json) -> Result<Value> {
        Ok(match (json, &self.kind) {
            (Json::Object(fields), Kind::Record(shapes)) => {
                let names = self.schema.fields().iter().map(|(name, _)| name);
                let value = |(name, shape): (&std::sync::Arc<str>, &Self)| {
                    shape.of_json(fields.get(&**name).unwrap_or(&Json::Null))
                };
                Value::Struct(Struct::of(
                    self.schema.clone(),
                    names.zip(shapes).map(value).collect::<Result<_>>()?,
                )?)
            }
            (Json::Array(values), Kind::Array(of, ..)) => {
                Value::Array(values.iter().map(|value| of.of_json(value)).collect::<Result<_>>()?)
            }
            (Json::Object(entries), Kind::Map(of, ..)) => {
                let entries = entries.iter().map(|(key, value)| Ok((key.clone(), of.of_json(value)?)));
                Value::map(entries.collect::<Result<Vec<_>>>()?)
            }
            (Json::Bool(value), Kind::Boolean) => Value::Boolean(*value),
            (Json::Number(number), Kind::Long) if self.schema.logical().is_none() => {
                Value::Int64(number.as_i64().unwrap_or(0))
            }
            (Json::Number(number), _) => self.of_number(number.as_f64().unwrap_or(0.0)),
            (Json::String(text), Kind::Text) => Value::from(text.as_str()),
            (Json::Null, _) if self.schema.optional => Value::Null,
            _ => return Err(invalid_schema(format!("{json} is not a valid {}", self.schema.kind))),
        })
    }
}

impl Choice {
    /// Applies `length`, `prefix` and `suffix` to the choice of a string.
    fn for_text(self, properties: &Json) -> Result<Self> {
        let [prefix, suffix] = ["prefix", "suffix"].map(|name| properties[name].as_str().unwrap_or_default());
        let has_length = !properties["length"].is_null();
        let mut pattern = match self {
            Self::Pattern(pattern) => pattern,
            Self::Any if has_length || !prefix.is_empty() || !suffix.is_empty() => {
                TextPattern::parse("[a-z]{8,15}")?
            }
            Self::Options(options) => {
                let framed = |option: Json| {
                    option.as_str().map_or(option.clone(), |text| format!("{prefix}{text}{suffix}").into())
                };
                return Ok(Self::Options(options.into_iter().map(framed).collect()));
            }
            other => return Ok(other),
        };

        if has_length {
            let (min, end) = length(properties);
            pattern.fit_length(min, end);
        }
        pattern.compile(prefix, suffix).map(Self::Text)
    }

    /// Reads `arg.properties`. If several constraints are given, the first in this order applies.
    fn read(properties: &Json) -> Result<Self> {
        if let Some(options) = properties["options"].as_array() {
            return Ok(Self::Options(options.clone()));
        }
        if let Some(pattern) = properties["regex"].as_str() {
            return TextPattern::parse(pattern).map(Self::Pattern);
        }
        if let Some(odds) = properties["odds"].as_f64() {
            return Ok(Self::Odds(odds));
        }

        let range = &properties["range"];
        if range.is_object() {
            // The range is half-open, and by default has the non-negative values of an Avro int.
            return Ok(Self::Range(
                range["min"].as_f64().unwrap_or(0.0),
                range["max"].as_f64().unwrap_or(2_147_483_648.0),
            ));
        }

        let iteration = &properties["iteration"];
        if iteration.is_object() {
            let step = iteration["step"].as_i64().filter(|step| *step != 0).unwrap_or(1);
            return Ok(Self::Iteration {
                start: iteration["start"].as_i64().unwrap_or(0),
                step,
                restart: iteration["restart"].as_i64(),
            });
        }
        Ok(Self::Any)
    }
}
