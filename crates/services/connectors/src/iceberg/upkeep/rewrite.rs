//! Carries out a job: writes its merged files and its position deletes.

use std::collections::{BTreeSet, HashMap, HashSet};

use arrow_array::{ArrayRef, BooleanArray, RecordBatch};
use arrow_buffer::BooleanBufferBuilder;
use arrow_select::filter::filter_record_batch;
use connect::{Error, Result};
use iceberg::spec::{DataContentType, DataFile, Schema, SchemaRef};
use roaring::RoaringTreemap;

use super::delete_rewrite::{DeleteRewrite, Move, Moves};
use super::plan::{Content, File, Input, Job, Partition};
use super::reader::Reader;
use crate::iceberg::data_files::Writer;
use crate::iceberg::files::Files;
use crate::iceberg::{failed, ids, positions};

pub(super) struct Added {
    pub(super) file: DataFile,
    pub(super) spec_id: i32,
    pub(super) sequence: i64,
}

/// Stored files, and those that they are to replace.
pub(super) struct Replacement {
    pub(super) added: Vec<Added>,
    pub(super) removed: Vec<File>,
}

/// A job whose files are stored, but not committed.
pub(super) struct Rewritten {
    pub(super) job: Job,
    pub(super) replacement: Replacement,
    moves: Moves,
}

impl Rewritten {
    /// Rewrites the position deletes that were committed during the job, for rows that the job has moved. Those rows
    /// would otherwise reappear.
    pub(super) async fn carry_over(&self, current: &[File], files: &Files<'_>) -> Result<Replacement> {
        let known: HashSet<_> = self.job.group.iter().map(|file| &file.path).collect();
        let mut deletes = Vec::new();
        for file in current {
            if file.is_positions()
                && !self.moves.is_empty()
                && self.job.covers(file)
                && !known.contains(&file.path)
                && positions::load(file, files).await?.keys().any(|target| self.moves.contains_key(target))
            {
                deletes.push(file.clone());
            }
        }
        DeleteRewrite::of(&deletes, current, &self.moves).store(&HashSet::new(), files).await
    }
}

pub(super) async fn run(job: Job, schema: &SchemaRef, files: &Files<'_>) -> Result<Rewritten> {
    let mut rewriter = Rewriter { schema, files, deleted_ids: HashMap::new() };
    for file in &job.equality {
        if job.merges.iter().flatten().chain(&job.scans).any(|input| file.applies_to(&input.data)) {
            rewriter.read_ids(file).await?;
        }
    }

    let mut merged = Vec::new();
    let mut moves = Moves::new();
    for inputs in &job.merges {
        merged.extend(rewriter.merge(inputs, &mut moves).await?);
    }

    // Position deletes are written after the merges, because they must follow the rows that have moved.
    let mut deletes = DeleteRewrite::of(&job.deletes.files, &job.group, &moves);
    for input in &job.scans {
        deletes.add(&input.data, rewriter.scan(input).await?);
    }

    let mut replacement = deletes.store(&job.deletes.separate, files).await?;
    replacement.added.extend(merged);
    replacement.removed.extend(job.merges.iter().flatten().map(|input| input.data.clone()));
    replacement.removed.extend_from_slice(&job.obsolete);
    Ok(Rewritten { job, replacement, moves })
}

/// The columns that equality deletes compare, and their partition unless they are global.
#[derive(PartialEq, Eq, Hash)]
struct Scope {
    columns: Vec<i32>,
    partition: Option<Partition>,
}

/// The sequence number of the last delete of each encoded id.
type DeletedIds = HashMap<Box<[u8]>, i64>;

struct Rewriter<'a> {
    schema: &'a SchemaRef,
    files: &'a Files<'a>,
    deleted_ids: HashMap<Scope, DeletedIds>,
}

impl Rewriter<'_> {
    fn project(&self, columns: &BTreeSet<i32>) -> Result<Schema> {
        let fields: Option<Vec<_>> =
            columns.iter().map(|id| self.schema.as_struct().field_by_id(*id).cloned()).collect();
        let fields =
            fields.ok_or_else(|| Error::fatal("an equality delete compares a nested or dropped column"))?;
        Schema::builder().with_fields(fields).build().map_err(failed)
    }

    /// Reads a file of equality deletes into `deleted_ids`.
    async fn read_ids(&mut self, file: &File) -> Result<()> {
        let Content::Equality { columns, is_global } = &file.content else {
            unreachable!("the plan lists only equality deletes here")
        };
        let schema = self.project(&columns.iter().copied().collect())?;
        let scope =
            Scope { columns: columns.clone(), partition: (!is_global).then(|| file.partition.clone()) };
        let deleted = self.deleted_ids.entry(scope).or_default();
        let mut reader = Reader::open(file, &schema, &[], self.files).await?;
        while let Some((_, batch)) = reader.next().await? {
            ids::for_each(&id_arrays(&batch, &schema, columns), |_, id| {
                let sequence = deleted.entry(id.into()).or_default();
                *sequence = file.sequence.max(*sequence);
            })?;
        }
        Ok(())
    }

    /// Returns the rows of a batch that an equality delete matches.
    fn matches(&self, data: &File, batch: &RecordBatch, schema: &Schema) -> Result<Vec<usize>> {
        let mut rows = Vec::new();
        for (scope, deleted) in &self.deleted_ids {
            if scope.partition.as_ref().is_some_and(|partition| *partition != data.partition) {
                continue;
            }
            ids::for_each(&id_arrays(batch, schema, &scope.columns), |row, id| {
                if deleted.get(id).is_some_and(|sequence| data.sequence < *sequence) {
                    rows.push(row);
                }
            })?;
        }
        Ok(rows)
    }

    /// Copies the live rows of `inputs` into one file, and records in `moves` where they went. Returns `None` if no
    /// row is left.
    async fn merge(&self, inputs: &[Input], moves: &mut Moves) -> Result<Option<Added>> {
        let partition = &inputs[0].data.partition;
        let mut writer = Writer::new(DataContentType::Data, self.schema, self.files).await?;
        let mut sequence = 0;
        let mut written = 0;
        let mut places = Vec::new();

        for input in inputs {
            assert!(input.data.partition == *partition, "a merge stays within one partition");

            // The output takes the highest sequence number of its inputs, so that deletes which are newer than all
            // inputs still apply to it.
            sequence = input.data.sequence.max(sequence);
            let mut reader = Reader::open_data(&input.data, self.schema, self.schema, self.files).await?;

            // `deleted` begins with the rows of the position deletes, and `matches` adds those of the equality
            // deletes.
            let mut deleted = deleted_rows(input);
            while let Some((first, batch)) = reader.next().await? {
                for row in self.matches(&input.data, &batch, self.schema)? {
                    deleted.set_bit(first + row, true);
                }
                let kept: Vec<_> = (0..batch.num_rows()).map(|row| !deleted.get_bit(first + row)).collect();
                writer
                    .write(&filter_record_batch(&batch, &BooleanArray::from(kept)).map_err(failed)?)
                    .await?;
            }
            let dropped = RoaringTreemap::from_iter(deleted.finish().set_indices().map(|row| row as u64));
            let first = written;
            written += input.data.rows - dropped.len();
            places.push((input.data.path.clone(), first, dropped));
        }

        let file = writer.finish(partition.spec_id, &partition.values, self.files).await?;
        assert_eq!(
            file.as_ref().map_or(0, DataFile::record_count),
            written,
            "a merge writes each kept row once"
        );
        for (path, first, dropped) in places {
            moves.insert(
                path,
                Move { output: file.as_ref().map(|file| file.file_path().to_owned()), first, dropped },
            );
        }
        Ok(file.map(|file| Added { file, spec_id: partition.spec_id, sequence }))
    }

    /// Returns the rows of a file that an equality delete matches, and no position delete names.
    async fn scan(&self, input: &Input) -> Result<RoaringTreemap> {
        let columns: BTreeSet<_> = self.deleted_ids.keys().flat_map(|scope| scope.columns.clone()).collect();
        let schema = self.project(&columns)?;
        let mut reader = Reader::open_data(&input.data, &schema, self.schema, self.files).await?;
        let mut rows = RoaringTreemap::new();
        while let Some((first, batch)) = reader.next().await? {
            rows.extend(
                self.matches(&input.data, &batch, &schema)?.into_iter().map(|row| (first + row) as u64),
            );
        }
        for deleted in input.deleted() {
            rows -= deleted;
        }
        Ok(rows)
    }
}

/// Returns a bit for each row, which is set if a position delete names it.
fn deleted_rows(input: &Input) -> BooleanBufferBuilder {
    let mut deleted = BooleanBufferBuilder::new(0);
    deleted.append_n(input.data.rows as usize, false);
    for row in input.deleted().flatten().filter(|row| *row < input.data.rows) {
        deleted.set_bit(row as usize, true);
    }
    deleted
}

fn id_arrays(batch: &RecordBatch, schema: &Schema, columns: &[i32]) -> Vec<ArrayRef> {
    let array = |column: &i32| {
        let index = schema.as_struct().fields().iter().position(|field| field.id == *column);
        batch.column(index.expect("the schema has all columns of the deletes")).clone()
    };
    columns.iter().map(array).collect()
}
