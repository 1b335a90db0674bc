//! Brings a volume that an earlier release has written up to date.

use crate::exit::CommandResult;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::Context as _;
use consigner_client::job::failed;
use consigner_directory::batch;
use consigner_directory::update::{Changes, update};
use std::path::Path;

/// What 0.4.0 wrote into the shared settings. It turned the pause off for good, and for every node.
const RELEASED_SETTING: &str = "cluster: {pause-after-outage: false}";
const RELEASED_COMMENT: &str = ", and signing resumes by itself after any outage";

/// Takes [`RELEASED_SETTING`] out of the directory's shared settings and its nodes' folders.
pub(super) async fn restore_pause(dir: &Path) -> CommandResult<()> {
    let file = dir.join("shared.yaml");
    let shared = batch::read(&file)?;
    let kept: String = shared
        .split_inclusive('\n')
        .filter(|line| line.trim_end() != RELEASED_SETTING)
        .collect();
    let kept = kept.replace(RELEASED_COMMENT, "");
    if kept != *shared {
        durable::replace(&file, kept.as_bytes(), PUBLIC)
            .with_context(|| batch::write_error_context(&file))?;
    }

    // The plan has a copy of the settings, and is written last.
    let plan = batch::read(&dir.join("plan.json"))?;
    if plan.contains(RELEASED_SETTING)
        && !kept.contains(RELEASED_SETTING)
        && update(dir, &Changes::default(), &|_| ())
            .await?
            .has_edited_files
    {
        return Err(failed(format!(
            "files in {} were edited: `consigner init update` names them",
            dir.display()
        )));
    }
    Ok(())
}
