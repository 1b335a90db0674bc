//! The body of a snapshot or backup: the state's records, each as length, key, length, value (u32
//! little-endian).
//!
//! Version, checksum and total length belong to the file around it.

use consigner_base::error::{Context as _, Error};
use consigner_rules::state::Record;

/// Encodes records.
pub fn encode(records: impl Iterator<Item = Record>) -> Vec<u8> {
    let mut body = Vec::new();
    for record in records {
        put_field(&mut body, &record.key);
        put_field(&mut body, &record.value);
    }
    body
}

/// A field is far below 4 GiB: commands, and thus records, are capped at 256 KiB.
pub(crate) fn put_field(bytes: &mut Vec<u8>, field: &[u8]) {
    bytes.extend_from_slice(&u32::try_from(field.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(field);
}

/// Key and value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// Decodes all records, or none.
pub fn decode(body: &[u8]) -> Result<Vec<KeyValue>, Error> {
    let mut rest = body;
    let mut records = Vec::new();
    while !rest.is_empty() {
        let at = body.len() - rest.len();
        let truncated = || format!("the body ends inside a record, at byte {at}");
        let (key, after) = field(rest).with_context(truncated)?;
        let (value, after) = field(after).with_context(truncated)?;
        records.push((key.to_vec(), value.to_vec()));
        rest = after;
    }

    Ok(records)
}

/// Key and value of the first record, if these bytes hold all of it.
pub fn first_record(start: &[u8]) -> Option<(&[u8], &[u8])> {
    let (key, rest) = field(start)?;
    Some((key, field(rest)?.0))
}

/// The first field, and the rest.
pub(crate) fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_is_noticed() {
        let record = |byte: u8| Record {
            key: vec![byte; 3],
            value: vec![byte; 200],
        };
        let body = encode([record(1), record(2)].into_iter());
        assert_eq!(decode(&body).unwrap().len(), 2);
        let whole = body.len() / 2;
        for cut in (1..body.len()).filter(|cut| *cut != whole) {
            assert!(decode(&body[..cut]).is_err(), "cut at {cut}");
        }
    }
}
