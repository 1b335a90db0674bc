//! The secret of a data key, on its way to or from a service.

use zeroize::Zeroizing;

/// Boxed, because each move of an array can leave a copy on the stack.
pub(super) type Secret = Box<Zeroizing<[u8; 32]>>;

/// `None` unless `bytes` has the length of a secret.
pub(super) fn copy_secret(bytes: &[u8]) -> Option<Secret> {
    let mut secret = Secret::default();
    if bytes.len() != secret.len() {
        return None;
    }

    secret.copy_from_slice(bytes);
    Some(secret)
}
