//! Bytes as lower-case hexadecimal.

/// Exactly `N` bytes of lower-case hexadecimal: a changed case is a changed byte.
pub(crate) fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let lower = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    lower.then(|| hex::decode(text).ok())??.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_is_lower_case_and_of_one_length() {
        assert_eq!(unhex::<2>("00ff"), Some([0, 255]));
        assert_eq!((unhex::<2>("00FF"), unhex::<2>("00f"), unhex::<2>("00ff00")), (None, None, None));
    }
}
