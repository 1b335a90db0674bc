//! The flags and the exit code of `consigner restore`. The work is in [`consigner_hosts::restore`].

mod report;

use crate::apply::{LoginArgs, RepairFlags};
use crate::cluster::backup;
use crate::exit::CommandResult;
use crate::{durations, output};
use clap::{Args, ValueEnum};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_client::job::{failed, usage};
use consigner_cluster::policy;
use consigner_directory::Directory;
use consigner_directory::restore_record::{Record, Told};
use consigner_hosts::options::{Orders, Scope};
use consigner_hosts::package::Package;
use consigner_hosts::restore::{self, Backup, Job};
use consigner_raft::restore::Source;
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::ClusterId;
use report::Terminal;
use std::ffi::OsString;
use std::path::{PathBuf, absolute};
use std::time::Duration;

/// The flags of the repair that `cluster resume` takes too.
const RESUME_FLAGS: [&str; 3] = ["--justified-epoch", "--allow-lower-source", "--beacon-url"];

/// `consigner restore`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct RestoreArgs {
    /// Directory that `consigner init restore` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Your newest backup; without it, only the old disks are read
    #[arg(long, value_name = "FILE", requires = "passphrase_file")]
    backup: Option<PathBuf>,
    /// File with the backup's passphrase
    #[arg(long, value_name = "FILE", requires = "backup")]
    passphrase_file: Option<PathBuf>,
    /// Confirms that the node on this former host, which cannot be reached, never runs again
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    switched_off: Vec<String>,
    /// Go on although the old cluster runs with a quorum, and stop it for good
    #[arg(long)]
    replace_running_cluster: bool,
    /// The Debian package, for a machine without Consigner
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Trust the clock, as for `consigner cluster restore`
    #[arg(long)]
    allow_future: bool,
    /// Use this directory although a host has seen a later revocation or master key
    #[arg(long)]
    overwrite: bool,
    /// Take back a restore that has not been resumed, and start the old nodes again
    #[arg(long)]
    go_back: bool,
    /// With --go-back: confirms that the keys which you have deleted since sign nowhere else
    #[arg(long, requires = "go_back")]
    no_other_signer: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; confirms that no other signer has the keys
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    login: LoginArgs,
    /// How long a node may take to serve
    #[arg(long, value_name = "TIME", default_value = "2min", value_parser = durations::parse_seconds)]
    wait: Duration,
    #[command(flatten)]
    lasting: LastingArgs,
    #[command(flatten)]
    repair: RepairFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Remembered for every further attempt")]
struct LastingArgs {
    /// Keys that may sign elsewhere by now (comma-separated); they are not restored
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    deleted: Vec<PublicKey>,
    /// A policy to replace the restored one
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// An interchange file (EIP-3076), or a directory of them, with what was signed elsewhere
    #[arg(long, value_name = "FILE|DIR")]
    interchange: Vec<PathBuf>,
    /// Also read the archive in Postgres
    #[arg(long)]
    archive: bool,
    /// Read nothing from this host, if it is damaged or was broken into
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    ignore_disk: Vec<String>,
    /// Also take the place of this cluster, which another restore has made
    #[arg(long, value_name = "ID")]
    former_cluster: Vec<ClusterId>,
    /// Forget what earlier attempts were told with one of these flags
    #[arg(long, value_name = "FLAG", value_delimiter = ',')]
    forget: Vec<LastingFlag>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum LastingFlag {
    Deleted,
    Policy,
    Interchange,
    Archive,
    IgnoreDisk,
    FormerCluster,
}

const EXAMPLES: &str = "Examples:
  consigner restore --dir restored --backup backup.consigner --passphrase-file backup.pass
  consigner restore --dir restored --backup backup.consigner --passphrase-file backup.pass \\
    --switched-off 10.0.0.3 --from validator_keys --password-file password.txt
  consigner restore --dir restored --go-back

Run `consigner init restore` first. This reaches the machines as `consigner apply` does, shows a plan, and asks. It may be
killed and repeated. --beacon-url and --justified-epoch work as for `consigner cluster resume`.
To rehearse with a real backup, use --dry-run and `consigner cluster backup verify`, which change nothing.
Exit codes: 0 done, 1 refused or failed, 2 usage, 3 done in part (the rest is listed).";

/// Runs the command.
pub async fn main(args: RestoreArgs) -> CommandResult {
    crate::keys::harden_or_warn();
    let directory = Directory::open(&args.dir)?;
    let job = args.job(&directory)?;
    let tools = args
        .login
        .tools(&directory, args.passed_on(|_| true), args.wait)?;

    output::stderr_line("looking at the machines");
    let mut terminal = Terminal {
        job: &job,
        no_other_signer: args.no_other_signer,
        yes: args.yes,
        is_dry: args.dry_run,
        answer: Ok(()),
    };
    let end = restore::run(&tools, &job, args.dry_run, &mut terminal).await;
    terminal.conclude(end, &directory)
}

impl RestoreArgs {
    fn job(&self, directory: &Directory<'_>) -> CommandResult<Job> {
        let goal = directory.goal_of_restore()?;
        if !self.dry_run {
            // Before anything can fail, because the next run may not be told again.
            Record::add_deleted(&self.dir, &self.lasting.deleted)?;
        }
        self.check_flags(directory.has_threshold_keys())?;

        let mut record = Record::read(&self.dir)?;
        let told_before = record.told.clone();
        self.lasting.tell(&mut record.told)?;
        let needs_sources = goal.is_restore_unfinished && !self.go_back;
        let (backup, histories) = if needs_sources {
            self.read_sources(&record.told)
                .map_err(|error| failed(format!("{error}\nNothing was changed")))?
        } else {
            (None, Vec::new())
        };

        let mut resume_flags = self.passed_on(|flag| RESUME_FLAGS.contains(&flag));
        resume_flags.extend(self.allow_future.then(|| "--allow-future".into()));
        Ok(Job {
            orders: Orders {
                scope: Scope::Joins,
                package: self.package.clone().map(|file| Package {
                    file,
                    build: None,
                    may_downgrade: false,
                }),
                overwrite: self.overwrite,
                ..Orders::default()
            },
            cluster: goal.cluster.parse()?,
            goal,
            is_trial: directory.is_trial(),
            has_shares: directory.has_threshold_keys(),
            former_hosts: directory.former_hosts(),
            record,
            told_before,
            backup,
            histories,
            switched_off: self.switched_off.iter().cloned().collect(),
            replaces_running: self.replace_running_cluster,
            allow_future: self.allow_future,
            resume_flags,
            goes_back: self.go_back,
        })
    }

    /// A mistake must show before the old nodes stop.
    fn check_flags(&self, has_shares: bool) -> CommandResult<()> {
        let files = [
            &self.backup,
            &self.passphrase_file,
            &self.package,
            &self.lasting.policy,
        ];
        for file in files.into_iter().flatten().chain(&self.lasting.interchange) {
            std::fs::File::open(file)
                .map_err(|error| usage(format!("{} cannot be read: {error}", file.display())))?;
        }

        let for_repair = self.passed_on(|flag| !RESUME_FLAGS.contains(&flag));
        match for_repair.iter().find(|it| *it != "--yes") {
            _ if self.go_back => Ok(()),
            Some(_) if has_shares => self.repair.check(),
            Some(flag) => Err(usage(format!(
                "not an option for a cluster with whole keys: {}",
                flag.display()
            ))),
            None if has_shares => Err(usage(
                "new holders get their shares from your keystores: add --from DIR --password-file FILE",
            )),
            None => Ok(()),
        }
    }

    /// These of the repair's flags, and `--yes`. The restore itself vouches for the old holders.
    fn passed_on(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<OsString> {
        let mut words = self.repair.words.clone();
        words.retain(|word| {
            let word = word.to_string_lossy();
            let flag = word.split('=').next().unwrap_or_default();
            flag != "--old-holders-stopped" && is_wanted(flag)
        });
        words.extend(self.yes.then(|| "--yes".into()));
        words
    }

    fn read_sources(&self, told: &Told) -> Result<(Option<Backup>, Vec<Interchange>)> {
        const IF_REMEMBERED: &str =
            "If an earlier attempt has named that file, put it back, or add";
        if let Some(Err(error)) = told.policy.as_deref().map(policy::read) {
            bail!("{error}. {IF_REMEMBERED} --forget policy");
        }
        let mut histories = Vec::new();
        for path in &told.interchanges {
            match consigner_operator_keys::history::read_histories(
                std::slice::from_ref(path),
                &crate::console::Terminal::default(),
            ) {
                Ok(file) => histories.push(Interchange::minimal(
                    *file.genesis_validators_root(),
                    file.reduce(),
                )),
                Err(error) => bail!("{error}. {IF_REMEMBERED} --forget interchange"),
            }
        }
        Ok((self.read_backup()?, histories))
    }

    fn read_backup(&self) -> Result<Option<Backup>> {
        let Some((file, passphrase_file)) = self.backup.clone().zip(self.passphrase_file.clone())
        else {
            return Ok(None);
        };
        let content = backup::read_and_decrypt(&file, &backup::read_passphrase(&passphrase_file)?)?;
        let name = file.display().to_string();
        let (source, _summary) = Source::from_backup(&name, &content).context(&name)?;
        Ok(Some(Backup {
            checksum: consigner_directory::checksum(&content),
            file,
            passphrase_file,
            source,
        }))
    }
}

impl LastingArgs {
    fn tell(&self, told: &mut Told) -> std::io::Result<()> {
        for flag in &self.forget {
            match flag {
                LastingFlag::Deleted => told.deleted.clear(),
                LastingFlag::Policy => told.policy = None,
                LastingFlag::Interchange => told.interchanges.clear(),
                LastingFlag::Archive => told.archive = false,
                LastingFlag::IgnoreDisk => told.ignored_disks.clear(),
                LastingFlag::FormerCluster => told.former_clusters.clear(),
            }
        }

        told.deleted.extend(&self.deleted);
        if let Some(file) = &self.policy {
            told.policy = Some(absolute(file)?);
        }
        for path in &self.interchange {
            told.interchanges.insert(absolute(path)?);
        }
        told.archive |= self.archive;
        told.ignored_disks.extend(self.ignore_disk.clone());
        told.former_clusters.extend(&self.former_cluster);
        Ok(())
    }
}
