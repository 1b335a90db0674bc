//! The init process of an enclave, and its only process. It mounts the file systems, loads kernel
//! modules, seeds the random number generator and sends the heartbeat, then runs the keyholder.

use crate::image::{MODULES, SETTINGS};
use crate::nsm::Nsm;
use crate::server::{Resources, serve};
use crate::socket::{BACKLOG, VSOCK_PORT};
use crate::watermarks::Watermarks;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};
use socket2::{Domain, SockAddr, Socket, Type};
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;
use zeroize::Zeroizing;

const PARENT_CID: u32 = 3;
const HEARTBEAT_PORT: u32 = 9000;
const HEARTBEAT: u8 = 0xb7;
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

/// The name under which the NSM's driver offers randomness.
const NSM_GENERATOR: &str = "nsm-hwrng";
const CURRENT_GENERATOR: &str = "sys/class/misc/hw_random/rng_current";

/// Boots the enclave and runs the keyholder. An error is visible only on the console of a debug
/// enclave.
pub fn run() -> Result<()> {
    if std::process::id() != 1 {
        bail!(
            "this program runs only as the first process of an enclave; elsewhere, use `consigner keyholder run`"
        );
    }

    let resources = boot().and_then(|()| open_resources());
    // Send the heartbeat even if booting failed: nitro-cli attaches the console, where the error
    // appears, only to an enclave that has started.
    if let Err(error) = send_heartbeat() {
        consigner_base::output::line(&format!(
            "consigner-enclave: the parent instance did not answer the heartbeat: {error}"
        ));
    }

    serve(resources?)
}

fn boot() -> Result<()> {
    for (kind, mount_point) in [("devtmpfs", "/dev"), ("proc", "/proc"), ("sysfs", "/sys")] {
        mount(
            kind,
            mount_point,
            kind,
            MountFlags::NOSUID | MountFlags::NOEXEC,
            None,
        )
        .with_context(|| format!("cannot mount {mount_point}; the kernel needs {kind}"))?;
    }

    load_modules()?;
    seed_kernel_rng(Path::new("/"), cpu_has_generator())
}

fn open_resources() -> Result<Resources> {
    let nsm = Nsm::open(Path::new("/dev/nsm"))
        .context("cannot open /dev/nsm; add the kernel's nsm.ko to the image")?;

    let settings = fs::read(Path::new("/").join(SETTINGS))?;
    let settings = serde_json::from_slice(&settings).with_context(|| {
        format!(
            "cannot read /{SETTINGS}; build the image with the same version of consigner as this \
             program"
        )
    })?;

    let socket = Socket::new(Domain::VSOCK, Type::STREAM, None)
        .context("vsock is not available; add the vsock kernel modules to the image")?;
    socket.bind(&SockAddr::vsock(libc::VMADDR_CID_ANY, VSOCK_PORT))?;
    socket.listen(BACKLOG)?;

    Ok(Resources {
        socket,
        settings,
        master_key: None,
        watermarks: Watermarks::default(),
        nsm: Some(nsm),
    })
}

/// Notifies the parent instance that the enclave has started. Without this, nitro-cli terminates
/// the enclave.
fn send_heartbeat() -> Result<()> {
    let mut parent = Socket::new(Domain::VSOCK, Type::STREAM, None)?;
    parent.set_read_timeout(Some(HEARTBEAT_TIMEOUT))?;
    parent.connect(&SockAddr::vsock(PARENT_CID, HEARTBEAT_PORT))?;
    parent.write_all(&[HEARTBEAT])?;
    Ok(parent.read_exact(&mut [0])?)
}

fn load_modules() -> Result<()> {
    let command_line = fs::read_to_string("/proc/cmdline")?;
    let directory = Path::new("/").join(MODULES);
    let mut paths = fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.sort();

    for path in paths {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = stem.split_once('-').map_or(&*stem, |(_, name)| name);
        let options = CString::new(module_options(name, &command_line))?;
        match rustix::system::finit_module(File::open(&path)?, &options, 0) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => bail!(
                "cannot load {name}: {error}; use this kernel's modules, and list each after its \
                 dependencies"
            ),
        }
    }

    Ok(())
}

/// Extracts a module's options from the kernel command line, where the hypervisor names the
/// devices. The kernel does not pass them to the module itself.
fn module_options(module: &str, command_line: &str) -> String {
    let options = command_line
        .split_whitespace()
        .filter_map(|word| word.strip_prefix(module)?.strip_prefix('.'));
    options.collect::<Vec<_>>().join(" ")
}

/// Whether the CPU has a random number generator; the command line makes the kernel seed itself
/// from it.
fn cpu_has_generator() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("rdrand");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("rand");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

/// Mixes randomness from the Nitro Secure Module (NSM) into the kernel's pool. Fails if neither the
/// NSM nor the CPU provides any, because the only entropy left would be timing, which the parent
/// instance can influence.
fn seed_kernel_rng(root: &Path, cpu_has_generator: bool) -> Result<()> {
    if fs::read_to_string(root.join(CURRENT_GENERATOR))
        .is_ok_and(|name| name.trim() == NSM_GENERATOR)
    {
        let mut bytes = Zeroizing::new([0; 64]);
        let result = File::open(root.join("dev/hwrng"))
            .and_then(|mut device| device.read_exact(&mut *bytes));
        result.context("cannot get random bytes from the Nitro Secure Module")?;
        fs::write(root.join("dev/urandom"), bytes.as_slice())?;
    } else if !cpu_has_generator {
        bail!(
            "neither the CPU nor a Nitro Secure Module provides random bytes: add the kernel's \
             nsm.ko to the image"
        );
    }

    // Blocks until the kernel is seeded, so that this happens before the parent can send anything.
    aws_lc_rs::rand::fill(&mut [0]).context("cannot get random bytes from the kernel")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_gets_only_its_own_options() {
        let line = "pci=off virtio_mmio.device=4K@0xd0000000:5 virtio_mmio2.a=1 virtio_mmio.device=4K@0xd0001000:6\n";
        assert_eq!(
            module_options("virtio_mmio", line),
            "device=4K@0xd0000000:5 device=4K@0xd0001000:6"
        );
        assert_eq!(module_options("nsm", line), "");
    }

    #[test]
    fn randomness_comes_from_the_nsm_or_the_cpu() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for (file, content) in [
            (CURRENT_GENERATOR, &b"virtio_rng.0\n"[..]),
            ("dev/hwrng", &[7; 64]),
        ] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), content).unwrap();
        }

        assert!(
            seed_kernel_rng(root, false)
                .unwrap_err()
                .to_string()
                .starts_with("neither the CPU nor")
        );
        seed_kernel_rng(root, true).unwrap();
        assert!(!root.join("dev/urandom").exists());

        fs::write(root.join(CURRENT_GENERATOR), "nsm-hwrng\n").unwrap();
        seed_kernel_rng(root, false).unwrap();
        assert_eq!(fs::read(root.join("dev/urandom")).unwrap(), [7; 64]);

        fs::write(root.join("dev/hwrng"), []).unwrap();
        assert!(
            seed_kernel_rng(root, true)
                .unwrap_err()
                .to_string()
                .contains("cannot get random bytes from")
        );
    }
}
