//! Admits a call with a large body or a large answer only if this node has the memory for it.
//!
//! The kernel kills a node that passes its memory limit, and such a call takes many times its size.
//! So a call reserves an estimate, which is a little more than was measured. The estimate is made
//! without parsing the body, because parsing is what takes the memory.

use super::body::BodyLimits;
use crate::error::ApiError;
use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use consigner_keys::keystore::{MemoryLimit, SPARE_BYTES};
use consigner_net::wire::JSON;
use consigner_net::{BodyReader, BufferedBody};
use http::header::CONTENT_TYPE;
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};

/// A call that takes less fits into what other calls leave spare. So a node that is short of memory
/// goes on with the usual duties, and with batches of 4,000 keys.
const NEGLIGIBLE: u64 = 4 << 20;

/// Small answers may together take half of the spare memory, so that validator clients can list their
/// keys on a node that is short of memory, or busy with a large call.
const ANSWERS_IN_SPARE: u64 = SPARE_BYTES / 2;

/// For each byte of a sign request. A quarter of the limit is for all their bodies and one client
/// gets half of that, so a body that exceeds that share also fails this estimate.
const PER_MESSAGE_BYTE: u64 = 8;

/// What the calls in flight have reserved. It belongs to the process, as the limit does.
static RESERVED: AtomicU64 = AtomicU64::new(0);

/// What small answers have taken of [`ANSWERS_IN_SPARE`].
static RESERVED_IN_SPARE: AtomicU64 = AtomicU64::new(0);

/// What a body lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    PublicKeys,
    /// Read into memory that is erased when dropped.
    Secrets,
    Histories,
}

impl List {
    const fn memory_per_byte(self) -> u64 {
        match self {
            Self::PublicKeys | Self::Secrets => 4,
            Self::Histories => 2,
        }
    }

    /// A history has two lists for each validator and an object for each record. In a key import it
    /// is one string, so those are counted inside of strings too.
    fn memory(self, body: &[u8]) -> u64 {
        let marks = Marks::of(body);
        let items = match self {
            Self::PublicKeys | Self::Secrets => marks.commas,
            Self::Histories => 0,
        };
        body.len() as u64 * self.memory_per_byte()
            + (items + marks.lists) * 1024
            + marks.objects * 320
    }
}

/// What an answer has one of for each validator or record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Item {
    PublicKey,
    /// A few fields.
    Entry,
    /// A key with its watermarks, in a backup or a list.
    Validator,
    /// A validator in an interchange file, or with its watermarks before and after.
    History,
}

impl Item {
    const fn memory(self) -> u64 {
        match self {
            Self::PublicKey => 320,
            Self::Entry => 768,
            Self::Validator => 1280,
            Self::History => 2048,
        }
    }
}

fn message_memory(body: &[u8]) -> u64 {
    let marks = Marks::of(body);
    body.len() as u64 * PER_MESSAGE_BYTE + marks.commas * 64 + (marks.lists + marks.objects) * 256
}

/// The punctuation of a JSON text.
#[derive(Debug, Default)]
struct Marks {
    /// Outside of strings only.
    commas: u64,
    lists: u64,
    objects: u64,
}

impl Marks {
    fn of(body: &[u8]) -> Self {
        let mut marks = Self::default();
        let mut is_in_string = false;
        let mut bytes = body.iter();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => is_in_string = !is_in_string,
                b',' if !is_in_string => marks.commas += 1,
                b'[' => marks.lists += 1,
                b'{' => marks.objects += 1,
                // An escape by number may stand for a bracket of the text in the string.
                b'\\' => marks.objects += u64::from(bytes.next() == Some(&b'u')),
                _ => {}
            }
        }
        marks
    }
}

/// Memory that other calls must not count on. It is released when dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: u64,
    total: &'static AtomicU64,
}

impl Reservation {
    /// Reserves `needed` bytes, of which `held` are in use already.
    fn new(needed: u64, held: usize) -> Result<Self, ApiError> {
        if needed <= NEGLIGIBLE {
            return Ok(Self {
                bytes: 0,
                total: &RESERVED,
            });
        }

        let memory = MemoryLimit::now();
        let others = RESERVED.fetch_add(needed, Ordering::Relaxed);
        let reservation = Self {
            bytes: needed,
            total: &RESERVED,
        };
        if let Some(mut memory) = memory {
            memory.in_use = memory.in_use.saturating_sub(held as u64);
            check_fits(&memory, needed, others)?;
        }
        Ok(reservation)
    }

    /// Reserves the memory for an answer with `count` items.
    pub(crate) fn for_answer(count: usize, item: Item) -> Result<Self, ApiError> {
        let needed = count as u64 * item.memory();
        if let Some(reservation) = Self::in_spare(&RESERVED_IN_SPARE, needed) {
            return Ok(reservation);
        }

        let others = RESERVED.fetch_add(needed, Ordering::Relaxed);
        let reservation = Self {
            bytes: needed,
            total: &RESERVED,
        };
        if let Some(memory) = MemoryLimit::now() {
            check_answer_fits(&memory, needed, others)?;
        }
        Ok(reservation)
    }

    fn in_spare(total: &'static AtomicU64, bytes: u64) -> Option<Self> {
        let add = |taken| Some(taken + bytes).filter(|sum| *sum <= ANSWERS_IN_SPARE);
        total
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()?;
        Some(Self { bytes, total })
    }

    /// A body that keeps the reservation until it is sent, however slowly the caller reads.
    pub(crate) fn into_body(self, content: Vec<u8>) -> Bytes {
        struct Reserved {
            content: Vec<u8>,
            _reservation: Reservation,
        }

        impl AsRef<[u8]> for Reserved {
            fn as_ref(&self) -> &[u8] {
                &self.content
            }
        }

        Bytes::from_owner(Reserved {
            content,
            _reservation: self,
        })
    }

    /// [`Self::into_body`] for JSON.
    pub(crate) fn into_json(self, value: &impl Serialize) -> Result<Response, ApiError> {
        let text = serde_json::to_vec(value).map_err(|_| ApiError::Internal)?;
        Ok(([(CONTENT_TYPE, JSON)], self.into_body(text)).into_response())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Reads a body, and reserves the memory for answering it.
pub(super) async fn read_list(
    request: Request,
    limits: BodyLimits,
    list: List,
) -> Result<(BufferedBody, Reservation), ApiError> {
    let body = request.into_body();
    let per_byte = list.memory_per_byte();

    // A body that does not declare its length may have as many bytes as fit.
    let fitting =
        || MemoryLimit::now().map_or(u64::MAX, |limit| room(&limit).max(NEGLIGIBLE) / per_byte);
    let length = body.size_hint().upper().unwrap_or_else(|| fitting() / 2);
    let length = length.min(limits.bytes_max as u64);

    let for_reading = Reservation::new(length * per_byte, 0)?;
    let reader = BodyReader {
        bytes_max: length.try_into().unwrap_or(limits.bytes_max),
        time_max: limits.time_max,
        budget: None,
        is_secret: list == List::Secrets,
    };
    let body = reader.read(body).await?;
    drop(for_reading);

    let reservation = Reservation::new(list.memory(&body), body.len())?;
    Ok((body, reservation))
}

/// The share of the node's memory limit that the bodies of all sign requests may take at once.
pub(crate) fn message_budget() -> usize {
    let share = MemoryLimit::now().map(|memory| memory.limit / PER_MESSAGE_BYTE * 2);
    share.map_or(usize::MAX, |bytes| bytes.try_into().unwrap_or(usize::MAX))
}

/// Refuses a sign request by its declared length, before it is read.
pub(crate) fn check_message_length(length: u64) -> Result<(), ApiError> {
    Reservation::new(length * PER_MESSAGE_BYTE, 0).map(drop)
}

/// Reserves the memory for parsing a sign request.
pub(crate) fn reserve_for_message(body: &[u8]) -> Result<Reservation, ApiError> {
    Reservation::new(message_memory(body), body.len())
}

const fn room(memory: &MemoryLimit) -> u64 {
    memory
        .limit
        .saturating_sub(memory.in_use)
        .saturating_sub(SPARE_BYTES)
}

/// `others` is what other calls have reserved. Some of that may be in use already, so a call that
/// does not fit beside them may fit later.
fn check_fits(memory: &MemoryLimit, needed: u64, others: u64) -> Result<(), ApiError> {
    let room = room(memory);
    if needed.saturating_add(others) <= room {
        return Ok(());
    }

    let shortage = describe_shortage(memory, needed, room.saturating_sub(others));
    Err(
        if needed <= room.saturating_add(others).min(memory.limit) && others > 0 {
            ApiError::Unavailable(format!("{shortage} while other large calls run"))
        } else {
            ApiError::NoMemory(format!(
                "{shortage}: send fewer keys or records at a time, or raise the limit"
            ))
        },
    )
}

/// The refusal is 503, because the request is not at fault and another node may have room.
fn check_answer_fits(memory: &MemoryLimit, needed: u64, others: u64) -> Result<(), ApiError> {
    let left = room(memory).saturating_sub(others);
    if needed <= left {
        return Ok(());
    }

    let shortage = describe_shortage(memory, needed, left);
    let advice = if others > 0 {
        "wait for other large calls"
    } else {
        "ask for fewer keys at a time"
    };
    Err(ApiError::Unavailable(format!(
        "{shortage}: raise the limit, or {advice}"
    )))
}

fn describe_shortage(memory: &MemoryLimit, needed: u64, left: u64) -> String {
    format!(
        "this call needs {} MiB of memory, but the node's limit ({}) leaves {} MiB for it",
        needed.div_ceil(1 << 20),
        memory.source.display(),
        left >> 20
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small_node() -> MemoryLimit {
        MemoryLimit {
            limit: 160 << 20,
            in_use: 60 << 20,
            source: "memory.max".into(),
        }
    }

    #[test]
    fn many_small_items_need_more_memory_than_their_size_suggests() {
        let check =
            |list: List, body: String| check_fits(&small_node(), list.memory(body.as_bytes()), 0);

        let key = format!("\"0x{}\",", "ab".repeat(48));
        check(List::PublicKeys, key.repeat(10_000)).unwrap();
        let error = check(List::PublicKeys, "\"\",".repeat(100_000)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "this call needs 99 MiB of memory, but the node's limit (memory.max) leaves 68 MiB for \
             it: send fewer keys or records at a time, or raise the limit"
        );

        let votes = r#"{"source_epoch":"1","target_epoch":"2"},"#.repeat(100_000);
        check(List::Histories, votes.clone()).unwrap();
        check(List::Secrets, serde_json::Value::from(votes).to_string()).unwrap();

        let blocks = r#"{"slot":"1"},"#.repeat(300_000);
        check(List::Histories, blocks.clone()).unwrap_err();
        let in_a_string = serde_json::Value::from(blocks).to_string();
        check(List::Secrets, in_a_string.replace('{', r"\u007b")).unwrap_err();

        let validator =
            format!(r#"{{"pubkey":{key}"signed_blocks":[],"signed_attestations":[]}},"#);
        check(List::Histories, validator.repeat(40_000)).unwrap_err();
    }

    #[test]
    fn a_large_batch_is_never_checked_and_a_small_body_of_objects_is() {
        let key = format!("\"0x{}\",", "ab".repeat(48));
        assert!(message_memory(key.repeat(4_000).as_bytes()) <= NEGLIGIBLE);
        assert!(message_memory(r#"{"a":0},"#.repeat(125_000).as_bytes()) > 40 << 20);
    }

    #[test]
    fn large_answers_count_together() {
        let small = &small_node();
        let error = check_answer_fits(small, 80_000 * Item::History.memory(), 0).unwrap_err();
        assert_eq!(
            error.to_string(),
            "this call needs 157 MiB of memory, but the node's limit (memory.max) leaves 68 MiB for \
             it: raise the limit, or ask for fewer keys at a time; try again"
        );

        let keys = 30_000 * Item::PublicKey.memory();
        check_answer_fits(small, keys, 6 * keys).unwrap();
        check_answer_fits(small, keys, 7 * keys).unwrap_err();
    }

    #[test]
    fn a_large_answer_leaves_the_spare_memory_to_lists_of_keys() {
        static TOTAL: AtomicU64 = AtomicU64::new(0);
        let reserve = |item: Item| Reservation::in_spare(&TOTAL, 30_000 * item.memory());

        assert!(reserve(Item::History).is_none());
        let first = reserve(Item::PublicKey).unwrap();
        assert!(reserve(Item::PublicKey).is_none());
        drop(first);
        assert!(reserve(Item::PublicKey).is_some());
    }

    #[test]
    fn a_call_that_fits_only_alone_is_told_to_try_again() {
        let beside_another = |mebibytes: u64| check_fits(&small_node(), mebibytes << 20, 40 << 20);

        beside_another(28).unwrap();
        assert!(matches!(beside_another(29), Err(ApiError::Unavailable(_))));
        assert!(matches!(beside_another(109), Err(ApiError::NoMemory(_))));
    }
}
