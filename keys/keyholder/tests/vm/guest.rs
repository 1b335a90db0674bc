//! What stands in for Nitro inside the virtual machine: `/dev/nsm` and the parent's end of the
//! heartbeat.
//!
//! The kernel starts this test binary, which starts the stand-ins and then becomes the image's
//! unchanged `/init`.

use consigner_keyholder::testing::nsm::{TestNsm, TestRoot};
use rustix::mount::{MountFlags, mount};
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// On the kernel's command line, and so in the environment: `PCR0,PCR8`, or `none` for a machine
/// without an NSM.
pub const NSM: &str = "CONSIGNER_GUEST_NSM";
/// Loaded before `/init`. The machine's own CID is the parent's, so the heartbeat goes through the
/// loopback.
pub const MODULES: [&str; 4] = [
    "cuse",
    "vsock",
    "vmw_vsock_virtio_transport_common",
    "vsock_loopback",
];
/// On the console.
pub const HEARTBEAT: &str = "the parent got the heartbeat [b7]";
const READY: &str = "the stand-ins are ready";

// The protocol of FUSE, by which a process serves a character device.
const REQUEST_HEAD: usize = 40;
const OPEN: u32 = 14;
const INTERRUPT: u32 = 36;
const IOCTL: u32 = 39;
const CUSE_INIT: u32 = 4096;
const IOCTL_RETRY: u32 = 4;
/// The argument of the NSM's ioctl: address and length of request and response.
const MESSAGE: usize = 32;

/// Returns only outside of the virtual machine.
pub fn take_over() {
    let Ok(nsm) = std::env::var(NSM) else { return };
    if std::process::id() == 1 {
        start();
    }

    let parent = Socket::new(Domain::VSOCK, Type::STREAM, None).unwrap();
    parent
        .bind(&SockAddr::vsock(libc::VMADDR_CID_ANY, 9000))
        .unwrap();
    parent.listen(1).unwrap();

    let device = nsm.split_once(',').map(|(pcr0, pcr8)| {
        let [pcr0, pcr8] = [pcr0, pcr8].map(|pcr| hex::decode(pcr).unwrap().try_into().unwrap());
        let nsm = TestNsm::new(
            &TestRoot::read(Path::new("/test/root.pem")).unwrap(),
            pcr0,
            pcr8,
        )
        .unwrap();
        let mut cuse = File::options()
            .read(true)
            .write(true)
            .open("/test/dev/cuse")
            .unwrap();
        // The first request makes the device.
        answer(&mut cuse, &nsm);
        std::thread::spawn(move || {
            loop {
                answer(&mut cuse, &nsm);
            }
        })
    });
    println!("{READY}");

    let (mut enclave, _) = parent.accept().unwrap();
    let mut heartbeat = [0];
    enclave.read_exact(&mut heartbeat).unwrap();
    eprintln!("the parent got the heartbeat {heartbeat:x?}");
    enclave.write_all(&heartbeat).unwrap();

    drop(device.map(std::thread::JoinHandle::join));
    std::process::exit(0);
}

fn start() -> ! {
    mount(
        "devtmpfs",
        "/test/dev",
        "devtmpfs",
        MountFlags::empty(),
        None,
    )
    .unwrap();

    for module in MODULES {
        rustix::system::finit_module(File::open(format!("/test/{module}.ko")).unwrap(), c"", 0)
            .unwrap();
    }

    let mut stand_ins = Command::new("/test/init")
        .args(std::env::args().skip(1))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    assert!(
        BufReader::new(stand_ins.stdout.take().unwrap())
            .lines()
            .any(|line| line.unwrap().contains(READY))
    );

    let error = Command::new("/init").env_clear().exec();
    stand_ins.kill().and_then(|()| stand_ins.wait()).unwrap();
    panic!("/init: {error}");
}

fn answer(cuse: &mut File, nsm: &TestNsm) {
    let mut request = vec![0; 256 * 1024];
    let length = cuse.read(&mut request).unwrap();
    let (head, body) = request[..length].split_at(REQUEST_HEAD);

    let answer = match u32::from_ne_bytes(head[4..8].try_into().unwrap()) {
        // Version 7.31, unrestricted ioctl, the longest read and write, any device number.
        CUSE_INIT => [
            words(&[7, 31, 0, 1, 65_536, 65_536, 0, 0]),
            vec![0; 40],
            b"DEVNAME=nsm\0".to_vec(),
        ]
        .concat(),
        OPEN => vec![0; 16],
        IOCTL => ioctl(nsm, body),
        INTERRUPT => return,
        _ => Vec::new(),
    };

    let length = u32::try_from(16 + answer.len()).unwrap();
    cuse.write_all(&[&words(&[length, 0]), &head[8..16], &answer].concat())
        .unwrap();
}

/// The kernel copies only the memory that it is asked for: first the message, then the buffers that
/// it names.
fn ioctl(nsm: &TestNsm, body: &[u8]) -> Vec<u8> {
    let message_buffer = [&body[16..24], &(MESSAGE as u64).to_ne_bytes()].concat();
    match body[32..].split_at_checked(MESSAGE) {
        None => [words(&[0, IOCTL_RETRY, 1, 0]), message_buffer].concat(),
        Some((message, [])) => {
            let (request, response) = message.split_at(16);
            [
                &words(&[0, IOCTL_RETRY, 2, 2]),
                &message_buffer,
                request,
                &message_buffer,
                response,
            ]
            .concat()
        }
        Some((message, request)) => {
            let response = nsm.answer(request);
            [
                &[0; 16],
                &message[..24],
                &(response.len() as u64).to_ne_bytes(),
                &response,
            ]
            .concat()
        }
    }
}

fn words(numbers: &[u32]) -> Vec<u8> {
    numbers
        .iter()
        .flat_map(|number| number.to_ne_bytes())
        .collect()
}
