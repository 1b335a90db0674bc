//! Builds the image of an enclave (EIF). The same parts always give the same measurements and, if
//! the image is unsigned, the same bytes.

mod eif;
mod parts;
mod ramdisk;
mod signature;

pub use eif::{Measurements, measure_signer};
pub use parts::Part;
pub use ramdisk::Ramdisk;
pub use signature::{Signer, to_pem};

use consigner_base::bail;
use consigner_base::error::Result;
use parts::Architecture;

/// The settings file of the enclave's init process.
pub(crate) const SETTINGS: &str = "keyholder.json";
/// The directory of kernel modules, each named `NUMBER-NAME.ko` and numbered in loading order.
pub(crate) const MODULES: &str = "modules";
/// A module's number has three digits.
const MODULES_MAX: usize = 1000;

/// The roots of Amazon Trust Services, which sign the certificates of KMS. A system's store would
/// differ between builds.
pub const AMAZON_ROOTS: &str = include_str!("amazon-roots.pem");

/// What an image is made of.
pub struct Contents {
    /// The init process, `consigner-enclave`.
    pub program: Part,
    /// A `bzImage` for x86_64, an `Image` for aarch64.
    pub kernel: Part,
    /// In the order of loading.
    pub modules: Vec<Part>,
    /// The content of `/keyholder.json`.
    pub settings: Vec<u8>,
}

impl Contents {
    /// The image and its measurements. PCR1 covers kernel and modules, PCR2 program and settings.
    pub fn pack(&self, signer: Option<&Signer>) -> Result<(Vec<u8>, Measurements)> {
        let architecture = self.program.program_architecture()?;
        self.kernel.check_kernel(architecture)?;
        if self.modules.len() > MODULES_MAX {
            bail!(
                "{} modules exceed the limit of {MODULES_MAX}: list only those for NSM and vsock",
                self.modules.len()
            );
        }

        let mut system = Ramdisk::default();
        for directory in ["dev", "proc", "sys", MODULES] {
            system.add_directory(directory);
        }
        // Both devices are opened before the init process can mount /dev.
        system.add_device("dev/console", 5, 1);
        system.add_device("dev/null", 1, 3);

        for (index, module) in self.modules.iter().enumerate() {
            let name = module.module_name(architecture)?;
            system.add_file(
                &format!("{MODULES}/{index:03}-{name}.ko"),
                0o400,
                &module.bytes,
            )?;
        }

        let mut keyholder = Ramdisk::default();
        keyholder.add_file("init", 0o500, &self.program.bytes)?;
        keyholder.add_file(SETTINGS, 0o400, &self.settings)?;

        let ramdisks = [system.finish(), keyholder.finish()];
        eif::write(
            architecture,
            &self.kernel.bytes,
            &command_line(architecture),
            &ramdisks,
            signer,
        )
    }
}

/// The kernel's command line. The kernel panics when the init process exits; `panic=5` leaves five
/// seconds for the console of a debug enclave to show why.
fn command_line(architecture: Architecture) -> String {
    let devices = match architecture {
        Architecture::X86_64 => "i8042.noaux i8042.nomux i8042.nopnp i8042.dumbkbd",
        Architecture::Aarch64 => "root=/dev/ram0",
    };
    format!(
        "reboot=k panic=5 pci=off console=ttyS0 random.trust_cpu=on random.trust_bootloader=off {devices}"
    )
}

#[cfg(test)]
mod tests;
