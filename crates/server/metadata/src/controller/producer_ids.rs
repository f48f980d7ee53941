//! AllocateProducerIds (67): gives a broker a block of producer ids, which it then assigns locally.
//!
//! The metadata log alone does not prove that an id is unused: the log may have been restored from an old copy, or
//! rebuilt from a lagging node. A partition that knows a reused id drops the new producer's batches as duplicates, and
//! acknowledges them. Each such recovery starts a new quorum epoch, so after the first epoch a block also starts above
//! an id that is derived from the wall clock.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, ProducerId};
use base::refusal::Refusal;
use base::time::WallTime;
use protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use protocol::metadata_record::MetadataRecord;
use protocol::records::producer_ids_record::ProducerIdsRecord;

use crate::image::Image;

/// How many ids a block has.
const BLOCK_SIZE: i32 = 1000;

/// Allocates the next block. The caller has checked the broker epoch.
pub(crate) fn allocate(
    image: &Image,
    request: &AllocateProducerIdsRequest,
    quorum_epoch: LeaderEpoch,
    now: WallTime,
) -> Result<(MetadataRecord, AllocateProducerIdsResponse), Refusal> {
    let floor = if quorum_epoch > LeaderEpoch(1) { ProducerId::unused_at(now) } else { ProducerId(0) };
    let first = image.next_producer_id().max(floor).0;
    let Some(next) = first.checked_add(BLOCK_SIZE.into()) else {
        let message =
            "Exhausted all producerIds as the next block's end producerId has exceeded the int64 type limit";
        return Err(Refusal::new(ErrorCode::UNKNOWN_SERVER_ERROR, message));
    };

    let record = MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id: request.broker_id,
        broker_epoch: request.broker_epoch,
        next_producer_id: next,
        ..Default::default()
    });
    let response = AllocateProducerIdsResponse {
        producer_id_start: first,
        producer_id_len: BLOCK_SIZE,
        ..Default::default()
    };
    Ok((record, response))
}
