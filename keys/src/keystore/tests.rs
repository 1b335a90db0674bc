use super::{Kdf, Keystore, Lines, Password};
use crate::development::interop_secret;
use crate::secret_file::{SecretFile, SecretVariant};

#[test]
fn a_payload_of_another_length_is_not_one_key() {
    let password = Password::new("p");
    let keystore =
        Keystore::encrypt_payload(b"{\"private_keys\":[]}", &password, Kdf::Pbkdf2 { c: 1 })
            .unwrap();
    assert_eq!(
        keystore.decrypt(&password).unwrap_err().to_string(),
        "it decrypts to 19 bytes; a validator's secret key has 32"
    );

    let zero = Keystore::encrypt_payload(&[0; 32], &password, Kdf::Pbkdf2 { c: 1 }).unwrap();
    assert_eq!(
        zero.decrypt(&password).unwrap_err().to_string(),
        format!(
            "it does not decrypt to a valid secret key: {}",
            crate::BadSecret::Zero
        )
    );
}

#[test]
fn a_password_file_opens_what_any_of_its_variants_encrypted() {
    let utf16: Vec<u8> = "\u{feff}Tür\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();

    let cases: [(&[u8], &str, Option<SecretVariant>); 14] = [
        (
            "\u{feff}Tür\r\n".as_bytes(),
            "Tu\u{308}r",
            Some(SecretVariant::Plain),
        ),
        (&utf16, "Tu\u{308}r", Some(SecretVariant::Plain)),
        (
            b"T\xfcr \x80\x9f\r\n",
            "Tu\u{308}r €Y\u{308}",
            Some(SecretVariant::Plain),
        ),
        (b"door\0", "door", Some(SecretVariant::Plain)),
        (
            b"door\nsince May\n",
            "doorsince May",
            Some(SecretVariant::Plain),
        ),
        (
            b"door\r\nsince May\r\n",
            "door",
            Some(SecretVariant::FirstLine),
        ),
        (b"door \r\n", "door", Some(SecretVariant::Trimmed)),
        (
            "\u{feff}door\r\n".as_bytes(),
            "\u{feff}door",
            Some(SecretVariant::Saved),
        ),
        (
            "\u{feff}door\nMay".as_bytes(),
            "\u{feff}doorMay",
            Some(SecretVariant::Saved),
        ),
        (
            "\u{feff}door\nMay".as_bytes(),
            "\u{feff}door",
            Some(SecretVariant::Saved),
        ),
        (
            "Tür ﬁn ß\n".as_bytes(),
            "Tur fin ß",
            Some(SecretVariant::WithoutAccents),
        ),
        (
            "Tu\u{308}r\n".as_bytes(),
            "Tür",
            Some(SecretVariant::NotNormalised),
        ),
        (b"Tur", "Tu\u{308}r", None),
        (b"door\nMay", "May", None),
    ];

    for (file, encrypted_with, variant) in cases {
        let password = Password::verbatim(encrypted_with.as_bytes());
        let keystore =
            Keystore::encrypt(&interop_secret(0), &password, "", Kdf::Pbkdf2 { c: 1 }).unwrap();
        let password =
            Password::of_file(&SecretFile::new(file.to_vec().into()), Lines::All).unwrap();

        assert_eq!(
            keystore
                .decrypt_with_variant(&password)
                .ok()
                .map(|(_, variant)| variant),
            variant,
            "{file:?}"
        );
    }
}

#[test]
fn only_distinct_variants_cost_a_key_derivation() {
    let count = |text| Password::new(text).variants().iter().count();
    assert_eq!(count("correct horse\r\n"), 1);
    assert_eq!(count("\u{feff} Tür \nsince May"), 7);
}
