//! The leader's side: packs the held records of all partitions into objects, and releases them in order.
//!
//! ```text
//!  held ── interval or size ──► rounds ── read, put ──► uploads ── stored ──► released with extents
//!                                  └──────────┬────────────┘
//!                                   failure or timeout ─────────────────────► all released without
//! ```

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use base::ids::Offset;
use base::time::MonoTime;
use storage::remote::Call;
use wire::batch::Batches;
use wire::piece::Piece;

use super::extent::{Extent, ObjectId};
use super::relayed_log::{RelayedLog, Uploaded};
use super::worker::Context;
use super::{Failure, TIMEOUT_MS};

/// No further object is read while the uploads in flight have this size.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Uploader {
    /// When the held records are taken, if there are any.
    due_at: Option<MonoTime>,
    rounds: VecDeque<Round>,
    uploads: VecDeque<Upload>,
}

/// Records that were taken at one time, and are not read yet.
struct Round {
    spans: VecDeque<Span>,
    bytes: usize,
    taken_at: MonoTime,
}

struct Upload {
    spans: Vec<Span>,
    /// The upload, or `None` if the spans have no extents, and only wait for their turn to be released.
    request: Option<Call<()>>,
    bytes: usize,
    taken_at: MonoTime,
}

/// Consecutive records of one partition.
struct Span {
    log: Arc<RelayedLog>,
    offsets: Range<Offset>,
    extent: Option<Extent>,
}

impl Uploader {
    pub(super) fn run(&mut self, context: &Context, task: &mut std::task::Context<'_>) {
        self.take_held_if_due(context);
        while !context.relay.is_bypassed() {
            match self.release_stored(context, task) {
                Ok(()) if self.start_upload(context) => {}
                Ok(()) => return,
                Err(failure) => context.relay.bypass(failure),
            }
        }
        self.release_all_directly(context);
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        let deadline = self.uploads.front().map(Upload::deadline);
        deadline.into_iter().chain(self.due_at).min()
    }

    fn take_held_if_due(&mut self, context: &Context) {
        let settings = &context.relay.settings;
        let now = context.now();
        let held = context.relay.held.lock();
        if !held.has_appends() {
            return;
        }

        // The intervals are fixed, so that a producer that waits for its acknowledgements still sends in each one.
        let interval_ns = MonoTime(0).plus_ms(settings.interval_ms).0;
        let due_at = *self.due_at.get_or_insert(MonoTime((now.0 + 1).next_multiple_of(interval_ns)));
        if due_at <= now || held.bytes >= settings.object_bytes {
            drop(held);
            self.take_held(context);
        }
    }

    fn take_held(&mut self, context: &Context) {
        self.due_at = None;
        let mut held = context.relay.held.lock().take(context.relay.settings.min_bytes);
        let image = context.broker.image();

        // Partitions with the same followers are adjacent, so that each follower needs few requests.
        held.logs.sort_by_cached_key(|log| {
            let partition = log.partition()?;
            let mut replicas = image.partition(partition.topic_id, partition.index)?.replicas.to_vec();
            replicas.sort_unstable();
            Some(replicas)
        });

        let spans = held.logs.into_iter().map(|log| Span { offsets: log.take_held(), log, extent: None });
        self.rounds.push_back(Round {
            spans: spans.filter(|span| !span.offsets.is_empty()).collect(),
            bytes: held.bytes,
            taken_at: context.now(),
        });
    }

    /// Starts the upload of the next object. Returns false if there is nothing to upload, or no memory for it.
    fn start_upload(&mut self, context: &Context) -> bool {
        let in_flight_bytes: usize = self.uploads.iter().map(|upload| upload.bytes).sum();
        let Some(round) = self.rounds.front_mut().filter(|_| in_flight_bytes < IN_FLIGHT_BYTES_MAX) else {
            return false;
        };

        let settings = &context.relay.settings;
        let mut upload = Upload { spans: Vec::new(), request: None, bytes: 0, taken_at: round.taken_at };
        if round.bytes < settings.min_bytes {
            upload.spans.extend(round.spans.drain(..));
        } else {
            let object = context.next_object();
            // A round that was taken because it reached `object_bytes` is a little larger than that, and should still
            // be one object.
            let max_bytes = 2 * settings.object_bytes;
            let content = round.pack(object, max_bytes, &mut upload.spans);
            if !content.is_empty() {
                upload.bytes = content.len();
                upload.request = Some(context.put(object, content.into()));
            }
        }

        self.rounds.pop_front_if(|round| round.spans.is_empty());
        self.uploads.push_back(upload);
        true
    }

    /// Releases the uploads at the front of the queue that have been stored. Later uploads wait, so that records are
    /// released in order.
    fn release_stored(
        &mut self,
        context: &Context,
        task: &mut std::task::Context<'_>,
    ) -> Result<(), Failure> {
        while let Some(upload) = self.uploads.front_mut() {
            let deadline = upload.deadline();
            if let Some(request) = &mut upload.request {
                let is_late = deadline <= context.now();
                match request.as_mut().poll(task) {
                    Poll::Ready(result) => result?,
                    Poll::Pending if is_late => return Err(Failure::SlowUpload),
                    Poll::Pending => break,
                }
                let elapsed = context.now().since(upload.taken_at);
                context.relay.counters.last_upload_ms.store(elapsed.as_millis() as u64, Relaxed);
            }
            release(context, upload.spans.drain(..));
            self.uploads.pop_front();
        }
        Ok(())
    }

    fn release_all_directly(&mut self, context: &Context) {
        self.take_held(context);
        let uploading = self.uploads.drain(..).flat_map(|upload| upload.spans);
        let unread = self.rounds.drain(..).flat_map(|round| round.spans);
        release(context, uploading.chain(unread).map(|span| Span { extent: None, ..span }));
    }
}

impl Upload {
    fn deadline(&self) -> MonoTime {
        self.taken_at.plus_ms(TIMEOUT_MS)
    }
}

impl Round {
    /// Moves spans to `packed`, and returns the content of their object. The content exceeds `max_bytes` by at most
    /// one batch.
    fn pack(&mut self, object: ObjectId, max_bytes: usize, packed: &mut Vec<Span>) -> Vec<u8> {
        // The capacity has a margin, because records may arrive while a round is being taken.
        let mut content = Vec::with_capacity(max_bytes.min(self.bytes + self.bytes / 8));
        while content.len() < max_bytes
            && let Some(mut span) = self.spans.pop_front()
        {
            let position = content.len();
            if let Some(end) = span.read(max_bytes - position, &mut content) {
                if end < span.offsets.end {
                    self.spans.push_front(Span {
                        log: span.log.clone(),
                        offsets: end..span.offsets.end,
                        extent: None,
                    });
                }
                let batches = &content[position..];
                let crc = wire::crc::crc32c(batches);
                span.offsets.end = end;
                span.extent =
                    Some(Extent { object, position: position as u32, length: batches.len() as u32, crc });
            } else {
                // A span that cannot be read gets no extent. The followers then fetch it directly, which meets and
                // reports the cause.
                content.truncate(position);
            }
            packed.push(span);
        }
        content
    }
}

impl Span {
    /// Appends the span's first batches to `content`, and returns the offset after them.
    fn read(&self, max_bytes: usize, content: &mut Vec<u8>) -> Option<Offset> {
        let partition = self.log.partition()?;
        let position = content.len();
        match partition.reader().read(self.offsets.start, self.offsets.end, max_bytes, true).ok()?.records? {
            Piece::Memory(bytes) => content.extend_from_slice(&bytes),
            Piece::File(range) => {
                content.resize(position + range.length, 0);
                let count = range.file.read_at(&mut content[position..], range.position).ok()?;
                content.truncate(position + count);
            }
        }

        let mut batches = Batches::new(&content[position..]);
        let end = batches.by_ref().map_while(Result::ok).last()?.next_offset();
        let whole_bytes = batches.position();
        content.truncate(position + whole_bytes);
        (self.offsets.start < end && end <= self.offsets.end).then_some(end)
    }
}

/// Releases the spans, and only then wakes the followers, so that each downloads its whole part of an object at once.
fn release(context: &Context, spans: impl Iterator<Item = Span>) {
    let now = context.now();
    let expires_at = now.plus_ms(context.relay.settings.object_lifetime_ms / 4);
    let mut sessions = Vec::new();
    for span in spans {
        let Some(partition) = span.log.partition() else { continue };
        let log = span.log;
        let end = span.offsets.end;
        let uploaded = span.extent.map(|extent| Uploaded { offsets: span.offsets, extent, expires_at });
        log.release(end, uploaded, partition.reader().ends().high_watermark, now);
        partition.mark_released(&mut sessions);
    }
    for session in sessions {
        session.wake();
    }
}
