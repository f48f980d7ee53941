//! The caller's tables as DataFusion's table providers. Each reader blocks on a thread of its own.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::datasource::source::{DataSource, DataSourceExec};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableScan, TableType};
use datafusion::physical_expr::projection::ProjectionExprs;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter};
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan, Partitioning};
use formats::data::types::Field;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};

use crate::batch::{Batch, BatchBuilder};
use crate::bounds::Bounds;
use crate::memory::RowWidth;
use crate::types::arrow_schema;
use crate::views::{Changes, TypedColumn};

/// Reads a part of a table into the builder, and passes each full batch to the closure until the closure returns
/// false. The rows that stay in the builder become the last batch. A reader may be called again, if the query starts
/// again.
pub type Reader = Arc<dyn Fn(&mut BatchBuilder, &dyn Fn(Batch) -> bool) -> crate::Result<()> + Send + Sync>;

/// How a table will be read.
pub struct Scan {
    /// The readers, of which there is at least one. Together they return each row once.
    pub readers: Vec<Reader>,
    /// An estimate of the number of rows.
    pub rows: usize,
    /// The text that EXPLAIN shows for the scan.
    pub description: String,
}

/// A topic, stream or table.
pub trait Table: Send + Sync {
    /// Returns the table's columns, including those of
    /// [`Statement::system_columns`](crate::Statement::system_columns).
    fn columns(&self) -> &[Field];

    /// Whether the text at this path, of a column and then its fields, was inferred to hold ISO 8601 times.
    fn has_time_texts(&self, path: &[&str]) -> bool;

    /// Returns the exact columns, if the table is a materialized view. The readers of such a table build [their own
    /// batches](Batch::of_view).
    fn view_columns(&self) -> Option<&[TypedColumn]> {
        None
    }

    /// Returns, for the plan of a materialized view, the number by which the caller knows this table, and how the
    /// table's rows change.
    fn input(&self) -> (usize, Changes);

    /// Plans a scan of these columns with at most so many readers. This method must not block.
    ///
    /// # Errors
    /// The scan is not allowed.
    fn scan(&self, columns: &[usize], bounds: &Bounds<'_>, readers: usize) -> crate::Result<Scan>;
}

pub(crate) struct Provider(pub(crate) Arc<dyn Table>);

/// Returns the caller's table that a scan reads, or `None` for the catalog and for functions in FROM.
pub(crate) fn table_of(scan: &TableScan) -> Option<Arc<dyn Table>> {
    let provider = datafusion::datasource::source_as_provider(&scan.source).ok()?;
    Some(provider.downcast_ref::<Provider>()?.0.clone())
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Provider").finish_non_exhaustive()
    }
}

impl TableProvider for Provider {
    fn schema(&self) -> SchemaRef {
        self.0.view_columns().map_or_else(|| arrow_schema(self.0.columns()), TypedColumn::schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    // This is the signature that `#[async_trait]` would generate. With the macro, the compiler needs ten seconds to prove that a
    // future which holds the filters is `Send`.
    fn scan<'this, 'state, 'projection, 'filters, 'future>(
        &'this self,
        state: &'state dyn Session,
        projection: Option<&'projection [usize]>,
        filters: &'filters [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'future, Result<Arc<dyn ExecutionPlan>>>
    where
        'this: 'future,
        'state: 'future,
        'projection: 'future,
        'filters: 'future,
        Self: 'future,
    {
        Box::pin(std::future::ready(self.plan_scan(state, projection, filters, limit)))
    }
}

impl Provider {
    /// Starts a scan of the columns in `projection`. The filters only narrow what is read, and DataFusion still applies them.
    fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let all = self.0.columns();
        let used = projection.map_or_else(|| (0..all.len()).collect(), <[usize]>::to_vec);

        // One reader is enough for a LIMIT that fits into one batch.
        let batch_rows = state.config().batch_size().min(limit.unwrap_or(usize::MAX)).max(1);
        let readers = if limit == Some(batch_rows) { 1 } else { state.config().target_partitions() };
        let scan = self.0.scan(&used, &Bounds(filters), readers)?;

        let columns: Vec<Field> = used.iter().map(|index| all[*index].clone()).collect();
        Ok(DataSourceExec::from_data_source(Source {
            schema: Arc::new(self.schema().project(&used)?),
            columns,
            scan,
            batch_rows,
        }))
    }
}

struct Source {
    columns: Vec<Field>,
    schema: SchemaRef,
    scan: Scan,
    batch_rows: usize,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.columns.iter().map(|column| &*column.name).collect();
        write!(f, "{}, columns=[{}]", self.scan.description, names.join(", "))
    }
}

impl DataSource for Source {
    fn open(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let reader = self.scan.readers[partition].clone();
        let mut rows = BatchBuilder::new(&self.columns, self.batch_rows);
        let mut batches = RecordBatchReceiverStream::builder(self.schema.clone(), 1);
        let width = context.session_config().get_extension::<RowWidth>().expect("every session has it");

        // A reader holds fetched records, so it starts only when its rows are wanted.
        let start = async move {
            let sender = batches.tx();
            batches.spawn_blocking(move || {
                let send = |Batch(batch)| {
                    sender.blocking_send(width.check(&batch).map(|()| batch).map_err(Into::into)).is_ok()
                };
                reader(&mut rows, &send)?;
                let last = rows.finish()?;
                if last.0.num_rows() > 0 {
                    send(last);
                }
                Ok(())
            });
            batches.build()
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), stream::once(start).flatten())))
    }

    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }

    fn output_partitioning(&self) -> Partitioning {
        Partitioning::UnknownPartitioning(self.scan.readers.len())
    }

    fn eq_properties(&self) -> EquivalenceProperties {
        EquivalenceProperties::new(self.schema.clone())
    }

    fn partition_statistics(&self, partition: Option<usize>) -> Result<Arc<Statistics>> {
        let rows = self.scan.rows / partition.map_or(1, |_| self.scan.readers.len());
        Ok(Arc::new(Statistics::new_unknown(&self.schema).with_num_rows(Precision::Inexact(rows))))
    }

    fn with_fetch(&self, _: Option<usize>) -> Option<Arc<dyn DataSource>> {
        None
    }

    fn fetch(&self) -> Option<usize> {
        None
    }

    fn try_swapping_with_projection(&self, _: &ProjectionExprs) -> Result<Option<Arc<dyn DataSource>>> {
        Ok(None)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
}
