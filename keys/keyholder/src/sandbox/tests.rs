//! What a confined process is refused, and what it can still do. Every target is the test's own.

use super::{apply_landlock, apply_seccomp, confine, filters};
use consigner_testkit::need;
use consigner_testkit::process::command;
use consigner_testkit::process::{assert_passes, this_test};
use landlock::RulesetStatus;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit, test_kill_process};
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

const ROLE: &str = "CONSIGNER_SANDBOX_TEST";

/// Runs the calling test again in a process of its own for each role, in an empty directory, where
/// this returns the role.
fn role(roles: &[&str]) -> Option<String> {
    if let Ok(role) = std::env::var(ROLE) {
        return Some(role);
    }

    for role in roles {
        let directory = tempfile::tempdir().unwrap();
        assert_passes(
            this_test()
                .arg("--test-threads=1")
                .env(ROLE, role)
                .current_dir(directory.path()),
        );
    }

    None
}

#[test]
fn files_sockets_programs_and_signals_are_refused() {
    check_refusals(&["free", "confined", "seccomp"]);
}

#[test]
#[ignore = "needs Landlock of Linux 6.12"]
fn landlock_alone_refuses_them_too() {
    check_refusals(&["landlock"]);
}

fn check_refusals(roles: &[&str]) {
    let Some(role) = role(roles) else { return };

    std::fs::write("file", "text").unwrap();
    let _unix = UnixListener::bind("socket").unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = tcp.local_addr().unwrap();
    let test = Pid::from_raw(std::os::unix::process::parent_id().cast_signed()).unwrap();
    let mut program = command(std::env::current_exe().unwrap());

    match role.as_str() {
        "confined" => drop(confine().unwrap()),
        "seccomp" => apply_seccomp().unwrap(),
        "landlock" if !matches!(apply_landlock(), Ok(RulesetStatus::FullyEnforced)) => {
            need::missing(
                "landlock",
                "it takes Linux 6.12 or later, with Landlock enabled",
            );
        }
        _ => {}
    }

    let expected = if role == "free" {
        Ok(())
    } else {
        Err(ErrorKind::PermissionDenied)
    };
    let check = |what: &str, result: std::io::Result<()>| {
        assert_eq!(result.map_err(|error| error.kind()), expected, "{what}");
    };

    check("read", File::open("file").map(drop));
    check("create", File::create("new").map(drop));
    check("remove", std::fs::remove_file("file"));
    check("bind", UnixListener::bind("another").map(drop));
    check("TCP", TcpStream::connect(address).map(drop));
    check("signal", test_kill_process(test).map_err(Into::into));
    check(
        "program",
        program
            .args(["--list", "no such test", "--quiet"])
            .status()
            .map(drop),
    );

    // Landlock leaves the sockets of the file system to seccomp.
    if role != "landlock" {
        check("Unix socket", UnixStream::connect("socket").map(drop));
    }
}

#[test]
fn a_confined_process_can_do_the_work_of_a_keyholder() {
    let Some(role) = role(&["as it is", "limited"]) else {
        return;
    };

    if role == "limited" {
        let limit = getrlimit(Resource::Memlock);
        setrlimit(
            Resource::Memlock,
            Rlimit {
                current: Some(65_536),
                ..limit
            },
        )
        .unwrap();
    }

    let limit = getrlimit(Resource::Memlock);
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open("watermarks")
        .unwrap();
    let listener = UnixListener::bind("socket").unwrap();
    let mut client = UnixStream::connect("socket").unwrap();
    let mut status = File::open("/proc/self/status").unwrap();
    let confinement = confine().unwrap();

    assert_eq!(getrlimit(Resource::Memlock), limit);
    assert_eq!(getrlimit(Resource::Core).maximum, Some(0));

    let mut text = String::new();
    status.read_to_string(&mut text).unwrap();
    let locked = text
        .lines()
        .find_map(|line| line.strip_prefix("VmLck:"))
        .unwrap();
    assert_eq!(locked.trim() != "0 kB", confinement.all_memory_locked);
    assert_eq!(std::hint::black_box(vec![1_u8; 16 << 20]).last(), Some(&1));

    file.write_all_at(b"mark", 4).unwrap();
    file.sync_data().unwrap();
    assert_eq!(file.metadata().unwrap().len(), 8);

    listener.set_nonblocking(true).unwrap();
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(async {
            let (mut stream, _) = tokio::net::UnixListener::from_std(listener)
                .unwrap()
                .accept()
                .await
                .unwrap();
            let generate = || {
                aws_lc_rs::rsa::PrivateDecryptingKey::generate(aws_lc_rs::rsa::KeySize::Rsa2048)
                    .is_ok()
            };
            assert!(tokio::task::spawn_blocking(generate).await.unwrap());

            client.write_all(&[7]).unwrap();
            let read = tokio::io::AsyncReadExt::read_u8(&mut stream);
            assert_eq!(
                tokio::time::timeout(Duration::from_secs(60), read)
                    .await
                    .unwrap()
                    .unwrap(),
                7
            );
        });
}

/// Loads the filters of its arguments, makes the calls that safe Rust cannot make, and prints how
/// each ends.
const RAW_CALLS: &str = r#"
import ctypes, errno, mmap, os, struct, sys
libc = ctypes.CDLL(None, use_errno=True)
word = ctypes.c_ulong
page = mmap.mmap(-1, mmap.PAGESIZE)
hold, release = os.pipe()
child = os.fork()
if child == 0:
    os.close(release)
    os.read(hold, 1)
    os._exit(0)
address = ctypes.addressof(ctypes.c_char.from_buffer(page))
vector = struct.pack("PN", address, 1)
for text in sys.argv[1:]:
    code = ctypes.create_string_buffer(bytes.fromhex(text))
    program = struct.pack("HP", len(text) // 16, ctypes.addressof(code))
    libc.prctl(38, word(1), word(0), word(0), word(0))
    assert libc.prctl(22, word(2), program) == 0
def tell(name, result):
    os.write(1, f"{name} {errno.errorcode[ctypes.get_errno()] if result == -1 else 'done'}\n".encode())
tell("ptrace", libc.ptrace(0x4206, child, None, None))
tell("process_vm_readv", libc.process_vm_readv(child, vector, word(1), vector, word(1), word(0)))
tell("mprotect", libc.mprotect(word(address), word(1), mmap.PROT_READ | mmap.PROT_EXEC))
forked = libc.fork()
if forked == 0:
    os._exit(0)
tell("fork", forked)
tell("execve", libc.execv(b"/bin/echo", (ctypes.c_char_p * 3)(b"echo", b"execve done", None)))
os._exit(0)
"#;

#[test]
#[ignore = "needs python3"]
fn tracing_new_code_and_new_processes_are_refused() {
    let run = |filters: &[String]| {
        let output = need::command("python3")
            .args(["-c", RAW_CALLS])
            .args(filters)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    let all = |end: &str| {
        ["ptrace", "process_vm_readv", "mprotect", "fork", "execve"]
            .map(|call| format!("{call} {end}\n"))
    };

    let free = run(&[]);
    if free.contains("ptrace EPERM") {
        need::missing(
            "ptrace",
            "this machine allows no process to trace its child",
        );
    }
    assert_eq!(free, all("done").concat());

    let encode = |step: &seccompiler::sock_filter| {
        hex::encode(
            [
                &step.code.to_ne_bytes()[..],
                &[step.jt, step.jf],
                &step.k.to_ne_bytes(),
            ]
            .concat(),
        )
    };
    let filters = filters()
        .unwrap()
        .map(|filter| filter.iter().map(encode).collect::<String>());
    assert_eq!(run(&filters), all("EPERM").concat());
}
