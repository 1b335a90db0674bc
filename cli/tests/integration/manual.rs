//! Shell completions, man pages, and the commands for validator clients.

mod clients;

use crate::common::{consigner, output};
use consigner_testkit::need;

#[test]
#[ignore = "needs bash"]
fn bash_completes_commands_and_flags() {
    let (code, script, _) = output(&["completions", "bash"]);
    assert_eq!(code, 0);

    let file = tempfile::NamedTempFile::new().unwrap();
    let ask = "COMP_WORDS=(consigner cluster init --wa); COMP_CWORD=3; _consigner consigner --wa init; echo $COMPREPLY";
    std::fs::write(&file, script + ask).unwrap();

    assert_eq!(
        need::command("bash")
            .arg(file.path())
            .output()
            .unwrap()
            .stdout,
        b"--wait\n"
    );
}

#[test]
fn a_closed_pipe_is_no_error() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);

    let ended = consigner()
        .args(["completions", "zsh"])
        .stdout(writer)
        .output()
        .unwrap();

    assert!(
        ended.status.success() && ended.stderr.is_empty(),
        "{ended:?}"
    );
}

#[test]
fn every_command_has_a_page_with_its_examples() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");

    assert_eq!(output(&["man", "--to", pages.to_str().unwrap()]).0, 0);

    for command in [
        "consigner",
        "consigner-run",
        "consigner-init-renew",
        "consigner-cluster-backup-verify",
    ] {
        let page = std::fs::read_to_string(pages.join(format!("{command}.1"))).unwrap();
        assert!(page.contains(".SH EXAMPLES\n.nf\n  consigner "), "{page}");
    }
    assert!(!pages.join("consigner-help.1").exists());

    let (code, _, stderr) = output(&["man", "--to", pages.join("consigner.1").to_str().unwrap()]);
    assert!(
        code == 1 && stderr.contains("consigner.1: the pages cannot be written"),
        "{stderr}"
    );
}
