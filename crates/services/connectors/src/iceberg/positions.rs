//! Reads and writes position deletes.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use connect::Result;
use iceberg::metadata_columns::{delete_file_path_field, delete_file_pos_field};
use iceberg::spec::{DataContentType, DataFile, Schema};
use roaring::RoaringTreemap;

use super::data_files::{BATCH_ROWS, Writer};
use super::failed;
use super::files::Files;
use super::upkeep::{File, Partition, Reader};

/// The positions of deleted rows, by the paths of their data files. A delete file lists them in this same order.
pub(super) type Positions = BTreeMap<String, RoaringTreemap>;

fn schema() -> Result<Schema> {
    let fields = [delete_file_path_field().clone(), delete_file_pos_field().clone()];
    Schema::builder().with_fields(fields).build().map_err(failed)
}

/// Returns the content of a file of position deletes, which is read once and then cached in `file`.
pub(super) async fn load<'a>(file: &'a File, files: &Files<'_>) -> Result<&'a Positions> {
    if let Some(known) = file.positions.get() {
        return Ok(known);
    }

    let mut all = Positions::new();
    let mut reader = Reader::open(file, &schema()?, &[], files).await?;
    while let Some((_, batch)) = reader.next().await? {
        let paths = batch.column(0).as_string::<i32>();
        let positions = batch.column(1).as_primitive::<Int64Type>().values();
        let mut start = 0;
        while start < positions.len() {
            let path = paths.value(start);
            let end =
                (start..positions.len()).find(|row| paths.value(*row) != path).unwrap_or(positions.len());
            let run = positions[start..end].iter().filter_map(|position| u64::try_from(*position).ok());
            all.entry(path.to_owned()).or_default().extend(run);
            start = end;
        }
    }
    Ok(file.positions.get_or_init(|| all))
}

/// Stores one file of position deletes, unless there are no positions. The data files that they name must be in
/// `partition`.
pub(super) async fn write(
    positions: &Positions,
    partition: &Partition,
    files: &Files<'_>,
) -> Result<Option<DataFile>> {
    let mut writer = Writer::new(DataContentType::PositionDeletes, &Arc::new(schema()?), files).await?;
    for (path, rows) in positions {
        let paths = StringArray::from(vec![path.as_str(); BATCH_ROWS.min(rows.len() as usize)]);
        let mut remaining = rows.iter().peekable();
        while remaining.peek().is_some() {
            let rows =
                Int64Array::from(Vec::from_iter(remaining.by_ref().take(BATCH_ROWS).map(|row| row as i64)));
            let columns: Vec<ArrayRef> = vec![Arc::new(paths.slice(0, rows.len())), Arc::new(rows)];
            writer.write(&RecordBatch::try_new(writer.schema.clone(), columns).map_err(failed)?).await?;
            // The sink task runs on this thread too, and must not be starved.
            tokio::task::yield_now().await;
        }
    }
    writer.finish(partition.spec_id, &partition.values, files).await
}
