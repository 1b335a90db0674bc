//! Admits large bodies only if this node has the memory to answer them.
//!
//! The kernel kills a node that passes its memory limit, and such a call takes many times its size.

use super::body::BodyLimits;
use crate::error::ApiError;
use axum::body::HttpBody as _;
use axum::extract::Request;
use consigner_keys::keystore::{MemoryLimit, SPARE_BYTES};
use consigner_net::{BodyReader, BufferedBody};

/// The memory that a call takes, a little more than was measured: so much for each byte of its body,
/// and so much for each item.
const PER_BYTE: u64 = 4;
const PER_ITEM: u64 = 1 << 10;

/// A call that takes less fits into what other calls leave spare.
const NEGLIGIBLE: u64 = 1 << 20;

/// Sign requests up to this size are never checked, so that a node that is short of memory goes on
/// with the usual duties. A batch of 9,000 keys is smaller.
const USUAL_MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// The memory for each value in a sign request.
const PER_VALUE: u64 = 64;

/// What a body lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    PublicKeys,
    /// Read into memory that is erased when dropped.
    Secrets,
    Histories,
}

impl List {
    /// Estimates the memory for a body without parsing it, which is what takes the memory.
    fn memory(self, body: &[u8]) -> u64 {
        // A validator in an interchange has two lists, whatever the number of its records.
        let mark = if self == Self::Histories { b'[' } else { b',' };
        let items = body.iter().filter(|byte| **byte == mark).count();
        body.len() as u64 * PER_BYTE + items as u64 * PER_ITEM
    }
}

pub(crate) async fn read_list(
    request: Request,
    limits: BodyLimits,
    list: List,
) -> Result<BufferedBody, ApiError> {
    let body = request.into_body();
    let memory = MemoryLimit::now();
    check_fits(
        memory.as_ref(),
        body.size_hint().lower().min(limits.bytes_max as u64) * PER_BYTE,
    )?;

    // A body need not declare its length.
    let room = memory
        .as_ref()
        .map_or(u64::MAX, |memory| room(memory).max(NEGLIGIBLE));
    let reader = BodyReader {
        bytes_max: usize::try_from(room / PER_BYTE)
            .unwrap_or(usize::MAX)
            .min(limits.bytes_max),
        time_max: limits.time_max,
        budget: None,
        is_secret: list == List::Secrets,
    };
    let body = reader.read(body).await?;

    check_fits(memory.as_ref(), list.memory(&body))?;
    Ok(body)
}

/// The share of the node's memory limit that the bodies of all sign requests may take at once.
pub(crate) fn message_budget() -> usize {
    let share = MemoryLimit::now().map(|memory| memory.limit / (2 * PER_BYTE));
    share.map_or(usize::MAX, |bytes| bytes.try_into().unwrap_or(usize::MAX))
}

/// Checks a sign request of this length, with as much of its `body` as has been read.
pub(crate) fn check_message(length: u64, body: &[u8]) -> Result<(), ApiError> {
    if length <= USUAL_MESSAGE_BYTES_MAX {
        return Ok(());
    }
    check_fits(MemoryLimit::now().as_ref(), message_memory(length, body))
}

fn message_memory(length: u64, body: &[u8]) -> u64 {
    let values = body.iter().filter(|byte| **byte == b',').count();
    length * PER_BYTE + values as u64 * PER_VALUE
}

const fn room(memory: &MemoryLimit) -> u64 {
    memory
        .limit
        .saturating_sub(memory.in_use)
        .saturating_sub(SPARE_BYTES)
}

fn check_fits(memory: Option<&MemoryLimit>, needed: u64) -> Result<(), ApiError> {
    let Some(memory) = memory.filter(|memory| needed > room(memory).max(NEGLIGIBLE)) else {
        return Ok(());
    };

    Err(ApiError::NoMemory(format!(
        "this call needs {} MiB of memory, but the node's limit ({}) leaves {} MiB for it: send \
         fewer keys or records at a time, or raise the limit",
        needed.div_ceil(1 << 20),
        memory.source.display(),
        room(memory) >> 20
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_items_need_more_memory_than_their_size_suggests() {
        let memory = MemoryLimit {
            limit: 160 << 20,
            in_use: 60 << 20,
            source: "memory.max".into(),
        };
        let check =
            |list: List, body: String| check_fits(Some(&memory), list.memory(body.as_bytes()));

        let key = format!("\"0x{}\",", "ab".repeat(48));
        check(List::PublicKeys, key.repeat(10_000)).unwrap();
        let error = check(List::PublicKeys, "\"\",".repeat(100_000)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "this call needs 99 MiB of memory, but the node's limit (memory.max) leaves 68 MiB for \
             it: send fewer keys or records at a time, or raise the limit"
        );

        let vote = r#"{"source_epoch":"1","target_epoch":"2"},"#;
        check(List::Histories, vote.repeat(100_000)).unwrap();
        let validator =
            format!(r#"{{"pubkey":{key}"signed_blocks":[],"signed_attestations":[]}},"#);
        check(List::Histories, validator.repeat(40_000)).unwrap_err();

        let message = |body: String| {
            check_fits(
                Some(&memory),
                message_memory(body.len() as u64, body.as_bytes()),
            )
        };
        message(format!("\"0x{}\",", "ab".repeat(500)).repeat(5_000)).unwrap();
        message("\"0x\",".repeat(1_000_000)).unwrap_err();
    }
}
