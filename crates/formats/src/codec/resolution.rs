//! Schema resolution: finds a reader's fields in the records of another writer schema.
//!
//! Avro matches fields by name or alias, and gives a missing one the reader's default. Protobuf matches the fields of one message
//! by number. Unlike in Avro's specification, the writer's aliases count too, so that a running reader survives a rename.

use apache_avro::Schema as Avro;
use prost_reflect::{EnumDescriptor, Kind, MessageDescriptor};
use schema::Schema;

use super::adapt::adapt;
use super::wire_format::Prepared;
use super::{avro, avro_json, protobuf};
use crate::codec::CodecError;
use crate::data::types::{Field, SqlType, is_spelling_of};
use crate::data::value::Value;

/// A position in a schema.
#[derive(Clone)]
pub enum Shape<'a> {
    Avro(&'a Avro, &'a avro::Names),
    Protobuf(MessageDescriptor),
    ProtobufEnum(EnumDescriptor),
    /// A type that has no fields, or whose format has no resolution rules.
    Plain,
}

/// A field of an Avro record or of a Protobuf message.
struct Member<'a> {
    /// The field's name, then its aliases.
    names: Vec<String>,
    number: Option<u32>,
    default: Option<&'a serde_json::Value>,
    shape: Shape<'a>,
}

impl Member<'_> {
    fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|own| is_spelling_of(own, name))
    }
}

impl<'a> Shape<'a> {
    /// `message` names one of the messages of a Protobuf schema.
    pub fn of(schema: &'a Prepared, message: Option<&str>) -> Self {
        match &*schema.schema {
            Schema::Avro(root, _) => Self::Avro(root, &schema.names),
            Schema::Protobuf(file) => protobuf::message(file, message).map_or(Self::Plain, Self::Protobuf),
            Schema::Json(..) => Self::Plain,
        }
    }

    /// Looks through references, optional types, arrays and maps.
    fn inner_avro(&self) -> Option<&'a Avro> {
        let Self::Avro(schema, names) = self else { return None };
        match avro::target(schema, names).ok()? {
            Avro::Array(array) => Self::Avro(&array.items, names).inner_avro(),
            Avro::Map(map) => Self::Avro(&map.types, names).inner_avro(),
            Avro::Union(union) if let [only] = avro::branches(union).collect::<Vec<_>>()[..] => {
                Self::Avro(only, names).inner_avro()
            }
            other => Some(other),
        }
    }

    /// Returns the branches of an Avro union of several types, by the names of their fields.
    fn branches(&self) -> Option<Vec<(String, Self)>> {
        let (Self::Avro(_, names), Avro::Union(union)) = (self, self.inner_avro()?) else { return None };
        Some(
            avro::branches(union)
                .map(|branch| (avro::branch_name(branch), Self::Avro(branch, names)))
                .collect(),
        )
    }

    /// Returns how many units of an Avro time make a millisecond.
    fn units_per_milli(&self) -> Option<i64> {
        match self.inner_avro()? {
            Avro::TimeMillis | Avro::TimestampMillis | Avro::LocalTimestampMillis => Some(1),
            Avro::TimeMicros | Avro::TimestampMicros | Avro::LocalTimestampMicros => Some(1000),
            Avro::TimestampNanos | Avro::LocalTimestampNanos => Some(1_000_000),
            _ => None,
        }
    }

    /// Returns what a Protobuf message has in a field that is not written.
    fn implicit_value(&self, number: u32, wanted: &SqlType) -> Option<Value> {
        let Self::Protobuf(message) = self else { return None };
        let index = message.fields().position(|field| field.number() == number)?;
        let (Value::Struct(values), SqlType::Struct(fields)) =
            (protobuf::read(bytes::Bytes::new(), message).ok()?, protobuf::infer(message).ok()?)
        else {
            return None;
        };
        adapt(&values[index], &fields[index].kind, wanted).ok()
    }

    fn members(&self) -> Vec<Member<'a>> {
        match self {
            Self::Avro(_, names) => match self.inner_avro() {
                Some(Avro::Record(record)) => (record.fields.iter())
                    .map(|field| Member {
                        names: std::iter::once(&field.name).chain(&field.aliases).cloned().collect(),
                        number: None,
                        default: field.default.as_ref(),
                        shape: Self::Avro(&field.schema, names),
                    })
                    .collect(),
                _ => Vec::new(),
            },
            Self::Protobuf(message) => (message.fields())
                .map(|field| Member {
                    names: vec![field.name().to_owned()],
                    number: Some(field.number()),
                    default: None,
                    shape: match protobuf::entry(&field).map_or(field.kind(), |(_, value)| value.kind()) {
                        Kind::Message(inner) => Self::Protobuf(inner),
                        Kind::Enum(symbols) => Self::ProtobufEnum(symbols),
                        _ => Self::Plain,
                    },
                })
                .collect(),
            Self::ProtobufEnum(_) | Self::Plain => Vec::new(),
        }
    }

    /// Whether both shapes are versions of one message, so that their fields match by number. Generated messages do
    /// not count, because they share a name and number their fields by position.
    fn shares_numbers(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Protobuf(a), Self::Protobuf(b))
            if a.full_name() == b.full_name() && !a.name().starts_with("ConnectDefault"))
    }

    /// Converts the default of an Avro field. The default of a union has one of the union's types, without a label.
    fn default(&self, json: &serde_json::Value, wanted: &SqlType) -> Option<Value> {
        let Self::Avro(schema, names) = self else { return None };
        match avro::target(schema, names).ok()? {
            _ if json.is_null() => Some(Value::Null),
            Avro::Union(union) => {
                avro::branches(union).find_map(|branch| Self::Avro(branch, names).default(json, wanted))
            }
            schema => {
                let value = avro_json::parse(json, schema, names).ok()?;
                let kind = match (avro::infer_with_units(schema, names).ok()?, &value) {
                    (SqlType::Date | SqlType::Time, Value::Integer(_)) => SqlType::Integer,
                    (SqlType::Timestamp, Value::Bigint(_)) => SqlType::Bigint,
                    (kind, _) => kind,
                };
                adapt(&value, &kind, wanted).ok()
            }
        }
    }
}

/// Converts the values of a writer schema to a reader's type.
pub enum Resolution {
    Adapt(SqlType, SqlType),
    /// Converts between string and bytes. Both Avro and Protobuf allow a field to change between the two.
    Utf8,
    Constant(Value),
    /// A field of the writer's record.
    Field(usize, Box<Resolution>),
    /// Builds the reader's record. Each part is computed from the writer's whole value.
    Record(Vec<Resolution>),
    Array(Box<Resolution>),
    Map(Box<Resolution>, Box<Resolution>),
    /// A resolution for each branch of the writer's union.
    Branches(Vec<Resolution>),
    /// Replaces the first value of each pair with the second, and resolves all other values.
    Symbols(Vec<(Value, Value)>, Box<Resolution>),
    /// A Protobuf field has become repeated.
    Single(Box<Resolution>),
    Unreadable(String),
    /// A time becomes a BIGINT in the reader's unit. Both fields count units per millisecond.
    TimeUnits {
        written: i64,
        read: i64,
    },
}

/// A position in a schema, with the type of its values.
type Typed<'a, 'b> = (&'b Shape<'a>, &'b SqlType);

impl Resolution {
    /// Plans the conversion from the writer's type to the reader's. Adds to `missing` the reader's Avro fields that
    /// have neither a value nor a default.
    pub fn new(
        (writer, from): (&Shape<'_>, &SqlType),
        (reader, to): (&Shape<'_>, &SqlType),
        missing: &mut Vec<String>,
    ) -> Self {
        if let Some(resolution) = Self::of_unions((writer, from), (reader, to), missing) {
            return resolution;
        }

        match (from, to) {
            (SqlType::Struct(own), SqlType::Struct(wanted)) => {
                let (written, read) = (writer.members(), reader.members());
                let field = |wanted: &Field| {
                    // Find the field in the reader's schema: by its exact name, by another spelling, or by an alias.
                    // `names[0]` is a member's own name, and the other names are its aliases.
                    let mut named = read.iter().filter(|member| member.is_named(&wanted.name));
                    let exact = read.iter().find(|member| member.names[0] == wanted.name);
                    let declared =
                        exact.or_else(|| named.find(|member| is_spelling_of(&member.names[0], &wanted.name)));
                    let declared =
                        declared.or_else(|| read.iter().find(|member| member.is_named(&wanted.name)));

                    // `number` is the Protobuf field number, and is set only if the two schemas can be matched by
                    // number.
                    let number =
                        declared.and_then(|member| member.number).filter(|_| writer.shares_numbers(reader));

                    // A field that the writer lacks gets the reader's default. In Protobuf that is otherwise the value
                    // of an unset field, such as zero.
                    let Some(index) = find_writer_field(own, &written, wanted, declared, number) else {
                        let default =
                            declared.and_then(|member| member.shape.default(member.default?, &wanted.kind));
                        let default = default.or_else(|| reader.implicit_value(number?, &wanted.kind));
                        if default.is_none() && declared.is_some() && matches!(reader, Shape::Avro(..)) {
                            missing.push(wanted.name.clone());
                        }
                        return Self::Constant(default.unwrap_or_default());
                    };

                    let source = written.iter().find(|member| member.names[0] == own[index].name);
                    let [source, target] =
                        [source, declared].map(|member| member.map_or(&Shape::Plain, |member| &member.shape));
                    let (source, target) = ((source, &own[index].kind), (target, &wanted.kind));

                    // Fields that match by number may have different types with the same encoding, such as an enum and
                    // an integer.
                    let compatible = number.and_then(|_| Self::of_wire_types(source, target));
                    Self::Field(
                        index,
                        Box::new(compatible.unwrap_or_else(|| Self::new(source, target, missing))),
                    )
                };
                Self::Record(wanted.iter().map(field).collect())
            }
            (SqlType::Array(from), SqlType::Array(to)) => {
                Self::Array(Box::new(Self::new((writer, from), (reader, to), missing)))
            }
            (SqlType::Map(k1, from), SqlType::Map(k2, to)) => Self::Map(
                Box::new(Self::Adapt((**k1).clone(), (**k2).clone())),
                Box::new(Self::new((writer, from), (reader, to), missing)),
            ),
            (SqlType::String, SqlType::Bytes) | (SqlType::Bytes, SqlType::String) => Self::Utf8,
            (_, SqlType::Bigint)
                if let (Some(written), Some(read)) = (writer.units_per_milli(), reader.units_per_milli())
                    && written != read =>
            {
                Self::TimeUnits { written, read }
            }

            // An enum symbol that the reader lacks becomes the reader's default symbol.
            (SqlType::String, SqlType::String)
                if let (Some(Avro::Enum(written)), Some(Avro::Enum(read))) =
                    (writer.inner_avro(), reader.inner_avro())
                    && let Some(default) = &read.default =>
            {
                let unknown = written.symbols.iter().filter(|symbol| !read.symbols.contains(symbol));
                let pairs = unknown.map(|symbol| (Value::text(symbol), Value::text(default)));
                Self::Symbols(pairs.collect(), Box::new(Self::Adapt(from.clone(), to.clone())))
            }
            _ => Self::Adapt(from.clone(), to.clone()),
        }
    }

    /// Resolves Avro types of which one is a union. A value goes to the branch of its name, or else to one that it is
    /// promoted to. Returns `None` if no union has to be resolved.
    ///
    /// A union of several types is a struct in SQL, with one field for each branch.
    fn of_unions(
        (writer, from): Typed<'_, '_>,
        (reader, to): Typed<'_, '_>,
        missing: &mut Vec<String>,
    ) -> Option<Self> {
        // `targets` has the reader's branches with their fields, if the reader is such a union.
        let targets =
            reader.branches().zip(if let SqlType::Struct(wanted) = to { Some(wanted) } else { None });
        let mut resolve = |name: &str, source: Typed<'_, '_>| {
            let Some((branches, wanted)) = &targets else { return Self::new(source, (reader, to), missing) };
            let promotions: &[&str] = match name {
                "int" => &["long", "float", "double"],
                "long" => &["float", "double", "int"],
                "float" => &["double"],
                "double" => &["float"],
                "string" => &["bytes"],
                "bytes" => &["string"],
                _ => &[],
            };

            let mut names = std::iter::once(&name).chain(promotions);
            let Some((name, shape)) = names.find_map(|name| branches.iter().find(|(own, _)| own == name))
            else {
                return Self::Unreadable(format!("the source's union has no branch for {name}"));
            };
            let part = |field: &Field| match field.name.eq_ignore_ascii_case(name) {
                true => Self::new(source, (shape, &field.kind), missing),
                false => Self::Constant(Value::Null),
            };
            Self::Record(wanted.iter().map(part).collect())
        };

        match (writer.branches(), from) {
            // The writer is a union, and each of its branches is resolved. The exception is a reader that wants a
            // struct, but is neither a union nor a record: that reader takes the union's struct as it is.
            (Some(branches), SqlType::Struct(own))
                if targets.is_some() || !matches!(to, SqlType::Struct(_)) || !reader.members().is_empty() =>
            {
                let branches = branches.iter().zip(own.iter());
                Some(Self::Branches(
                    branches.map(|((name, shape), field)| resolve(name, (shape, &field.kind))).collect(),
                ))
            }
            (_, SqlType::Array(_)) => targets.is_some().then(|| resolve("array", (writer, from))),
            (_, SqlType::Map(..)) => targets.is_some().then(|| resolve("map", (writer, from))),
            _ => writer
                .inner_avro()
                .filter(|_| targets.is_some())
                .map(|schema| resolve(&avro::branch_name(schema), (writer, from))),
        }
    }

    /// Resolves two versions of a Protobuf field whose types differ, but share their encoding. Returns `None` if no
    /// such rule applies.
    fn of_wire_types((writer, from): Typed<'_, '_>, (reader, to): Typed<'_, '_>) -> Option<Self> {
        let plain = |from: &SqlType, to: &SqlType| {
            Self::new((&Shape::Plain, from), (&Shape::Plain, to), &mut Vec::new())
        };
        // Enums and booleans are encoded as numbers. This returns each number with the value that it stands for.
        let symbols = |shape: &Shape<'_>, kind: &SqlType| match (shape, kind) {
            (Shape::ProtobufEnum(symbols), SqlType::String) => Some(
                symbols
                    .values()
                    .map(|symbol| (symbol.number(), Value::text(symbol.name())))
                    .collect::<Vec<_>>(),
            ),
            (_, SqlType::Boolean) => Some(vec![(0, Value::Boolean(false)), (1, Value::Boolean(true))]),
            _ => None,
        };
        let number = |number: i32, kind: &SqlType| {
            matches!(kind, SqlType::Integer | SqlType::Bigint)
                .then(|| adapt(&Value::Integer(number), &SqlType::Integer, kind).ok())?
        };

        let pairs: Vec<_> = match (from, to, symbols(writer, from), symbols(reader, to)) {
            (SqlType::Array(from), SqlType::Array(to), ..) => {
                return Some(Self::Array(Box::new(Self::of_wire_types((writer, from), (reader, to))?)));
            }
            (SqlType::Map(k1, from), SqlType::Map(k2, to), ..) => {
                return Some(Self::Map(
                    Box::new(plain(k1, k2)),
                    Box::new(Self::of_wire_types((writer, from), (reader, to))?),
                ));
            }

            // A single field has become repeated.
            (_, SqlType::Array(item), ..) => {
                let (source, target) = ((writer, from), (reader, &**item));
                let item = Self::of_wire_types(source, target)
                    .unwrap_or_else(|| Self::new(source, target, &mut Vec::new()));
                return Some(Self::Single(Box::new(item)));
            }

            // In the next three arms, symbols are matched by their numbers: with symbols, with integers, and from
            // integers.
            (.., Some(written), Some(read)) => {
                let renamed = |(number, old): (i32, Value)| {
                    Some((old, read.iter().find(|(own, _)| *own == number)?.1.clone()))
                };
                written.into_iter().filter_map(renamed).collect()
            }
            (.., Some(written), None) => {
                written.into_iter().map(|(own, old)| Some((old, number(own, to)?))).collect::<Option<_>>()?
            }
            (.., None, Some(read)) => {
                read.into_iter().map(|(own, new)| Some((number(own, from)?, new))).collect::<Option<_>>()?
            }
            _ => return None,
        };
        Some(Self::Symbols(pairs, Box::new(plain(from, to))))
    }

    /// Returns the path of a field of the writer's type that the resolution leaves out. A field of the reader is not
    /// examined if its entry in `used` is false; fields beyond the end of `used` are examined.
    pub fn omitted_field(&self, written: &SqlType, used: &[bool]) -> Option<String> {
        match (self, written) {
            (Self::Record(parts), SqlType::Struct(fields))
                if parts.iter().all(|part| matches!(part, Self::Field(..) | Self::Constant(_))) =>
            {
                fields.iter().enumerate().find_map(|(index, field)| {
                    let reader = parts.iter().enumerate().find_map(|(column, part)| match part {
                        Self::Field(own, inner) if *own == index => Some((column, inner)),
                        _ => None,
                    });
                    match reader {
                        Some((column, _)) if used.get(column) == Some(&false) => None,
                        Some((_, inner)) => {
                            inner.omitted_field(&field.kind, &[]).map(|path| format!("{}.{path}", field.name))
                        }
                        None => (!used.contains(&false)).then(|| field.name.clone()),
                    }
                })
            }
            (Self::Array(inner), SqlType::Array(item)) | (Self::Map(_, inner), SqlType::Map(_, item)) => {
                inner.omitted_field(item, &[])
            }
            _ => None,
        }
    }

    /// Converts a value of the writer's type to the reader's type.
    pub fn apply(&self, value: &Value) -> Result<Value, CodecError> {
        Ok(match (self, value) {
            (_, Value::Null) => Value::Null,
            (Self::Adapt(from, to), _) => {
                let adapted = adapt(value, from, to)?;

                // `adapt` may drop the fraction in a conversion to an integer. Here that is an error.
                let is_integer = matches!(adapted, Value::Integer(_) | Value::Bigint(_));
                if is_integer && matches!(value, Value::Double(_) | Value::Decimal(_)) && adapted != *value {
                    return Err(CodecError::new(format!(
                        "{} does not fit {to}",
                        crate::data::cast::text(value, from)
                    )));
                }
                adapted
            }
            (Self::Branches(branches), Value::Struct(values)) => {
                let written = branches.iter().zip(values.iter()).find(|(_, value)| !value.is_null());
                written.map_or(Ok(Value::Null), |(branch, value)| branch.apply(value))?
            }
            (Self::Symbols(pairs, others), _) => match pairs.iter().find(|(old, _)| old == value) {
                Some((_, new)) => new.clone(),
                None => others.apply(value)?,
            },
            (Self::Single(item), _) => Value::Array([item.apply(value)?].into()),
            (Self::Unreadable(reason), _) => return Err(CodecError::new(reason)),
            (Self::TimeUnits { written, read }, _) => {
                let time = value
                    .as_i64()
                    .map(|time| (i128::from(time) * i128::from(*read)).div_euclid((*written).into()));
                Value::Bigint(
                    time.and_then(|time| time.try_into().ok())
                        .ok_or("the time is out of range for its unit")?,
                )
            }
            (Self::Constant(constant), _) => constant.clone(),
            (Self::Utf8, Value::String(text)) => Value::Bytes(text.as_bytes().to_vec().into()),
            (Self::Utf8, Value::Bytes(bytes)) => {
                Value::text(std::str::from_utf8(bytes).map_err(|error| error.to_string())?)
            }
            (Self::Field(index, inner), Value::Struct(values)) => inner.apply(&values[*index])?,
            (Self::Record(parts), _) => {
                Value::Struct(parts.iter().map(|part| part.apply(value)).collect::<Result<_, _>>()?)
            }
            (Self::Array(item), Value::Array(items)) => {
                Value::Array(items.iter().map(|element| item.apply(element)).collect::<Result<_, _>>()?)
            }
            (Self::Map(keys, values), Value::Map(entries)) => {
                let entry = |(key, value): &(Value, Value)| Ok((keys.apply(key)?, values.apply(value)?));
                Value::Map(entries.iter().map(entry).collect::<Result<_, CodecError>>()?)
            }
            _ => return Err(CodecError::new("a value does not have the type of its schema")),
        })
    }
}

/// Returns the index of the writer's field for a wanted field, which the reader schema may declare.
fn find_writer_field(
    own: &[Field],
    written: &[Member<'_>],
    wanted: &Field,
    declared: Option<&Member<'_>>,
    number: Option<u32>,
) -> Option<usize> {
    let place_of = |member: &Member<'_>| own.iter().position(|field| field.name == member.names[0]);
    if number.is_some() {
        return written.iter().find(|member| member.number == number).and_then(place_of);
    }
    let is_alias = |member: &&Member<'_>| {
        member.is_named(&wanted.name) || declared.is_some_and(|declared| declared.is_named(&member.names[0]))
    };
    (own.iter().position(|field| field.name == wanted.name))
        .or_else(|| own.iter().position(|field| is_spelling_of(&field.name, &wanted.name)))
        .or_else(|| written.iter().find(is_alias).and_then(place_of))
}
