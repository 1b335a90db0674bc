use super::{BackupPassphrase, decrypt, encrypt_at_cost};
use crate::secret_file::{SecretFile, SecretVariant};
use consigner_base::error::Error;
use consigner_testkit::seed;
use proptest::prelude::*;

/// A low cost keeps the tests fast.
const LOG_N: u8 = 1;
const PART: usize = 64 * 1024 + 16;
const HEADER: usize = 88;

fn passphrase(text: &str) -> BackupPassphrase {
    BackupPassphrase::new(&SecretFile::of_text(text)).unwrap()
}

fn good() -> BackupPassphrase {
    passphrase("correct horse battery staple")
}

fn file(bytes: usize) -> (Vec<u8>, Vec<u8>) {
    let plain: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
    let file = encrypt_at_cost(&good(), &plain, LOG_N).unwrap();
    (plain, file)
}

const HEADER_DAMAGED: &str = "the header of the backup is damaged";
const WRONG_PASSPHRASE: &str = "wrong passphrase for this backup";
const PASSPHRASE_LENGTH: &str = "the passphrase is shorter than 16 bytes, or longer than 1024";

fn altered(part: u64, parts: u64) -> Error {
    Error::new(format!(
        "the backup is damaged in part {part} of {parts}: altered, truncated, or out of order"
    ))
}

#[test]
fn what_was_written_is_read_whatever_its_length() {
    for bytes in [0, 1, 65_535, 65_536, 65_537, 131_072, 200_000] {
        let (plain, file) = file(bytes);
        assert_eq!(*decrypt(&good(), &file).unwrap().0, plain, "{bytes} bytes");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_the_header_is_named_and_nothing_is_read() {
    let (_, file) = file(100);
    for bit in 0..HEADER * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);

        let error = decrypt(&good(), &damaged).unwrap_err();
        let fits = match bit / 8 {
            0..8 => error
                .to_string()
                .starts_with("this is not a consigner backup"),
            8..12 => error.to_string().starts_with("the backup has format"),
            _ => error == Error::new(HEADER_DAMAGED),
        };
        assert!(fits, "bit {bit}: {error}");
    }
}

#[test]
fn a_wrong_passphrase_is_told_from_damage() {
    let (_, file) = file(100);
    let error = decrypt(&passphrase("correct horse battery stable"), &file).unwrap_err();
    assert_eq!(error, Error::new(WRONG_PASSPHRASE));
    assert!(error.to_string().contains("passphrase"), "{error}");
}

#[test]
fn a_newer_format_is_named() {
    let (_, mut file) = file(100);
    file[8] = 2;

    let error = decrypt(&good(), &file).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("the backup has format 2; this version reads 1"),
        "{error}"
    );
    assert!(
        error.to_string().contains("format 2; this version reads 1"),
        "{error}"
    );
}

#[test]
fn every_cut_is_noticed() {
    let (_, file) = file(150_000);
    let cuts = [
        0,
        7,
        11,
        50,
        HEADER - 1,
        HEADER,
        HEADER + 1,
        HEADER + PART - 1,
        HEADER + PART,
        HEADER + 2 * PART,
    ];

    for cut in cuts.into_iter().chain([file.len() - 17, file.len() - 1]) {
        let error = decrypt(&good(), &file[..cut]).unwrap_err();
        let whole_parts = cut >= HEADER && (cut - HEADER).is_multiple_of(PART);
        assert_eq!(
            error.to_string().starts_with("the backup is cut short"),
            whole_parts,
            "cut at {cut}: {error}"
        );
    }

    let mut longer = file.clone();
    longer.push(0);
    assert!(decrypt(&good(), &longer).is_err());

    // Bytes after a full-length last chunk form a chunk of their own.
    let (_, full) = self::file(131_072);
    let longer = [full.as_slice(), &[0; 20]].concat();
    assert_eq!(
        decrypt(&good(), &longer).unwrap_err(),
        Error::new("unexpected bytes follow the end of the backup, after part 2")
    );
}

#[test]
fn parts_keep_their_places() {
    let (_, file) = file(300_000);
    let part = |number: usize| &file[HEADER + number * PART..HEADER + (number + 1) * PART];
    let header = &file[..HEADER];
    let rest = &file[HEADER + 3 * PART..];

    let swapped = [header, part(1), part(0), part(2), rest].concat();
    assert_eq!(decrypt(&good(), &swapped).unwrap_err(), altered(1, 5));

    let repeated = [header, part(0), part(1), part(1), part(2), rest].concat();
    assert_eq!(decrypt(&good(), &repeated).unwrap_err(), altered(3, 6));

    let left_out = [header, part(0), part(2), rest].concat();
    assert_eq!(decrypt(&good(), &left_out).unwrap_err(), altered(2, 4));

    // The end of another file of the same passphrase.
    let (_, other) = self::file(300_000);
    let mixed = [&file[..HEADER + 3 * PART], &other[HEADER + 3 * PART..]].concat();
    assert_eq!(decrypt(&good(), &mixed).unwrap_err(), altered(4, 5));
}

#[test]
fn a_header_that_asks_for_too_much_memory_is_refused_before_it_is_taken() {
    use sha2::{Digest, Sha256};
    let (_, mut file) = file(10);
    file[12] = 40;
    let hash = Sha256::digest(&file[..56]);
    file[56..88].copy_from_slice(&hash);

    assert_eq!(
        decrypt(&good(), &file).unwrap_err(),
        Error::new(HEADER_DAMAGED)
    );
}

#[test]
fn a_passphrase_has_a_least_length_and_loses_one_line_end() {
    let new = |text: &str| BackupPassphrase::new(&SecretFile::of_text(text));
    assert_eq!(
        new("too short\n").unwrap_err(),
        Error::new(PASSPHRASE_LENGTH)
    );
    assert_eq!(
        new(&"x".repeat(1025)).unwrap_err(),
        Error::new(PASSPHRASE_LENGTH)
    );

    let file = encrypt_at_cost(&new("sixteen bytes it\r\n").unwrap(), b"plain", LOG_N).unwrap();
    assert_eq!(
        decrypt(&new("sixteen bytes it").unwrap(), &file)
            .unwrap()
            .0
            .as_slice(),
        b"plain"
    );

    assert_eq!(format!("{:?}", good()), "BackupPassphrase");
}

#[test]
fn a_new_backup_takes_what_was_typed_and_an_old_one_opens_with_its_bytes() {
    let typed = "correct horse battery staple";
    let utf16 = |text: String| {
        text.encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>()
    };
    let of = |bytes: &[u8]| BackupPassphrase::new(&SecretFile::new(bytes.to_vec().into())).unwrap();
    let encrypt_with = |passphrase: &BackupPassphrase| encrypt_at_cost(passphrase, b"plain", LOG_N);
    let variant_of = |passphrase: &BackupPassphrase, file: &[u8]| {
        decrypt(passphrase, file).map(|(_, variant)| variant)
    };

    for (saved, without_the_file) in [
        (
            format!("\u{feff}{typed}").into_bytes(),
            Ok(SecretVariant::Marked),
        ),
        (
            utf16(format!("\u{feff}{typed}\r\n")),
            Ok(SecretVariant::Utf16),
        ),
        (
            format!("{typed}\r").into_bytes(),
            Err(Error::new(WRONG_PASSPHRASE)),
        ),
    ] {
        assert_eq!(
            variant_of(&good(), &encrypt_with(&of(&saved)).unwrap()),
            Ok(SecretVariant::Plain)
        );

        let old = encrypt_with(&BackupPassphrase::verbatim(&saved)).unwrap();
        assert_eq!(variant_of(&of(&saved), &old), Ok(SecretVariant::Saved));
        assert_eq!(variant_of(&good(), &old), without_the_file);
    }

    let two_lines = format!("{typed}\nsince May");
    let unclear = passphrase(&format!("{two_lines}\n"));
    assert!(good().uses_single_line() && !unclear.uses_single_line());
    assert_eq!(
        variant_of(
            &BackupPassphrase::verbatim(two_lines.as_bytes()),
            &encrypt_with(&unclear).unwrap()
        ),
        Ok(SecretVariant::Plain)
    );
    assert_eq!(
        variant_of(&unclear, &encrypt_with(&good()).unwrap()),
        Ok(SecretVariant::FirstLine)
    );

    let old = encrypt_with(&BackupPassphrase::verbatim(two_lines.as_bytes())).unwrap();
    assert_eq!(variant_of(&unclear, &old), Ok(SecretVariant::Plain));
    assert_eq!(
        variant_of(&passphrase(&two_lines.replace('\n', "\r\n")), &old),
        Ok(SecretVariant::AllLines)
    );

    assert!(!of(&utf16("\u{feff}too short".to_owned())).uses_single_line());

    let random = b"\x93\xc1\n\xfe random bytes are no text";
    assert_eq!(
        variant_of(
            &BackupPassphrase::verbatim(random),
            &encrypt_with(&of(random)).unwrap()
        ),
        Ok(SecretVariant::Plain)
    );
}

proptest! {
    #![proptest_config(seed::cases(64))]
    #[test]
    #[ignore = "slow"]
    fn a_flipped_bit_in_the_body_is_found_in_its_part(at in 0_usize..(150_000 + 3 * 16), bit in 0_u8..8) {
        let (_, mut file) = file(150_000);
        file[HEADER + at] ^= 1 << bit;
        let part = (at / PART) as u64 + 1;
        prop_assert_eq!(decrypt(&good(), &file).unwrap_err(), altered(part, 3));
    }
}
