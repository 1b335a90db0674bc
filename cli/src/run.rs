//! `consigner run`: from file, environment and flags to a running node.

use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::platform::require_linux;
use crate::version::VERSION;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use consigner_client::job::usage;
use consigner_node::config::keys::{KEYS, Key};
use consigner_node::config::web3signer::{self, CommandLine};
use consigner_node::config::{
    self, ConfigError, FlagValue, Loaded, LogConfig, LogFormat, Settings,
};
use consigner_node::serve::{self, preflight};
use consigner_node::user::User;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use tokio::signal::unix::SignalKind;

/// `consigner run`.
#[derive(Debug, Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{WEB3SIGNER}{}", web3signer::help()))]
pub struct RunArgs {
    /// Configuration file; --config-file accepts a Consigner or a Web3Signer file
    #[arg(long, value_name = "FILE", env = "CONSIGNER_CONFIG", required = true)]
    config: Option<PathBuf>,
    /// Check the configuration and the files it names, then stop
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Stop when standard input ends; a supervisor holds the other end
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
    /// Continue after the error "state differs from the proposer's", by declaring this node's state
    /// correct up to this log index
    #[arg(long, value_name = "LOG_INDEX")]
    accept_digest: Option<u64>,
    #[command(flatten)]
    overrides: Overrides,
    #[arg(skip)]
    pub(super) web3signer: CommandLine,
    /// Whether the file comes from `--config` rather than from its variable.
    #[arg(skip)]
    pub(super) is_config_flag: bool,
}

impl RunArgs {
    pub(super) fn flags(&self) -> &[FlagValue] {
        &self.overrides.flags
    }
}

/// One flag for each key of the configuration.
#[derive(Debug)]
struct Overrides {
    flags: Vec<FlagValue>,
}

impl FromArgMatches for Overrides {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flag_value = |key: &'static Key| {
            Some(FlagValue {
                key,
                text: matches.get_one::<String>(key.path)?.clone(),
            })
        };
        Ok(Self {
            flags: KEYS.iter().filter_map(flag_value).collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Overrides {
    fn augment_args(command: Command) -> Command {
        command.args(KEYS.iter().map(|key| {
            let help = match key.default {
                Some("") | None => format!("{} [{}]", key.help, key.variable()),
                Some(default) => format!("{} [{}; default {default}]", key.help, key.variable()),
            };
            let arg = Arg::new(key.path)
                .long(key.flag())
                .value_name("VALUE")
                .help(help);
            arg.help_heading("Configuration (overrides file and environment)")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

const EXAMPLES: &str = "Examples:
  consigner run --config /etc/consigner/consigner.yaml
  consigner run --config consigner.yaml --dry-run             check, start nothing
  CONSIGNER_LOG_LEVEL=debug consigner run --config consigner.yaml

Flags override CONSIGNER_* variables, which override the file.

Exit codes: 0 clean shutdown, 1 failed but worth retrying (a file, mount or address may become available),
2 the configuration is invalid and must be fixed.";

const WEB3SIGNER: &str = "With CONSIGNER_STAND_IN=true and without --config, Web3Signer's command line is enough: one node forms itself in
/var/lib/consigner, and serves Web3Signer's port without authentication (docs/getting-started/try.md).

For any other node, Web3Signer's command line is accepted too, with or without the word `run`:
  consigner --config consigner.yaml --key-store-path=/keys eth2 --network=hoodi
With `eth2`, its WEB3SIGNER_* variables and its --config-file fill in what the configuration does not set. Options that are
not listed here are accepted with a note or refused with the reason (docs/reference/web3signer.md):";

/// For commands that start no node. The problems of a configuration are usage errors.
pub fn load_config(file: &Path) -> CommandResult<Loaded> {
    config::load_and_check(file).map_err(usage)
}

/// Logs why the node does not start, in its log format. Supervisors give up on exit code 2, so that
/// code is only for problems that cannot go away by themselves.
fn report_startup_error(settings: &Settings, error: &ConfigError) -> Exit {
    let problems = error.0.iter().map(ToString::to_string);
    let is_json = settings
        .text("log.format")
        .is_some_and(|format| format.eq_ignore_ascii_case("json"));

    // Both formats go through the log's queue, because a direct write could block forever and the
    // process would then never exit and be restarted.
    let format = if is_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    serve::logging::start(&LogConfig {
        level: "error".to_owned(),
        format,
    });

    if is_json {
        problems.for_each(|error| tracing::error!(error, "the node cannot run"));
    } else {
        problems.for_each(|problem| output::stderr_line(&problem));
    }

    if error.is_transient() {
        Exit::Failed
    } else {
        Exit::Usage
    }
}

/// Runs the command.
pub fn main(args: &RunArgs) -> CommandResult {
    if let Some(reason) = &args.web3signer.other_command {
        return Err(usage(reason));
    }

    let settings = {
        let environment: Vec<_> = config::environment().collect();
        web3signer::gather(
            args.config.as_deref(),
            args.is_config_flag,
            &environment,
            args.flags(),
            &args.web3signer,
        )
    };

    if args.dry_run {
        let user = User::this_process();
        return Ok(super::config::check(&settings, &user, false, false));
    }

    require_linux("run")?;
    node(args, &settings, runtime()?, Box::pin(async { Ok(()) }))
}

pub(super) fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
}

/// Runs a node until it stops or `beside` fails. `beside` begins once the node handles signals.
pub(super) fn node(
    args: &RunArgs,
    settings: &Settings,
    runtime: Runtime,
    beside: LocalBoxFuture<'_, CommandResult<()>>,
) -> CommandResult {
    // Resolve the configuration early, because metrics and the watchdog must be set up before any
    // other file is read. Errors are ignored here; the preflight reports them.
    let early_config = config::resolve(settings).ok().map(|loaded| loaded.config);
    // Install the metrics recorder before loading, because loaders set gauges that would otherwise
    // be lost.
    if early_config
        .as_ref()
        .is_some_and(|config| config.metrics.is_some())
    {
        consigner_net::prometheus::recorder();
    }

    let watchdog = early_config.as_ref().map(serve::watch_start).transpose()?;
    let loading = async {
        // A SIGHUP during startup must not end the process.
        let _hangup = tokio::signal::unix::signal(SignalKind::hangup());
        preflight::load(settings, &User::this_process()).await
    };
    // Boxed to avoid duplicated code; see `exit::run_async`.
    let mut prepared = match runtime.block_on(loading.boxed_local()) {
        Ok(prepared) => prepared,
        Err(error) => return Ok(report_startup_error(settings, &error)),
    };

    prepared.config.accept_digest = args.accept_digest;
    serve::logging::start(&prepared.config.log);
    for warning in settings.remarks.iter().chain(&prepared.warnings) {
        tracing::warn!("{warning}");
    }

    // These warnings concern slashing protection, so a quiet log level must not hide them.
    match prepared.config.log.level.as_str() {
        "error" => settings
            .warnings
            .iter()
            .for_each(|warning| tracing::error!("{warning}")),
        "off" => settings
            .warnings
            .iter()
            .for_each(|warning| output::stderr_line(warning)),
        _ => {}
    }

    let running = async {
        let node = serve::until_stopped(prepared, VERSION, watchdog, args.stop_with_stdin);
        tokio::select! {
            biased;
            result = node.boxed_local() => Ok(result),
            Err(error) = beside => Err(error),
        }
    };
    // Boxed to avoid duplicated code; see `exit::run_async`.
    let result = runtime.block_on(running.boxed_local());
    // Blocking tasks (a read of stdin, a pool) must not delay the exit.
    runtime.shutdown_background();

    // Reported in the node's log format, not as a command's error.
    let Err(error) = result? else {
        return Ok(Exit::Done);
    };
    tracing::error!(%error, "the node cannot run");
    Ok(Exit::Failed)
}
