//! Runs an image in QEMU, without KVM or a network. The host's side of its vsock is a Unix socket.

use crate::guest;
use consigner_keyholder::image::{Contents, Measurements, Part, Ramdisk};
use consigner_keyholder::testing::nsm::TestRoot;
use consigner_testkit::need;
use consigner_testkit::process::command;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

/// What Debian's kernel needs for a vsock.
const MODULES: [&str; 4] = [
    "virtio_mmio",
    "vsock",
    "vmw_vsock_virtio_transport_common",
    "vmw_vsock_virtio_transport",
];
const PATIENCE: Duration = Duration::from_secs(300);

/// The programs and the kernel that this machine has.
pub struct Tools {
    qemu: PathBuf,
    vsock: PathBuf,
    kernel: PathBuf,
    modules: Vec<PathBuf>,
}

impl Tools {
    /// Fails with what is missing.
    pub fn find() -> Result<Self, String> {
        if !cfg!(target_arch = "x86_64") {
            return Err("the virtual machine is an x86_64".to_owned());
        }

        let program = |variable: &str, name: &str| {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let installed = std::env::split_paths(&path)
                .map(|dir| dir.join(name))
                .find(|path| path.is_file());
            std::env::var_os(variable)
                .map(PathBuf::from)
                .or(installed)
                .ok_or(format!("no {name} (set {variable})"))
        };
        let named = |variable: &str, what: &str| {
            std::env::var_os(variable).ok_or(format!("no {what} (set {variable})"))
        };

        Ok(Self {
            qemu: program("CONSIGNER_VM_QEMU", "qemu-system-x86_64")?,
            vsock: program("CONSIGNER_VM_VSOCK", "vhost-device-vsock")?,
            kernel: named("CONSIGNER_VM_KERNEL", "kernel")?.into(),
            modules: std::env::split_paths(&named("CONSIGNER_VM_MODULES", "directory of modules")?)
                .collect(),
        })
    }

    /// What goes into an image of the test's build, or of the program in `CONSIGNER_VM_PROGRAM`.
    pub fn contents(&self, settings: Vec<u8>) -> Contents {
        let program = std::env::var_os("CONSIGNER_VM_PROGRAM");
        let program = program.unwrap_or_else(|| env!("CARGO_BIN_EXE_consigner-enclave").into());
        Contents {
            program: Part::read(Path::new(&program)).unwrap(),
            kernel: Part::read(&self.kernel).unwrap(),
            modules: MODULES.iter().map(|name| self.module(name)).collect(),
            settings,
        }
    }

    fn module(&self, name: &str) -> Part {
        let path = format!("{name}.ko");
        let pattern = ["-name", &path, "-o", "-name", &format!("{path}.xz")].map(str::to_owned);
        let found = String::from_utf8(output(
            need::command("find").args(&self.modules).args(pattern),
        ))
        .unwrap();
        let found = found
            .lines()
            .next()
            .unwrap_or_else(|| panic!("CONSIGNER_VM_MODULES has no {path}"));

        Part {
            bytes: output(need::command("xz").args(["--decompress", "--stdout", "--force", found])),
            path: path.into(),
        }
    }

    /// The stand-ins, and the libraries of a test build.
    fn overlay(&self, root: &Path) -> Vec<u8> {
        let this = std::env::current_exe().unwrap();
        let libraries = String::from_utf8(output(need::command("ldd").arg(&this))).unwrap();
        let libraries: Vec<&str> = libraries
            .split_whitespace()
            .filter(|word| word.starts_with('/'))
            .collect();
        let directories = libraries
            .iter()
            .flat_map(|path| Path::new(&path[1..]).ancestors().skip(1));
        let directories = directories
            .map(|path| path.to_str().unwrap())
            .filter(|path| !path.is_empty());

        let mut overlay = Ramdisk::default();
        for directory in directories
            .chain(["test", "test/dev"])
            .collect::<BTreeSet<_>>()
        {
            overlay.add_directory(directory);
        }

        let files = libraries.iter().map(|path| (&path[1..], Path::new(path)));
        for (name, path) in files.chain([("test/init", &*this), ("test/root.pem", root)]) {
            overlay
                .add_file(name, 0o500, &std::fs::read(path).unwrap())
                .unwrap();
        }
        for name in guest::MODULES {
            overlay
                .add_file(&format!("test/{name}.ko"), 0o400, &self.module(name).bytes)
                .unwrap();
        }

        overlay.finish()
    }
}

fn output(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

/// The data of the image's sections of one kind, one after the other.
fn sections(image: &[u8], kind: u8) -> Vec<u8> {
    let number = |at: usize| {
        usize::try_from(u64::from_be_bytes(image[at..at + 8].try_into().unwrap())).unwrap()
    };
    let heads = (0..usize::from(image[27]))
        .map(|row| number(28 + 8 * row))
        .filter(|at| image[at + 1] == kind);
    heads
        .map(|at| &image[at + 12..][..number(at + 4)])
        .collect::<Vec<_>>()
        .concat()
}

/// A running virtual machine. Dropping it ends it.
pub struct Machine {
    /// The vsock device, then QEMU.
    processes: Vec<Child>,
    directory: TempDir,
}

impl Machine {
    /// Boots the image, with an NSM that reports these measurements or without one. `test` is the
    /// calling test.
    pub async fn boot(
        tools: &Tools,
        test: &str,
        image: &[u8],
        root: &TestRoot,
        nsm: Option<Measurements>,
    ) -> Self {
        let mut machine = Self {
            processes: Vec::new(),
            directory: tempfile::tempdir().unwrap(),
        };

        root.save(&machine.path("root.pem")).unwrap();
        let ramdisk = [sections(image, 3), tools.overlay(&machine.path("root.pem"))].concat();
        std::fs::write(machine.path("ramdisk"), ramdisk).unwrap();
        std::fs::write(machine.path("kernel"), sections(image, 1)).unwrap();

        let nsm = nsm.map(|nsm| {
            [nsm.pcr0, nsm.pcr8.unwrap_or([0; 48])]
                .map(hex::encode)
                .join(",")
        });
        // An emulated microvm has no clock to measure the processor's counter with, and may hang in
        // the attempt.
        let processor = std::fs::read_to_string("/proc/cpuinfo").unwrap();
        let megahertz = processor
            .lines()
            .find(|line| line.starts_with("cpu MHz"))
            .unwrap();
        let megahertz = megahertz.split([':', '.']).nth(1).unwrap().trim();
        let command_line = format!(
            "{} quiet reboot=t tsc_early_khz={megahertz}000 rdinit=/test/init {}={} -- --ignored --exact {test} --nocapture \
             --test-threads=1",
            String::from_utf8(sections(image, 2)).unwrap(),
            guest::NSM,
            nsm.as_deref().unwrap_or("none"),
        );

        machine
            .start(command(&tools.vsock).args(["--vm", "guest-cid=3,socket=vhost,uds-path=vsock"]));
        machine
            .wait("the vsock device", |machine| machine.path("vhost").exists())
            .await;

        let kind = std::env::var("CONSIGNER_VM_MACHINE").unwrap_or_else(|_| "microvm".to_owned());
        let options = "-accel tcg -cpu max -smp 2 -m 512 -object memory-backend-memfd,id=memory,size=512M,share=on \
            -chardev socket,id=vsock,path=vhost -device vhost-user-vsock-device,chardev=vsock -kernel kernel \
            -initrd ramdisk -nodefaults -no-user-config -display none -serial stdio -no-reboot";
        let chosen = [
            "-M",
            &format!("{kind},memory-backend=memory"),
            "-append",
            &command_line,
        ];
        machine.start(
            command(&tools.qemu)
                .args(options.split_whitespace())
                .args(chosen),
        );
        machine
            .wait("the heartbeat", |machine| {
                machine.console().contains(guest::HEARTBEAT)
            })
            .await;

        machine
    }

    /// A Unix socket whose connections lead to port 5000 of the machine.
    pub fn bridge(&self) -> PathBuf {
        let listener = UnixListener::bind(self.path("keyholder")).unwrap();
        let vsock = self.path("vsock");
        tokio::spawn(async move {
            while let Ok((mut node, _)) = listener.accept().await {
                let mut enclave = UnixStream::connect(&vsock).await.unwrap();
                enclave.write_all(b"CONNECT 5000\n").await.unwrap();
                while enclave.read_u8().await.unwrap() != b'\n' {}
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut node, &mut enclave).await
                });
            }
        });

        self.path("keyholder")
    }

    /// Waits until the machine ends by itself.
    pub async fn ended(&mut self) {
        self.wait("its end", |machine| {
            machine.processes[1].try_wait().unwrap().is_some()
        })
        .await;
    }

    /// All that the machine and its programs have printed.
    pub fn console(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path("console")).unwrap_or_default())
            .into_owned()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn start(&mut self, command: &mut Command) {
        let console = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.path("console"))
            .unwrap();

        command
            .current_dir(self.directory.path())
            .stdin(Stdio::null());
        self.processes.push(
            command
                .stdout(console.try_clone().unwrap())
                .stderr(console)
                .spawn()
                .unwrap(),
        );
    }

    async fn wait(&mut self, what: &str, done: impl Fn(&mut Self) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let runs = self
                .processes
                .last_mut()
                .unwrap()
                .try_wait()
                .unwrap()
                .is_none();
            if done(self) {
                return;
            }

            assert!(
                runs && Instant::now() < deadline,
                "waited in vain for {what}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            drop(process.kill().and_then(|()| process.wait()));
        }
        eprintln!("{}", self.console());
    }
}
