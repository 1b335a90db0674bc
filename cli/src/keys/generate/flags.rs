//! The flags of `consigner keys generate`, and their checks.

use super::passphrase::{Passphrase, ReadAs};
use crate::access::AccessArgs;
use crate::beacon::JustifiedArgs;
use crate::enclave::EnclaveArgs;
use crate::output;
use clap::{Args, ValueEnum};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_keys::generate::{Address, DepositTerms, WithdrawalCredentials};
use consigner_keys::keystore::{Kdf, Password};
use consigner_keys::secret_file::SecretFile;
use consigner_node::serve::network;
use std::fs::File;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The maximum number of keys per run. More would overfill a directory, and this many already take
/// hours of scrypt.
const COUNT_MAX: i64 = 10_000;

/// Passwords, passphrases and mnemonics are far shorter; anything longer is another kind of file.
const SECRET_BYTES_MAX: u64 = 4096;

/// The minimum length of a new keystore's password, in characters; the same as in the staking
/// deposit CLI.
const PASSWORD_CHARS_MIN: usize = 12;

/// Any of these bits would let another user read or change a file.
const FOREIGN_MODE_BITS: u32 = 0o077;

/// Memory of one scrypt with EIP-2335's n = 2^18 and r = 8, in MiB.
const SCRYPT_MIB: u64 = 256;

/// `consigner keys generate`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::keys) struct GenerateArgs {
    /// Number of validators
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=COUNT_MAX))]
    pub(super) count: u32,
    /// Index of the first validator derived from the mnemonic
    #[arg(long, value_name = "I", default_value_t = 0)]
    start_index: u32,
    /// File with an existing mnemonic [default: a new one is made and shown once on the terminal]
    #[arg(long, value_name = "FILE")]
    pub(super) mnemonic_file: Option<PathBuf>,
    /// File with the passphrase of the mnemonic, if it has one
    #[arg(long, value_name = "FILE")]
    mnemonic_passphrase_file: Option<PathBuf>,
    /// How to read that file if it has a byte-order mark or several lines [default: as it was read
    /// for the keys in --out or in the cluster; otherwise `typed`]
    #[arg(
        long,
        value_enum,
        value_name = "HOW",
        requires = "mnemonic_passphrase_file"
    )]
    mnemonic_passphrase_as: Option<ReadAs>,
    /// Write a new mnemonic to this new file (mode 600) instead of the terminal
    #[arg(long, value_name = "FILE", conflicts_with = "mnemonic_file")]
    pub(super) mnemonic_out: Option<PathBuf>,
    /// Print a new mnemonic before anything is generated: on stdout, or with --json on stderr and
    /// in the report
    #[arg(long, conflicts_with_all = ["mnemonic_file", "mnemonic_out"])]
    pub(super) show_mnemonic: bool,
    /// Directory for keystores and deposit data; created if needed, nothing in it is overwritten
    #[arg(long, value_name = "DIR")]
    pub(super) out: PathBuf,
    /// Network name or configuration file, for the deposit data
    #[arg(long, value_name = "NAME|FILE")]
    network: String,
    /// Execution address that receives the validators' rewards and stake; it cannot be changed
    /// later
    #[arg(long, value_name = "0x..")]
    withdrawal_address: Option<String>,
    /// Use compounding withdrawal credentials (type 0x02), which allow up to 2048 ETH per validator
    #[arg(long, requires = "withdrawal_address")]
    compounding: bool,
    /// Amount of each deposit [default: 32 ETH]
    #[arg(long, value_name = "GWEI")]
    amount_gwei: Option<u64>,
    /// File with the password of the new keystores
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
    /// Key derivation function of the new keystores; scrypt takes almost a second and 256 MiB per
    /// keystore
    #[arg(long, value_enum, default_value_t = KdfName::Scrypt)]
    kdf: KdfName,
    /// Keystores to encrypt in parallel [default: one per core]; also limited by --memory-max
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,
    /// Memory for encryption in MiB; one scrypt keystore takes 256
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = clap::value_parser!(u64).range(256..=1 << 20))]
    memory_max: u64,
    /// Import the keys into the cluster as well (needs --endpoint and its related flags, or --dir)
    #[arg(long)]
    pub(super) import: bool,
    #[command(flatten)]
    pub(super) access: AccessArgs,
    #[command(flatten)]
    pub(super) justified: JustifiedArgs,
    #[command(flatten)]
    pub(super) enclave: EnclaveArgs,
}

/// A key derivation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum KdfName {
    Scrypt,
    Pbkdf2,
}

const EXAMPLES: &str = "Examples:
  consigner keys generate --count 2 --out ./validator_keys --network hoodi --password-file password \\
    --withdrawal-address 0x71C7656EC7ab88b098defB751B7401B5f6d8976F
  consigner keys generate --count 8 --start-index 2 --mnemonic-file mnemonic --out ./more --network mainnet \\
    --password-file password --withdrawal-address 0x71C7656EC7ab88b098defB751B7401B5f6d8976F
  consigner keys generate --count 4 --out ./new --network hoodi --password-file password --mnemonic-out mnemonic \\
    --import --dir ./consigner-dev

Exit codes: 0 done, 1 failed, 2 usage, 3 all files are written but some keys are not imported.";

/// The checked flags.
pub(super) struct Plan {
    pub(super) indexes: Range<u32>,
    pub(super) passphrase: Passphrase,
    pub(super) terms: DepositTerms,
    pub(super) password: Password,
    pub(super) kdf: Kdf,
    pub(super) threads: NonZeroUsize,
}

impl GenerateArgs {
    /// Checks all flags before anything is generated.
    pub(super) fn plan(&self) -> Result<Plan> {
        let end = self
            .start_index
            .checked_add(self.count)
            .context("--start-index and --count: their sum must be below 2^32")?;
        let indexes = self.start_index..end;

        let network = network::read(&self.network).context("--network")?;
        let mut terms = DepositTerms::new(self.credentials()?, &network);
        if let Some(amount) = self.amount_gwei {
            terms.amount_gwei = amount;
        }

        let passphrase = match &self.mnemonic_passphrase_file {
            Some(path) => Passphrase::new(path, &read_secret(path)?, self.mnemonic_passphrase_as)?,
            None => Passphrase::default(),
        };
        let kdf = match self.kdf {
            KdfName::Scrypt => Kdf::SCRYPT,
            KdfName::Pbkdf2 => Kdf::PBKDF2,
        };

        Ok(Plan {
            indexes,
            passphrase,
            terms,
            password: self.read_password()?,
            kdf,
            threads: self.threads(),
        })
    }

    /// The number of parallel encryptions: limited by the processors and, for scrypt, by memory.
    fn threads(&self) -> NonZeroUsize {
        let requested = self
            .threads
            .or_else(|| std::thread::available_parallelism().ok())
            .unwrap_or(NonZeroUsize::MIN);
        let memory_limit = match self.kdf {
            KdfName::Scrypt => usize::try_from(self.memory_max / SCRYPT_MIB).unwrap_or(usize::MAX),
            KdfName::Pbkdf2 => usize::MAX,
        };
        requested.min(NonZeroUsize::new(memory_limit).unwrap_or(NonZeroUsize::MIN))
    }

    fn credentials(&self) -> Result<WithdrawalCredentials> {
        let Some(text) = &self.withdrawal_address else {
            let warning = "warning: without --withdrawal-address the deposits use BLS withdrawal \
                 credentials derived from the mnemonic";
            output::stderr_line(warning);
            return Ok(WithdrawalCredentials::Bls);
        };

        let address = text
            .parse::<Address>()
            .with_context(|| format!("--withdrawal-address {text}"))?;
        if !Address::is_checksummed(text) {
            output::stderr_line(&format!(
                "warning: {text} has no mixed-case (EIP-55) checksum; double-check it"
            ));
        }

        Ok(if self.compounding {
            WithdrawalCredentials::Compounding(address)
        } else {
            WithdrawalCredentials::Execution(address)
        })
    }

    fn read_password(&self) -> Result<Password> {
        let content = read_secret(&self.password_file)?;
        let file = self.password_file.display();
        let text = content.single_line().with_context(|| file.to_string())?;

        if text.chars().count() < PASSWORD_CHARS_MIN {
            bail!(
                "{file}: the password for new keystores must have at least {PASSWORD_CHARS_MIN} \
                 characters"
            );
        }
        if text.trim() != text {
            output::stderr_line(&format!(
                "warning: {file}: the spaces at the start or end belong to the password"
            ));
        }

        Ok(Password::new(text))
    }
}

/// Reads a file, and warns if other users can read it.
pub(super) fn read_secret(path: &Path) -> Result<SecretFile> {
    let unreadable = || format!("{} cannot be read", path.display());
    let file = File::open(path).with_context(unreadable)?;
    let mode = file
        .metadata()
        .with_context(unreadable)?
        .permissions()
        .mode()
        & 0o777;

    if mode & FOREIGN_MODE_BITS != 0 {
        output::stderr_line(&format!(
            "warning: {} has mode {mode:03o}; others can read it: chmod 600 it",
            path.display()
        ));
    }

    consigner_base::file::read_open(&file, SECRET_BYTES_MAX)
        .map(SecretFile::new)
        .with_context(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: GenerateArgs,
    }

    #[test]
    fn scrypt_keeps_within_its_memory() {
        let threads = |more: &[&str]| {
            let words = [
                "generate",
                "--count=1",
                "--out=o",
                "--network=hoodi",
                "--password-file=p",
                "--threads=8",
            ];
            Line::try_parse_from(words.iter().chain(more))
                .unwrap()
                .args
                .threads()
                .get()
        };

        assert_eq!(threads(&[]), 4, "1 GiB is four keystores");
        assert_eq!(threads(&["--memory-max=256"]), 1);
        assert_eq!(threads(&["--memory-max=8192"]), 8);
        assert_eq!(
            threads(&["--kdf=pbkdf2", "--memory-max=256"]),
            8,
            "takes no memory worth counting"
        );
    }
}
