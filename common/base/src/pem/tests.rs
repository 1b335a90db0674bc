use super::*;
use base64::engine::general_purpose::STANDARD;

/// Has the structure of a certificate: signed data, algorithm, signature.
fn item(fill: u8) -> Vec<u8> {
    [
        &[0x30, 0x81, 160, 0x30, 120][..],
        &[fill; 120],
        &[0x30, 2, 5, 0, 0x03, 32],
        &[fill; 32],
    ]
    .concat()
}

/// Six lines for an [`item`].
fn section(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<_> = text
        .as_bytes()
        .chunks(64)
        .map(String::from_utf8_lossy)
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(bytes)
        .collect()
}

fn prefixed(prefix: &str, text: &str) -> String {
    text.lines()
        .map(|line| format!("{prefix}{line}\n"))
        .collect()
}

fn found(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let found = certificates_in(Path::new("ca.pem"), bytes).map_err(|error| error.to_string())?;
    Ok(found.iter().map(|der| der.to_vec()).collect())
}

/// Variants of one section, as different editors and tools save it.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let texts = [
        text.to_owned(),
        text.trim_end().to_owned(),
        format!("\u{feff}{text}"),
        format!("{text}\x1a"),
        format!("\"{}\"\n", text.replace('\n', "\\n")),
        text.replace('\n', "\\r\\n"),
        text.replace('\n', "\r\n"),
        text.replace('\n', "\r"),
        text.replace('\n', " \t\n\n"),
        text.replace('\n', " "),
        text.replace('\n', ""),
        text.replace("-----", "\u{2014}\u{2013}"),
        prefixed("    ", text),
        prefixed("\u{a0}\u{a0}", text),
        format!(
            "\n# from -----BEGIN CERTIFICATE----- on\n--- BEGIN OF OURS ---\n{text}--- END OF OURS ---\n"
        ),
    ];

    let mut all: Vec<Vec<u8>> = texts.into_iter().map(String::into_bytes).collect();
    all.push(
        [
            b"\nBag Attributes\n    friendlyName: Z\xfcrich\nsubject=CN = 0\x82\xa0\n",
            text.as_bytes(),
        ]
        .concat(),
    );

    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        all.push(utf16(&text.replace('\n', "\r\n"), bytes));
        all.push(utf16(&text.replace("-----", "\u{2014}\u{2013}"), bytes));
    }

    all
}

#[test]
fn any_two_files_can_be_joined() {
    for first in saved(&section("CERTIFICATE", &item(1))) {
        for second in saved(&section("CERTIFICATE", &item(0xff))) {
            let joined = [first.clone(), second].concat();
            assert_eq!(
                found(&joined),
                Ok(vec![item(1), item(0xff)]),
                "{}",
                joined.escape_ascii()
            );
        }
    }
}

#[test]
fn keys_and_lists_are_read_in_the_same_forms_and_beside_each_other() {
    let path = Path::new("all.pem");
    let others = section("EC PARAMETERS", &[6, 1, 1]) + &section("CERTIFICATE", &item(1));

    for bytes in
        saved(&(others + &section("EC PRIVATE KEY", &item(2)) + &section("X509 CRL", &item(3))))
    {
        assert_eq!(found(&bytes), Ok(vec![item(1)]));
        assert_eq!(
            private_key_in(path, &bytes).unwrap(),
            PrivateKeyDer::Sec1(item(2).into())
        );
        assert_eq!(revocation_lists_in(path, &bytes).unwrap(), [item(3).into()]);
    }
}

#[test]
fn other_labels_count_unless_the_certificate_is_marked_as_not_for_tls() {
    let with_settings = |tag, usage| {
        section(
            TRUSTED,
            &[
                item(2),
                vec![0x30, 12, tag, 10, 6, 8, 0x2b, 6, 1, 5, 5, 7, 3, usage],
            ]
            .concat(),
        )
    };

    let text = section("X509 CERTIFICATE", &item(1))
        + &with_settings(0x30, 2)
        + &section(TRUSTED, &item(3));
    assert_eq!(found(text.as_bytes()), Ok(vec![item(1), item(2), item(3)]));

    // Rejected for clients; trusted for e-mail alone.
    for marked in [with_settings(0xa0, 2), with_settings(0x30, 4)] {
        assert!(
            found(marked.as_bytes())
                .unwrap_err()
                .contains("line 1: this certificate is marked")
        );
    }
}

#[test]
fn what_is_commented_out_stays_out() {
    let out = section("CERTIFICATE", &item(1));
    let on_one_line = format!("# {}\n", out.repeat(2).replace('\n', "\\n"));

    for text in [
        prefixed("# ", &out),
        prefixed("  ;", &out),
        prefixed("//", &out),
        format!("#{out}"),
        on_one_line,
    ] {
        let text = text + &section("CERTIFICATE", &item(2));
        assert_eq!(found(text.as_bytes()), Ok(vec![item(2)]), "{text}");
    }
}

#[test]
fn what_would_be_lost_is_refused_with_its_line() {
    let whole = section("CERTIFICATE", &item(1));
    let without = |lost: &[usize]| -> Vec<u8> {
        let kept = whole
            .split_inclusive('\n')
            .enumerate()
            .filter(|(number, _)| !lost.contains(number));
        kept.flat_map(|(_, line)| line.bytes()).collect()
    };

    for (middle, words) in [
        (without(&[0]), "line 11: END CERTIFICATE has no -----BEGIN"),
        (without(&[0, 5]), "line 7: base64 outside of a section"),
        (
            without(&[2]),
            "line 7: the section of CERTIFICATE is damaged",
        ),
        (
            without(&[5]),
            "line 7: the section of CERTIFICATE does not end",
        ),
        (
            whole.replacen("AQEB", "AQ*B", 1).into(),
            "line 7: the section of CERTIFICATE is damaged",
        ),
        (
            section("CERTIFICATE", &item(1).repeat(2)).into(),
            "line 7: the section of CERTIFICATE is damaged",
        ),
        (
            prefixed("> ", &whole).into(),
            "line 7: unexpected text before BEGIN CERTIFICATE",
        ),
        (
            format!("# no line end{whole}").into(),
            "line 12: END CERTIFICATE has no -----BEGIN",
        ),
        (
            section("CA CERTIFICATE", &item(1)).into(),
            "line 8: base64 outside of a section",
        ),
        (section("PKCS7", &item(1)).into(), "line 7: this is PKCS#7"),
        (
            section("CERTIFICATE", &[0x30, 3, 6, 1, 1]).into(),
            "line 7: this is PKCS#7",
        ),
        (item(1), "the binary part begins in line 7"),
    ] {
        let error = found(&[whole.as_bytes(), &middle, whole.as_bytes()].concat()).unwrap_err();
        assert!(
            error.starts_with("ca.pem is ") && error.contains(words),
            "{words}: {error}"
        );
    }

    for length in "-----B".len()..whole.len() - "-----\n".len() {
        let error = found(format!("{whole}{}", &whole[..length]).as_bytes()).unwrap_err();
        assert!(error.contains("line 7: "), "{length}: {error}");
    }
}

#[test]
fn a_file_without_a_usable_key_says_what_it_is() {
    let with_header =
        section("RSA PRIVATE KEY", &item(1)).replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1);

    for (bytes, words) in [
        (
            section("ENCRYPTED PRIVATE KEY", &item(1)).into_bytes(),
            "is encrypted",
        ),
        (utf16(&with_header, u16::to_le_bytes), "is encrypted"),
        (
            section("PUBLIC KEY", &item(1)).into_bytes(),
            "no private key in key.pem: it holds PUBLIC KEY",
        ),
        (
            section("PRIVATE KEY", &item(1)[..99]).into_bytes(),
            "line 1: the section of PRIVATE KEY is damaged",
        ),
        (
            vec![0x30, 3, 2, 1, 0],
            "is DER, not PEM: convert it (openssl x509, pkey",
        ),
        (vec![0x30, 3, 2, 1, 3], "it is PKCS#12"),
    ] {
        let error = private_key_in(Path::new("key.pem"), &bytes)
            .unwrap_err()
            .to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}
