//! The flags and the exit code of `consigner apply`. The work is in [`consigner_hosts`].

mod login;
mod pools;
mod repair_flags;
mod report;
mod step_console;
pub(crate) mod words;

pub(crate) use login::LoginArgs;
pub(crate) use repair_flags::RepairFlags;
pub(crate) use report::section;
pub(crate) use step_console::StepTerminal;

use crate::exit::{CommandResult, Exit};
use crate::overview::join_escaped;
use crate::{durations, output};
use clap::{Args, ValueEnum};
use consigner_client::job::{JobError, failed, usage};
use consigner_directory::goal::{Goal, LOCALHOST, Service};
use consigner_directory::{Directory, admin_client, pending};
use consigner_hosts::options::{Options, Repair, Scope};
use consigner_hosts::package::{Content, Package};
use consigner_hosts::plan::Step;
use consigner_hosts::{Outcome, Stop, Tools};
use report::{Summary, Terminal};
use std::path::PathBuf;
use std::time::Duration;
use words::{describe_refusal, describe_remarks};

/// `consigner apply`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct ApplyArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The Debian package to install on each machine that lacks Consigner or has a different build
    #[arg(long, value_name = "FILE", num_args = 1..)]
    package: Vec<PathBuf>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON for scripts
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    login: LoginArgs,
    /// How long to wait for a restarted node to serve; if it does not, its former settings are put back
    #[arg(long, value_name = "TIME", default_value = "2min", value_parser = durations::parse_seconds)]
    wait: Duration,
    /// Do only a part of the work: files, settings, joins or pools
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// Skip these machines of sidecars or of the balancer, because you update them yourself;
    /// comma-separated. Name `localhost` to skip the backup timer
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    skip: Vec<String>,
    /// Restart every node in turn, even if nothing has changed. In a cluster of one or two nodes, this pauses signing
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    waivers: Waivers,
    #[command(flatten)]
    repair: RepairFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Only when a refusal names them")]
struct Waivers {
    /// Restart a node even if the others cannot sign without it, or stop the last node that a client can reach
    #[arg(long)]
    allow_pause: bool,
    /// Install the package even if a machine has a newer version
    #[arg(long, requires = "package")]
    allow_downgrades: bool,
    /// For threshold keys: replace or remove a node even if too few holders remain to sign until the keys are repaired
    #[arg(long)]
    allow_too_few_holders: bool,
    /// Form the cluster although --dir is a copy; confirms that no cluster was ever formed from any copy of it
    #[arg(long, conflicts_with = "only")]
    form: bool,
    /// Apply this copy of the directory although a newer copy has been applied. This undoes the newer copy's changes
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Certificates and revocation lists, which need no restart
    Files,
    /// The same as `files`, and the nodes' settings
    Settings,
    /// The same as `files`, and adding the nodes of `init node`; upgrades no machine's package
    Joins,
    /// Adding the pools of `init pool` to the policy; this logs in to no machine
    Pools,
}

const EXAMPLES: &str = "Examples:
  consigner apply --dir cluster --package consigner_*.deb
  consigner apply --dir cluster --dry-run
  consigner apply --dir cluster --fresh-shares

Change the directory with `consigner init`, then run this. It reaches the machines with `ssh`, as a user with sudo. It
restarts one node at a time, and only while the others can sign. It may be killed and repeated.
Exit codes: 0 done, 1 refused or failed, 2 usage, 3 done in part, or a node is not ready (the rest is listed).";

const UNCHANGED: &str = "Nothing was changed";
const GOES_ON: &str = "You can repeat the command; it goes on from there";

/// Runs the command.
pub async fn main(args: ApplyArgs) -> CommandResult {
    crate::keys::harden_or_warn();
    let mut summary = Summary::default();
    let result = apply(&args, &mut summary).await;
    if args.json {
        report::print_json(&summary, &result);
    } else if let Ok(exit) = result {
        report::print(&summary, exit);
    } else if !summary.done.is_empty() {
        // A repeated run does not tell of a finished step again.
        output::line(&join_escaped(&section("For you to do:", &summary.notes)));
    }
    result
}

async fn apply(args: &ApplyArgs, summary: &mut Summary) -> CommandResult {
    let directory = Directory::open(&args.dir)?;
    let pools = directory.pools();
    let asks_for_repair = args.repair.supply.fresh_shares || !args.repair.given.is_empty();
    if args.scope().is_none() && (args.restart || !args.package.is_empty() || asks_for_repair) {
        return Err(usage(
            "`--only pools` changes no machine: leave out the flags that do",
        ));
    }

    match args.scope() {
        Some(_) if directory.is_trial() && !pools.is_empty() => {
            output::stderr_line(
                "looking only at the policy, because you start these nodes by hand",
            );
        }
        Some(scope) => apply_to_machines(args, scope, &directory, summary).await?,
        None => {}
    }
    if !pools.is_empty() && matches!(args.only, None | Some(Part::Pools)) {
        pools::add(args, &pools, summary).await?;
    }

    Ok(if summary.left.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

async fn apply_to_machines(
    args: &ApplyArgs,
    scope: Scope,
    directory: &Directory<'_>,
    summary: &mut Summary,
) -> CommandResult<()> {
    let mut goal = directory.goal()?;
    let skips_this_machine = args
        .skip
        .iter()
        .any(|host| host.eq_ignore_ascii_case(LOCALHOST));
    let mut lacks_timer = None;
    if args.only.is_none() && !skips_this_machine {
        // A copy of the directory without the timer's files must still be able to mend the nodes.
        lacks_timer = directory.add_backup_timer(&mut goal).err();
    }
    skip_machines(&mut goal, &args.skip, directory.has_daily_backups())?;
    let options = args.options(scope, &goal, directory.has_threshold_keys())?;
    let repair = (directory.has_threshold_keys() && options.scope.has_joins())
        .then(|| args.repair.job(&args.dir, false))
        .transpose()?;
    if options.scope == Scope::All {
        directory.check_is_updated()?;
    }
    let tools = Tools {
        login: args.login.login()?,
        client: admin_client(&args.dir)?,
        console: Box::new(StepTerminal::new(args.yes, &args.repair)),
        repair,
        wait: args.wait,
    };

    output::stderr_line("looking at the machines");
    let mut terminal = Terminal {
        yes: args.yes,
        json: args.json,
        goal: &goal,
        answer: Ok(()),
        busy: None,
    };
    let Outcome {
        done,
        has_failed_repair,
        rest,
        stop,
    } = consigner_hosts::run(&tools, goal.clone(), options, args.dry_run, &mut terminal).await;
    *summary = Summary {
        is_changed: has_failed_repair || !done.is_empty(),
        done,
        planned: rest.steps,
        policy: Vec::new(),
        left: describe_remarks(&rest.left, &goal),
        notes: describe_remarks(&rest.notes, &goal),
    };
    terminal.answer?;
    if let Some(stop) = &stop {
        return Err(explain_stop(stop, &goal, summary.is_changed));
    }

    summary.left.extend(lacks_timer.map(|error| {
        format!("daily backups are not set up: {error}. To leave them as they are, add --skip {LOCALHOST}")
    }));
    if !args.dry_run {
        pending::clear(&args.dir, rest.misses_files, rest.misses_settings)?;
    }
    if !summary.done.is_empty() {
        summary.notes.extend(reminders(args, directory));
    }
    Ok(())
}

fn explain_stop(stop: &Stop, goal: &Goal, has_acted: bool) -> JobError {
    let at_step = |step: &Step, reason: &str| {
        stopped(
            &format!(
                "stopped at this step for {}: {step}\n{reason}",
                step.place()
            ),
            true,
        )
    };
    match stop {
        Stop::NotApproved => failed(UNCHANGED),
        Stop::Refused(refusal) => stopped(&describe_refusal(refusal, goal), has_acted),
        Stop::Locked(host) => {
            let reason = format!(
                "another `consigner apply` is at work on {host}. Wait for it, and then use its \
                 copy of the directory. The lock of a run that was cut off ends within a minute"
            );
            stopped(&reason, has_acted)
        }
        Stop::StepFailed(step, error) => at_step(step, &error.to_string()),
        Stop::StepUndone(step) => at_step(
            step,
            "it was done, and is due again. Does another tool manage these machines?",
        ),
        Stop::Failed(error) => stopped(&error.to_string(), true),
    }
}

/// The reason, which may hold a machine's words, and what the run has left behind.
pub(crate) fn stopped(reason: &str, may_have_acted: bool) -> JobError {
    let end = if may_have_acted { GOES_ON } else { UNCHANGED };
    failed(join_escaped(
        &reason.lines().chain([end]).collect::<Vec<_>>(),
    ))
}

fn reminders(args: &ApplyArgs, directory: &Directory<'_>) -> Vec<String> {
    let mut notes = vec![format!(
        "Put a copy of {} into your safe, and replace any other copy of it or of an administrator's folder",
        args.dir.display()
    )];
    let unknown = directory.clients_without_host();
    if !unknown.is_empty() {
        notes.push(format!(
            "Bring the folders of {} to their machines, and the folder haproxy to any HAProxy \
             there. For a sidecar, name the machine with `consigner init update --client NAME=HOST`",
            unknown.join(", ")
        ));
    }
    notes
}

fn skip_machines(goal: &mut Goal, hosts: &[String], has_timer: bool) -> CommandResult<()> {
    for host in hosts {
        let count = goal.targets.len();
        goal.targets.retain(|service, target| {
            matches!(service, Service::Node(_)) || !target.host.eq_ignore_ascii_case(host)
        });
        let is_for_timer = has_timer && host.eq_ignore_ascii_case(LOCALHOST);
        if goal.targets.len() == count && !is_for_timer {
            return Err(usage(format!(
                "--skip {host}: the directory has no sidecar or balancer there, and a node cannot be skipped"
            )));
        }
    }
    Ok(())
}

impl ApplyArgs {
    /// What is done on the machines, if anything.
    const fn scope(&self) -> Option<Scope> {
        match self.only {
            None => Some(Scope::All),
            Some(Part::Files) => Some(Scope::Files),
            Some(Part::Settings) => Some(Scope::Settings),
            Some(Part::Joins) => Some(Scope::Joins),
            Some(Part::Pools) => None,
        }
    }

    fn options(
        &self,
        scope: Scope,
        goal: &Goal,
        has_threshold_keys: bool,
    ) -> CommandResult<Options> {
        if self.restart && !scope.has_restarts() {
            return Err(usage(
                "--restart goes with no other part than `--only settings`",
            ));
        }
        Ok(Options {
            scope,
            package: self.package(scope)?,
            restart: goal
                .nodes
                .iter()
                .filter(|_| self.restart)
                .map(|node| node.id)
                .collect(),
            repair: self.repair(scope, has_threshold_keys)?,
            form: self.waivers.form,
            overwrite: self.waivers.overwrite,
            allow_pause: self.waivers.allow_pause,
            allow_too_few_holders: self.waivers.allow_too_few_holders,
        })
    }

    fn package(&self, scope: Scope) -> CommandResult<Option<Package>> {
        let file = match &self.package[..] {
            [] => return Ok(None),
            [file] => file,
            several => return Err(usage(format!("--package: name only one of {several:?}"))),
        };
        let unusable = |error: String| usage(format!("--package {}: {error}", file.display()));
        std::fs::File::open(file).map_err(|error| unusable(error.to_string()))?;

        let content = (scope == Scope::All).then(|| Content::of(file)).transpose();
        Ok(Some(Package {
            file: file.clone(),
            content: content.map_err(|error| unusable(error.to_string()))?,
            may_downgrade: self.waivers.allow_downgrades,
        }))
    }

    fn repair(&self, scope: Scope, has_threshold_keys: bool) -> CommandResult<Repair> {
        // The `join.sh` in directories of 0.5.0 relies on a repair after `--only joins`.
        let is_requested =
            self.repair.supply.fresh_shares || (has_threshold_keys && scope == Scope::Joins);
        if self.repair.given.is_empty() && !is_requested {
            return Ok(Repair::IfNeeded);
        }
        if !has_threshold_keys || !scope.has_joins() {
            return Err(usage(
                "leave out the flags of `keys repair`: they are only for a change of hosts with threshold keys",
            ));
        }
        Ok(if is_requested {
            Repair::Always
        } else {
            Repair::IfNeeded
        })
    }
}
