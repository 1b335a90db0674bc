//! Checks under valgrind that no branch and no address depends on a secret key.
//!
//! The secret is declared uninitialised, so that memcheck reports every such use of it, or of
//! anything computed from it. `.ci/scheduled` checks it with the release build's settings.
//!
//! Not checked: other processors than x86-64, instructions whose duration depends on their
//! operands, and blst's ADX assembly, since valgrind makes blst choose the older one.

use super::{SecretKey, Table, hash_to_curve, multiply};
use crate::development::interop_secret;
use consigner_rules::Root;
use consigner_testkit::need;
use std::hint::black_box;

/// blst multiplies each inverse back and branches on the result, which is always one.
const SELF_CHECK_OF_INVERSES: &str = "{\ninverse\nMemcheck:Cond\nfun:reciprocal_fp*\n}\n";

//= valgrind.h and memcheck.h: the numbers of the client requests
const RUNNING_ON_VALGRIND: usize = 0x1001;
const COUNT_ERRORS: usize = 0x1201;
const MAKE_MEM_UNDEFINED: usize = 0x4d43_0001;

#[test]
#[ignore = "needs valgrind"]
fn nothing_depends_on_the_secret() {
    if ask_valgrind([RUNNING_ON_VALGRIND, 0, 0, 0, 0, 0]) == 0 {
        return run_again_under_valgrind();
    }

    let root = hash_to_curve(&Root([3; 32]));
    let table = Table::of(&root);
    let mut secrets: Vec<SecretKey> = (0..3).map(interop_secret).collect();
    for secret in &mut secrets {
        ask_valgrind([
            MAKE_MEM_UNDEFINED,
            secret.0.b.as_mut_ptr().expose_provenance(),
            secret.0.b.len(),
            0,
            0,
            0,
        ]);
    }

    assert_eq!(
        count_valgrind_errors(|| multiply(&secrets[0], &root)),
        0,
        "without a table"
    );
    assert_eq!(
        count_valgrind_errors(|| table.multiply(&secrets[..1])),
        0,
        "one key with a table"
    );
    assert_eq!(
        count_valgrind_errors(|| table.multiply(&secrets)),
        0,
        "three keys with a table"
    );

    let leak = || black_box([0_u8; 256])[usize::from(secrets[0].scalar()[0])];
    assert_ne!(
        count_valgrind_errors(leak),
        0,
        "a secret byte as an address goes unnoticed"
    );
}

fn count_valgrind_errors<T>(work: impl FnOnce() -> T) -> usize {
    let before = ask_valgrind([COUNT_ERRORS, 0, 0, 0, 0, 0]);
    black_box(work());
    ask_valgrind([COUNT_ERRORS, 0, 0, 0, 0, 0]) - before
}

fn run_again_under_valgrind() {
    let suppressions = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&suppressions, SELF_CHECK_OF_INVERSES).unwrap();

    let output = need::command("valgrind")
        .args([
            "--quiet",
            "--leak-check=no",
            &format!("--suppressions={}", suppressions.path().display()),
        ])
        .arg(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "bls::constant_time::nothing_depends_on_the_secret",
        ])
        .output()
        .unwrap();

    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains("1 passed"),
        "{printed}"
    );
}

/// Sends a client request to valgrind. Returns 0 when not running under valgrind.
fn ask_valgrind(request: [usize; 6]) -> usize {
    let mut answer = 0;
    // SAFETY: the rotations add up to 128 bits and the exchange is of a register with itself, so
    // only flags change. valgrind recognises the sequence, reads the request and answers in rdx.
    unsafe {
        std::arch::asm!(
            "rol rdi, 3", "rol rdi, 13", "rol rdi, 61", "rol rdi, 51", "xchg rbx, rbx",
            in("rax") request.as_ptr(),
            inout("rdx") answer,
        );
    }
    answer
}
