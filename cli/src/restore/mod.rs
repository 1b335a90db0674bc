//! The flags and the exit code of `consigner restore`. The work is in [`consigner_restore`].

mod report;
mod words;

use crate::apply::{LoginArgs, RepairFlags, StepTerminal};
use crate::cluster::notices::notify_of_restore;
use crate::console::warn_of_database;
use crate::exit::CommandResult;
use crate::{durations, output};
use clap::{Args, ValueEnum};
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_client::job::{failed, usage};
use consigner_directory::goal::Goal;
use consigner_directory::restore_record::{Record, RememberedFlags};
use consigner_directory::{Directory, admin_client};
use consigner_hosts::options::{Options, Scope};
use consigner_hosts::package::Package;
use consigner_hosts::{RepairJob, Tools};
use consigner_operator_cluster::policy;
use consigner_operator_cluster::resume::ResumeRequest;
use consigner_operator_keys::history::read_histories;
use consigner_restore::Job;
use consigner_restore::backup::Backup;
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::ClusterId;
use consigner_status::ResumeAt;
use report::Terminal;
use std::path::{PathBuf, absolute};
use std::time::Duration;

/// The flags of the repair that mean something with whole keys too: those of `cluster resume`, and one
/// that every restore implies.
const FOR_ALL_KEYS: [&str; 4] = [
    "justified-epoch",
    "allow-lower-source",
    "beacon-url",
    "old-holders-stopped",
];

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
    /// A host of the old cluster that cannot be reached; confirms that its node will never run again
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    switched_off: Vec<String>,
    /// Go on although the old cluster runs with a quorum, and stop it for good
    #[arg(long)]
    replace_running_cluster: bool,
    /// The Debian package to install on each machine that lacks Consigner
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Confirms that the clock is right although records are ahead of it, as for `consigner cluster restore`
    #[arg(long)]
    allow_future: bool,
    /// Use this directory although it is outdated: it lacks a revocation or a master key that a host has
    #[arg(long)]
    overwrite: bool,
    /// Take back a restore that has not been resumed, and start the old nodes again
    #[arg(long)]
    go_back: bool,
    /// With --go-back: confirms that no other signer uses the keys that you have deleted since the restore began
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
    /// How long to wait for a node to serve after its start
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
    /// Keys to leave out of the restore, because another signer may be using them by now; comma-separated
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
    /// Restore nothing from this host's disk, if it is damaged or was broken into
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    ignore_disk: Vec<String>,
    /// Also replace this cluster, made by another restore whose directory is lost. Stop all its nodes first
    #[arg(long, value_name = "ID")]
    former_cluster: Vec<ClusterId>,
    /// Flags such as --deleted stay in force for later attempts. This drops the named ones, as in `--forget archive`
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
    let goal = directory.goal_of_restore()?;
    if !args.dry_run {
        // Before anything can fail, because the next run may not be told again.
        Record::add_deleted(&args.dir, &args.lasting.deleted)?;
    }
    // A mistake must show before the old nodes stop.
    args.check_files()?;
    let repair = args.repair_job(&directory)?;
    let job = args.job(&directory, goal)?;
    let tools = Tools {
        login: args.login.login()?,
        client: admin_client(&args.dir)?,
        console: Box::new(StepTerminal::new(args.yes, &args.repair)),
        repair,
        wait: args.wait,
    };

    output::stderr_line("looking at the machines");
    let mut terminal = Terminal {
        job: &job,
        no_other_signer: args.no_other_signer,
        yes: args.yes,
        is_dry: args.dry_run,
        answer: Ok(()),
        busy: None,
    };
    let end = consigner_restore::run(&tools, &job, args.dry_run, &mut terminal).await;
    terminal.conclude(end, &directory)
}

impl RestoreArgs {
    fn job(&self, directory: &Directory<'_>, goal: Goal) -> CommandResult<Job> {
        let mut record = Record::read(&self.dir)?;
        let flags_before = record.flags.clone();
        self.lasting.tell(&mut record.flags)?;
        let needs_sources = goal.is_restore_unfinished && !self.go_back;
        let (backup, histories) = if needs_sources {
            self.read_sources(&record.flags)
                .map_err(|error| failed(format!("{error}\nNothing was changed")))?
        } else {
            (None, Vec::new())
        };

        let resume = ResumeRequest {
            at: Some(ResumeAt::Now),
            beacon_urls: self.repair.supply.beacon.beacon_url.clone(),
            justification: self.repair.supply.justified.justification(),
            allow_future: self.allow_future,
            no_other_signer: false,
        };
        Ok(Job {
            options: Options {
                scope: Scope::Joins,
                package: self.package.clone().map(|file| Package {
                    file,
                    content: None,
                    may_downgrade: false,
                }),
                overwrite: self.overwrite,
                ..Options::default()
            },
            cluster: goal.cluster.parse()?,
            goal,
            is_trial: directory.is_trial(),
            has_shares: directory.has_threshold_keys(),
            former_hosts: directory.former_hosts(),
            record,
            flags_before,
            backup,
            histories,
            switched_off: self.switched_off.iter().cloned().collect(),
            replaces_running: self.replace_running_cluster,
            allow_future: self.allow_future,
            resume,
            goes_back: self.go_back,
        })
    }

    fn check_files(&self) -> CommandResult<()> {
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
        Ok(())
    }

    fn repair_job(&self, directory: &Directory<'_>) -> CommandResult<Option<RepairJob>> {
        if self.go_back {
            return Ok(None);
        }
        if !directory.has_threshold_keys() {
            let mut given = self.repair.given.iter();
            return match given.find(|flag| !FOR_ALL_KEYS.contains(&flag.as_str())) {
                Some(flag) => Err(usage(format!(
                    "not an option for a cluster with whole keys: --{flag}"
                ))),
                None => Ok(None),
            };
        }

        // The restore has stopped the old holders before it repairs.
        let job = self.repair.job(&self.dir, true)?;
        if directory.is_trial() && !job.has_keystores() {
            return Err(usage(
                "in a trial, new holders get their shares from your keystores: add --from DIR --password-file FILE",
            ));
        }
        Ok(Some(job))
    }

    fn read_sources(
        &self,
        remembered: &RememberedFlags,
    ) -> Result<(Option<Backup>, Vec<Interchange>)> {
        const IF_REMEMBERED: &str =
            "If an earlier attempt has named that file, put it back, or add";
        if let Some(Err(error)) = remembered.policy.as_deref().map(policy::read) {
            bail!("{error}. {IF_REMEMBERED} --forget policy");
        }
        let mut histories = Vec::new();
        for path in &remembered.interchanges {
            match read_histories(std::slice::from_ref(path), &warn_of_database) {
                Ok(file) => histories.push(Interchange::minimal(
                    *file.genesis_validators_root(),
                    file.reduce(),
                )),
                Err(error) => bail!("{error}. {IF_REMEMBERED} --forget interchange"),
            }
        }
        let files = self.backup.as_deref().zip(self.passphrase_file.as_deref());
        let backup = files
            .map(|(file, passphrase_file)| Backup::read(file, passphrase_file, &notify_of_restore));
        Ok((backup.transpose()?, histories))
    }
}

impl LastingArgs {
    fn tell(&self, remembered: &mut RememberedFlags) -> std::io::Result<()> {
        for flag in &self.forget {
            match flag {
                LastingFlag::Deleted => {
                    remembered.deleted.clear();
                    remembered.deleted_by_operator.clear();
                }
                LastingFlag::Policy => remembered.policy = None,
                LastingFlag::Interchange => remembered.interchanges.clear(),
                LastingFlag::Archive => remembered.archive = false,
                LastingFlag::IgnoreDisk => remembered.ignored_disks.clear(),
                LastingFlag::FormerCluster => remembered.former_clusters.clear(),
            }
        }

        remembered.add_deleted_by_operator(&self.deleted);
        if let Some(file) = &self.policy {
            remembered.policy = Some(absolute(file)?);
        }
        for path in &self.interchange {
            remembered.interchanges.insert(absolute(path)?);
        }
        remembered.archive |= self.archive;
        remembered.ignored_disks.extend(self.ignore_disk.clone());
        remembered.former_clusters.extend(&self.former_cluster);
        Ok(())
    }
}
