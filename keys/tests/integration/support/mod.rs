//! Helpers for the keystore tests.

use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{DecryptPool, Kdf, Keystore, KeystoreError, Password};
use consigner_keys::source::{Candidate, Fetch, Loaded, Loading, Progress};
use consigner_rules::PublicKey;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Cheap enough for hundreds of keystores in a debug build.
pub const WEAK: Kdf = Kdf::Pbkdf2 { c: 2 };

/// The password of ERC-2335's test cases.
pub const ERC_PASSWORD: &str = "𝔱𝔢𝔰𝔱𝔭𝔞𝔰𝔰𝔴𝔬𝔯𝔡🔑";
/// The secret of ERC-2335's test cases.
pub const ERC_SECRET: &str = "0x000000000019d6689c085ae165831e934ff763ae46a2a6c172b3f1b60a8ce26f";

/// A keystore of an interop key, cheap to open.
pub fn keystore(index: u64, password: &str) -> Keystore {
    Keystore::encrypt(&interop_secret(index), &Password::new(password), "", WEAK).unwrap()
}

/// The public key of an interop key as folders and files are named after it.
pub fn name(index: u64) -> String {
    interop_secret(index).public_key().to_string()
}

/// Whether two secrets are the same key; outside the crate only their public keys can be compared.
pub fn same(one: &SecretKey, other: &SecretKey) -> bool {
    one.public_key() == other.public_key()
}

/// Writes a file that only its owner may read, with its directories.
pub fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

/// A text as Windows PowerShell saves it; the byte-order mark is the caller's.
pub fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A keystore that opens with "password"; tests break one thing at a time.
pub fn document() -> Value {
    serde_json::from_str(&keystore(0, "password").to_json()).unwrap()
}

/// Reads a document as if it were a file.
pub fn parse(document: &Value) -> Result<Keystore, KeystoreError> {
    Keystore::parse(document.to_string().as_bytes())
}

/// Loads all candidates; `on_progress` sees each result as it comes.
pub async fn load_all(
    candidates: Vec<Candidate>,
    pool: DecryptPool,
    fetch: Option<Fetch>,
    known: impl Fn(&PublicKey) -> bool + Send + Sync + 'static,
    mut on_progress: impl FnMut(&Progress, &Loaded),
) -> Vec<Loaded> {
    let mut loading = Loading::new(candidates, pool, fetch, known);
    let mut all = Vec::new();
    while let Some(loaded) = loading.next().await {
        on_progress(&loading.progress(), &loaded);
        all.push(loaded);
    }

    all
}
