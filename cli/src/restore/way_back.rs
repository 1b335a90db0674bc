//! Going back starts the old cluster's keys, which may have moved on while the restore stood still.

use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, JustifiedArgs};
use crate::exit::{CommandResult, failed, usage};
use crate::init::Directory;
use clap::{Args as _, Command, FromArgMatches as _};
use consigner_apply::restore::Plan;
use std::ffi::OsString;
use std::path::Path;

const INSTEAD: &str = "Or finish this restore without that key";

pub(super) struct WayBack<'a> {
    directory: &'a Directory<'a>,
    access: AccessArgs,
    beacon: BeaconArgs,
}

impl<'a> WayBack<'a> {
    pub fn new(
        directory: &'a Directory<'a>,
        dir: &Path,
        mut resume_flags: Vec<OsString>,
    ) -> CommandResult<Self> {
        resume_flags.retain(|it| it != "--yes");
        resume_flags.extend(["--dir".into(), dir.into()]);
        let command = JustifiedArgs::augment_args(Command::new("consigner restore"));
        let command = AccessArgs::augment_args(BeaconArgs::augment_args(command));
        let matches = command
            .no_binary_name(true)
            .try_get_matches_from(resume_flags)
            .map_err(usage)?;
        Ok(Self {
            directory,
            access: AccessArgs::from_arg_matches(&matches).map_err(usage)?,
            beacon: BeaconArgs::from_arg_matches(&matches).map_err(usage)?,
        })
    }

    pub async fn check(&self, plan: &Plan<'_>) -> CommandResult<()> {
        if plan.restarted.is_empty() {
            return Ok(());
        }

        let client = self.directory.admin_client()?;
        let beacons = self
            .beacon
            .connect_on(self.directory.network().as_ref(), &self.access, &client)
            .await?;
        let deleted = plan
            .restarted
            .iter()
            .find(|it| plan.deleted.contains(&it.public_key));
        if let Some(history) = deleted.filter(|_| !beacons.allow_live_keys) {
            return Err(failed(format!(
                "the old cluster would sign with {} again, which you have deleted. If its other signer has \
                 been stopped for two epochs, pass --allow-live-keys. {INSTEAD}",
                history.public_key
            )));
        }

        match beacons
            .live_beyond(plan.restarted.clone())
            .await?
            .pop_first()
        {
            Some((key, reason)) => Err(failed(format!(
                "the old cluster would sign with {key} again, but {reason}. {INSTEAD}"
            ))),
            None => Ok(()),
        }
    }
}
