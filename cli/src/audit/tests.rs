use super::show::{format_line, parse_pubkey};
use super::source::SourceArgs;

#[test]
fn public_keys_are_taken_in_any_case_and_with_or_without_their_prefix() {
    let key = "AB".repeat(48);
    assert_eq!(
        parse_pubkey(&key).unwrap(),
        format!("0x{}", "ab".repeat(48))
    );
    assert_eq!(
        parse_pubkey(&format!("0x{key}")).unwrap(),
        parse_pubkey(&key).unwrap()
    );
    assert!(parse_pubkey("0xab").is_err());
}

#[test]
fn a_line_is_a_sentence_that_says_why() {
    let line = r#"{"seq":7,"prev":"","time_ms":1,"time":"1970-01-01T00:00:00.001Z","node":2,"kind":"event","door":"api","identity":"vc\u001b[31m","proof":"certificate","address":"10.0.0.1:5","operation":"BLOCK_V2","key":"0xab","log_index":9,"outcome":"refused","reason":"double proposal","hash":""}"#;
    assert_eq!(
        format_line(line),
        "1970-01-01T00:00:00.001Z node 2 seq 7 BLOCK_V2 REFUSED by vc\\u{1b}[31m (certificate) from 10.0.0.1:5 at api key \
         0xab log 9: double proposal"
    );

    let note = r#"{"seq":8,"time":"t","node":2,"kind":"left-out","count":3,"reason":"the queue was full"}"#;
    assert_eq!(
        format_line(note),
        "t node 2 seq 8 [left-out] reason=\"the queue was full\" count=3"
    );
}

#[test]
fn a_data_directory_or_the_lines_themselves_may_be_named() {
    let dir = tempfile::tempdir().unwrap();
    let args = SourceArgs {
        data_dir: Some(dir.path().to_owned()),
        config: None,
    };
    assert_eq!(args.locate(None).unwrap()[0].dir, dir.path());

    std::fs::create_dir(dir.path().join("audit")).unwrap();
    assert_eq!(args.locate(None).unwrap()[0].dir, dir.path().join("audit"));

    assert!(matches!(
        SourceArgs {
            data_dir: None,
            config: None
        }
        .locate(None)
        .unwrap_err(),
        consigner_client::job::JobError::Usage(_)
    ));
}
