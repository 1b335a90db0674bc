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
        text.replace('\n', "\r\n"),
        text.replace('\n', "\r"),
        text.replace('\n', " \t\n\n"),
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
fn a_private_key_is_kept_from_the_library() {
    let certificate = section("CERTIFICATE", &item(1));
    let key = section("PRIVATE KEY", &item(2));
    let text = [key.as_str(), certificate.trim_end(), &key].concat();
    assert_eq!(public_lines(&text), Ok(certificate));
}

#[test]
fn what_is_commented_out_stays_out() {
    let out = section("CERTIFICATE", &item(1));
    let on_one_line = format!("# {}\n", out.repeat(2).replace('\n', "\\n"));

    for text in [prefixed("# ", &out), prefixed("  #", &out), on_one_line] {
        let text = text + &section("CERTIFICATE", &item(2));
        assert_eq!(found(text.as_bytes()), Ok(vec![item(2)]), "{text}");
    }
}

#[test]
fn what_would_be_lost_is_refused_with_the_cause() {
    let path = Path::new("all.pem");
    for label in ["CERTIFICATE", "X509 CRL"] {
        let whole = section(label, &item(1));
        let without = |lost: &[usize]| -> Vec<u8> {
            let kept = whole
                .split_inclusive('\n')
                .enumerate()
                .filter(|(number, _)| !lost.contains(number));
            kept.flat_map(|(_, line)| line.bytes()).collect()
        };
        let refusal = |bytes: &[u8]| {
            assert!(certificates_in(path, bytes).is_err());
            revocation_lists_in(path, bytes).unwrap_err().to_string()
        };
        let one_lost = "only 2 of its 3 sections can be read";

        for (middle, words) in [
            (without(&[0]), NO_BEGIN_LINE),
            (without(&[0, 5]), NO_BEGIN_LINE),
            (format!("#{whole}").into(), NO_BEGIN_LINE),
            (format!("# no line end{whole}").into(), NO_BEGIN_LINE),
            (whole.replace("-----", "\u{2014}").into(), NO_BEGIN_LINE),
            (without(&[2]), DAMAGED),
            (whole.replacen("AQEB", "AQ*B", 1).into(), DAMAGED),
            (section(label, &item(1).repeat(2)).into(), DAMAGED),
            (without(&[5]), DAMAGED),
            (prefixed("> ", &whole).into(), one_lost),
            (prefixed("; ", &whole).into(), one_lost),
            ((whole.replace('\n', " ") + "\n").into(), one_lost),
            (format!("{whole:?}\n").into(), one_lost),
            (section("CRL", &item(1)).into(), "the label CRL is not"),
            (section("PKCS7", &item(1)).into(), "the label PKCS7 is not"),
            (
                section("TRUSTED CERTIFICATE", &item(1)).into(),
                "the label TRUSTED CERTIFICATE is not",
            ),
            (section(label, &[0x30, 3, 6, 1, 1]).into(), "this is PKCS#7"),
            (item(1), "is DER, not PEM"),
        ] {
            let error = refusal(&[whole.as_bytes(), &middle, whole.as_bytes()].concat());
            assert!(
                error.starts_with("all.pem is ") && error.contains(words),
                "{words}: {error}"
            );
        }

        for length in "-----B".len()..whole.len() - 1 {
            let error = refusal(format!("{whole}{}", &whole[..length]).as_bytes());
            assert!(error.contains("is not valid PEM"), "{length}: {error}");
        }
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
        (section("PRIVATE KEY", &item(1)[..99]).into_bytes(), DAMAGED),
        (
            prefixed("> ", &section("PRIVATE KEY", &item(1))).into_bytes(),
            NO_BEGIN_LINE,
        ),
        (
            vec![0x30, 3, 2, 1, 0],
            "is DER, not PEM: convert it (openssl x509, pkey",
        ),
        (vec![0x30, 3, 2, 1, 3], "openssl pkcs12"),
    ] {
        let error = private_key_in(Path::new("key.pem"), &bytes)
            .unwrap_err()
            .to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}
