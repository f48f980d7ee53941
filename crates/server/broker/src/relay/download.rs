//! The follower's side: replaces the extents of a Fetch response with their records.
//!
//! To the replica fetcher, the download is part of the Fetch, and a failure is like a lost response.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use net::memory_permits::Permit;
use protocol::messages::fetch_response::FetchResponse;
use storage::remote::StoreError;
use wire::piece::Piece;

use super::extent::{Extent, ExtentList, ObjectId};
use super::worker::{Context, Job};
use super::{Failure, Relay, TIMEOUT_MS};

/// The memory budget for downloaded records, from their request until they are written.
pub(super) const MEMORY_BYTES: usize = 128 << 20;
/// Two extents of an object share a request if the gap between them is at most this large. Downloading that many bytes
/// of other followers costs less than another request.
const GAP_BYTES_MAX: u64 = 1 << 20;
/// The maximum total size of the gaps that are downloaded for one response.
const ALL_GAPS_BYTES_MAX: u64 = 16 << 20;
const PARALLEL_REQUESTS: usize = 16;

pub(super) type OnDownloaded = Box<dyn FnOnce(Option<FetchResponse>) + Send>;

/// What one request downloads.
#[derive(Clone)]
struct Part {
    object: ObjectId,
    range: Range<u64>,
}

/// Records that keep their memory reserved.
struct Reserved {
    records: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

impl Relay {
    /// Passes `response` on with records in place of its extents, or `None` if the store is now bypassed.
    pub fn download(
        &self,
        mut response: FetchResponse,
        on_downloaded: impl FnOnce(Option<FetchResponse>) + Send + 'static,
    ) {
        if fields_with_extents(&mut response).is_empty() {
            on_downloaded(Some(response));
        } else if self.is_bypassed() {
            on_downloaded(None);
        } else {
            self.jobs.submit_one(Job::Download(response, Box::new(on_downloaded)));
        }
    }
}

pub(super) async fn run(context: Context, mut response: FetchResponse, on_downloaded: OnDownloaded) {
    let began = context.now();
    let deadline = began.plus_ms(TIMEOUT_MS);
    let result = context.clock.until(deadline, replace_extents(&context, &mut response)).await;
    context.relay.counters.last_download_ms.store(context.now().since(began).as_millis() as u64, Relaxed);
    match result.unwrap_or(Err(Failure::SlowDownload)) {
        Ok(()) => on_downloaded(Some(response)),
        Err(failure) => {
            context.relay.bypass(failure);
            on_downloaded(None);
        }
    }
}

fn fields_with_extents(response: &mut FetchResponse) -> Vec<&mut Bytes> {
    let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    let fields = partitions.filter_map(|partition| match &mut partition.records {
        Some(Piece::Memory(records)) if ExtentList::is_in(records) => Some(records),
        _ => None,
    });
    fields.collect()
}

async fn replace_extents(context: &Context, response: &mut FetchResponse) -> Result<(), Failure> {
    let fields = fields_with_extents(response);
    let lists = fields.iter().map(|field| ExtentList::decode(field)).collect::<Result<Vec<_>, _>>()?;
    let parts = plan(lists.iter().flat_map(|list| &list.0).copied().collect());

    let permit = Arc::new(reserve_memory(context, &parts, &lists).await);
    let requests = stream::iter(parts.clone()).map(|part| get(context, part));
    let contents: Vec<Bytes> = requests.buffered(PARALLEL_REQUESTS).try_collect().await?;

    // Each extent is cut out of the one part that contains it, and verified.
    for (field, list) in fields.into_iter().zip(lists) {
        let mut pieces = Vec::new();
        for extent in list.0 {
            let range = extent.range();
            let index =
                parts.partition_point(|part| (part.object, part.range.end) < (extent.object, range.end));
            let start = (range.start - parts[index].range.start) as usize;
            let piece = contents[index].slice(start..start + extent.length as usize);
            if wire::crc::crc32c(&piece) != extent.crc {
                return Err(Failure::Corrupt(extent.object.key(&context.relay.settings.folder)));
            }
            pieces.push(piece);
        }

        let records = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
        *field = Bytes::from_owner(Reserved { records, _permit: permit.clone() });
    }
    Ok(())
}

/// Plans the requests for these extents. Returns sorted parts that do not overlap, so that each extent is within one
/// part.
fn plan(mut extents: Vec<Extent>) -> Vec<Part> {
    extents.sort_unstable();
    let mut parts: Vec<Part> = Vec::new();
    let mut spare_bytes = ALL_GAPS_BYTES_MAX;
    for extent in extents {
        let range = extent.range();
        if let Some(last) = parts.last_mut().filter(|last| last.object == extent.object) {
            let gap = range.start.saturating_sub(last.range.end);
            if gap <= GAP_BYTES_MAX.min(spare_bytes) {
                spare_bytes -= gap;
                last.range.end = last.range.end.max(range.end);
                continue;
            }
        }
        parts.push(Part { object: extent.object, range });
    }
    parts
}

async fn reserve_memory(context: &Context, parts: &[Part], lists: &[ExtentList]) -> Permit {
    let downloaded: u64 = parts.iter().map(|part| part.range.end - part.range.start).sum();
    let joined: usize = lists.iter().filter(|list| list.0.len() > 1).map(ExtentList::record_bytes).sum();
    let bytes = downloaded as usize + joined;
    poll_fn(|task| context.download_memory.take(bytes, task.waker()).map_or(Poll::Pending, Poll::Ready)).await
}

async fn get(context: &Context, part: Part) -> Result<Bytes, Failure> {
    let key = part.object.key(&context.relay.settings.folder);
    match context.get(&key, part.range.clone()).await {
        Ok(content) if content.len() as u64 == part.range.end - part.range.start => Ok(content),
        Ok(_) => Err(Failure::Corrupt(key)),
        Err(StoreError::NotFound(_)) => Err(Failure::Missing(key)),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use base::ids::NodeId;

    use super::*;

    fn parts(extents: impl IntoIterator<Item = (u64, u32)>) -> Vec<(u64, Range<u64>)> {
        let extent = |(number, position)| Extent {
            object: ObjectId { broker: NodeId(1), run: 0, number },
            position,
            length: 10,
            crc: 0,
        };
        let parts = plan(extents.into_iter().map(extent).collect());
        parts.into_iter().map(|part| (part.object.number, part.range)).collect()
    }

    #[test]
    fn nearby_extents_of_an_object_share_a_request() {
        assert_eq!(parts([(1, 500), (2, 10), (1, 0), (1, 5)]), [(1, 0..510), (2, 10..20)]);
        assert_eq!(parts([(1, 0), (1, 2_000_000)]), [(1, 0..10), (1, 2_000_000..2_000_010)]);
        assert_eq!(parts((0..20).map(|index| (1, index << 20))).len(), 4, "the gaps are limited together");
    }
}
