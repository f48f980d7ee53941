//! Finds the partitions that may have the row with an id, so that each gets its own equality deletes. Some readers, such as ClickHouse, ignore
//! deletes that apply to all partitions.

use std::collections::HashMap;

use connect::{Error, Result, Value};
use iceberg::spec::{
    DataFile, Datum, Manifest, ManifestContentType, PartitionSpec, PrimitiveLiteral, Schema, Struct,
};
use indexmap::IndexMap;

use super::data_files::Partitioned;
use super::files::Files;
use super::manifest::has_readable_partitions;
use super::metadata::spec_by_id;
use super::{failed, snapshot};

/// The lowest and the highest value of an id column in a set of files.
#[derive(Clone)]
pub(super) enum Bounds {
    Integers(i64, i64),
    Strings(String, String),
    Unknown,
}

/// The values of the first id column in a set of ids, sorted.
pub(super) enum SortedValues {
    Integers(Vec<i64>),
    Strings(Vec<String>),
    Unknown,
}

impl SortedValues {
    pub(super) fn of_ids(ids: &[&Value]) -> Self {
        let values =
            || ids.iter().map(|id| if let Value::Struct(id) = id { &id.values()[0] } else { &Value::Null });
        let integer =
            |value: &Value| if let Value::Date(days) = value { Some((*days).into()) } else { value.as_i64() };
        if let Some(mut numbers) = values().map(integer).collect::<Option<Vec<i64>>>() {
            numbers.sort_unstable();
            return Self::Integers(numbers);
        }
        let texts = values().map(|value| value.as_str().map(str::to_owned));
        let Some(mut texts) = texts.collect::<Option<Vec<_>>>() else { return Self::Unknown };
        texts.sort_unstable();
        Self::Strings(texts)
    }
}

fn has_any_between<T: Ord>(sorted: &[T], lower: &T, upper: &T) -> bool {
    sorted.get(sorted.partition_point(|value| value < lower)).is_some_and(|value| value <= upper)
}

impl Bounds {
    pub(super) fn may_contain_any(&self, values: &SortedValues) -> bool {
        match (self, values) {
            (Self::Integers(lower, upper), SortedValues::Integers(values)) => {
                has_any_between(values, lower, upper)
            }
            (Self::Strings(lower, upper), SortedValues::Strings(values)) => {
                has_any_between(values, lower, upper)
            }
            _ => true,
        }
    }

    pub(super) fn of(file: &DataFile, column: i32) -> Self {
        use PrimitiveLiteral::{Int, Long, String};
        match [file.lower_bounds(), file.upper_bounds()].map(|bounds| bounds.get(&column).map(Datum::literal))
        {
            [Some(Int(lower)), Some(Int(upper))] => Self::Integers((*lower).into(), (*upper).into()),
            [Some(Long(lower)), Some(Long(upper))] => Self::Integers(*lower, *upper),
            [Some(String(lower)), Some(String(upper))] => Self::Strings(lower.clone(), upper.clone()),
            _ => Self::Unknown,
        }
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Integers(a, b), Self::Integers(c, d)) => a <= d && c <= b,
            (Self::Strings(a, b), Self::Strings(c, d)) => a <= d && c <= b,
            _ => true,
        }
    }

    /// Widens these bounds to cover `other`.
    fn include(&mut self, other: &Self) {
        *self = match (&*self, other) {
            (Self::Integers(a, b), Self::Integers(c, d)) => Self::Integers(*a.min(c), *b.max(d)),
            (Self::Strings(a, b), Self::Strings(c, d)) => Self::Strings(a.min(c).clone(), b.max(d).clone()),
            _ => Self::Unknown,
        };
    }

    fn may_contain_id(&self, id: &Value) -> bool {
        let Value::Struct(id) = id else { return true };
        self.may_contain(&id.values()[0])
    }

    pub(super) fn may_contain(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Integers(lower, upper), value) => {
                value.as_i64().is_none_or(|number| (*lower..=*upper).contains(&number))
            }
            (Self::Strings(lower, upper), Value::String(text)) => (lower..=upper).contains(&text),
            _ => true,
        }
    }
}

type Partitions = IndexMap<Struct, Bounds>;

fn add(partitions: &mut Partitions, partition: &Struct, bounds: Bounds) {
    partitions.entry(partition.clone()).and_modify(|known| known.include(&bounds)).or_insert(bounds);
}

/// The partitions of the current data manifests, by the manifest's path and the ids of the schema and the column.
#[derive(Default)]
pub(super) struct PartitionIndex(HashMap<(String, i32, i32), Partitions>);

impl PartitionIndex {
    /// Assigns each id to the partitions that may hold its row, for each partition spec. `column` is the field id of
    /// the first id column.
    pub(super) async fn locate<'a>(
        &mut self,
        ids: &[&'a Value],
        column: i32,
        schema: &Schema,
        store: &Files<'_>,
    ) -> Result<Vec<(PartitionSpec, Partitioned<'a>)>> {
        let spec = |id: i32| spec_by_id(&store.table.metadata, id, schema).map_err(|_| unreadable());

        // The cache, `self.0`, has the partitions of each manifest with the bounds of their ids. It is rebuilt from
        // the current manifests, so that it forgets those that have left the table.
        let (mut known, mut by_spec) = (std::mem::take(&mut self.0), IndexMap::<i32, Partitions>::new());
        for listed in snapshot::current_manifests(store).await? {
            if listed.content != ManifestContentType::Data {
                continue;
            }
            let key = (listed.manifest_path, schema.schema_id(), column);
            let partitions = match known.remove(&key) {
                Some(partitions) => partitions,
                None => {
                    read(&store.download(&key.0).await?, &spec(listed.partition_spec_id)?, schema, column)?
                }
            };
            let all = by_spec.entry(listed.partition_spec_id).or_default();
            for (partition, bounds) in &partitions {
                add(all, partition, bounds.clone());
            }
            self.0.insert(key, partitions);
        }

        let select = |(partition, bounds): (Struct, Bounds)| {
            let ids: Vec<_> = ids.iter().copied().filter(|id| bounds.may_contain_id(id)).collect();
            (!ids.is_empty()).then_some((partition, ids))
        };
        by_spec
            .into_iter()
            .map(|(id, partitions)| Ok((spec(id)?, partitions.into_iter().filter_map(select).collect())))
            .collect()
    }
}

/// Reads a manifest, and returns the bounds of `column` in each of its partitions.
fn read(bytes: &[u8], spec: &PartitionSpec, schema: &Schema, column: i32) -> Result<Partitions> {
    let (manifest, mut partitions) = (Manifest::parse_avro(bytes).map_err(failed)?, Partitions::new());
    if !has_readable_partitions(&manifest, spec, schema) {
        return Err(unreadable());
    }
    for entry in manifest.entries().iter().filter(|entry| entry.is_alive()) {
        add(&mut partitions, entry.data_file.partition(), Bounds::of(&entry.data_file, column));
    }
    Ok(partitions)
}

fn unreadable() -> Error {
    Error::fatal(
        "the partitions of its older files have other types or escaped names; set iceberg.tables.global-deletes-enabled=true",
    )
}
