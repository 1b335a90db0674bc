//! The head file names the newest checkpoint, so that lines cannot be cut from the end unnoticed.
//!
//! The head file is replaced only after the checkpoint is durable, so it may lag behind the newest
//! checkpoint but is never ahead of it.

use serde::{Deserialize, Serialize};

use super::key::{GROUP_READABLE, SIGNATURE_FIELD, is_signed, unhex};
use super::line::{FORMAT, Hash, SEQ_MAX};
use super::signer::RecordSigner;
use crate::records::{ChainHead, Directory, FileError, Witness};

pub(super) const HEAD: &str = "head";
const PURPOSE: &str = "consigner audit head 1";

/// A head file with a valid signature.
#[derive(Clone, Copy)]
pub(super) struct HeadFile {
    pub(super) cluster: [u8; 16],
    pub(super) node: u64,
    pub(super) seq: u64,
    pub(super) hash: Hash,
    pub(super) public_key: [u8; 32],
}

impl HeadFile {
    pub(super) fn witness(self) -> Witness {
        Witness {
            name: "the head file",
            head: ChainHead {
                seq: self.seq,
                hash: self.hash,
            },
        }
    }
}

#[derive(Serialize, Deserialize)]
struct HeadJson {
    format: u32,
    cluster: String,
    node: u64,
    seq: u64,
    hash: String,
    public_key: String,
}

pub(super) fn write(
    dir: Directory<'_>,
    signer: &RecordSigner,
    head: ChainHead,
) -> Result<(), FileError> {
    let fields = HeadJson {
        format: FORMAT,
        cluster: hex::encode(signer.cluster),
        node: signer.node,
        seq: head.seq,
        hash: hex::encode(head.hash),
        public_key: hex::encode(signer.key.public),
    };

    let mut text = dir.run("composing", HEAD, |_| Ok(serde_json::to_string(&fields)?))?;
    text.pop(); // the closing brace
    signer.key.sign(PURPOSE, &mut text);
    text.push_str("}\n");

    dir.replace(HEAD, text.as_bytes(), GROUP_READABLE)
}

/// Reads the head file, if there is one. The inner error says how it is damaged.
pub(super) fn read(
    dir: Directory<'_>,
) -> Result<Result<Option<HeadFile>, &'static str>, FileError> {
    let bytes = dir.read_optional(HEAD)?;
    Ok(bytes.as_deref().map(parse).transpose())
}

fn parse(bytes: &[u8]) -> Result<HeadFile, &'static str> {
    let text = std::str::from_utf8(bytes)
        .ok()
        .and_then(|text| text.strip_suffix("\"}\n"));
    let (signed, signature) = text
        .and_then(|text| text.rsplit_once(SIGNATURE_FIELD))
        .ok_or("it is not a head file")?;
    let signature = unhex(signature).ok_or("its signature is malformed")?;

    let fields: HeadJson =
        serde_json::from_str(&format!("{signed}}}")).map_err(|_| "it is not a head file")?;
    let hash = unhex(&fields.hash).ok_or("its hash is malformed")?;
    let public_key = unhex(&fields.public_key).ok_or("its public key is malformed")?;
    let cluster = unhex(&fields.cluster).ok_or("its cluster id is malformed")?;

    if !is_signed(&public_key, PURPOSE, signed, &signature) {
        return Err("its signature is invalid: it was altered");
    }
    if fields.seq > SEQ_MAX {
        return Err("its line number is out of range");
    }

    Ok(HeadFile {
        cluster,
        node: fields.node,
        seq: fields.seq,
        hash,
        public_key,
    })
}

/// Names a log's owner in messages.
pub(super) fn owner(node: u64, cluster: &str) -> String {
    format!("node {node} of cluster {cluster}")
}
