//! One of four hosts lies to the operator's commands, and the test has no list of lies. It runs
//! each scene honestly, records what that host answers by its API and over SSH, and runs it again for
//! each mechanical change to those answers. Whatever the change:
//!
//! 1. the holders would sign nothing that they refuse both before the command and after an honest
//!    run, and the host's word is not written to them;
//! 2. exit code 0 means that what the command has printed about keys is true;
//! 3. once that host is replaced, a plain repair succeeds.
//!
//! No command can know whether the lying host has kept or erased its own share. So "every holder"
//! means the honest ones, and the liar is taken to sign anything.

#![expect(
    clippy::print_stdout,
    reason = "a failed test shows what the operator saw"
)]

mod cast;
mod change;
mod choice;
mod exchange;
mod hosts;
mod judge;
mod lab;
mod liar;
mod scenes;
mod ssh;
mod text;
mod trial;
mod truth;
mod web3signer;

use cast::Role;
use change::Words;
use choice::Choice;
use lab::{LONG_SLOT_MS, Lab, SHORT_SLOT_MS};
use liar::Lie;
use scenes::Scene;
use std::time::Instant;
use trial::{Outcome, Reference, Trial};

/// Holders never forget a key, and commands ask about all of them, so a cluster gets slower.
const KEYS_MAX: usize = 150;

/// A restore reads the disks of all earlier clusters.
const RESTORES_MAX: usize = 5;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn no_command_believes_one_host() {
    let choice = Choice::from_environment();
    play_all(&choice, &choice.scenes(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, iproute2, HAProxy and curl"]
async fn no_job_on_machines_believes_one_host() {
    let choice = Choice::from_environment();
    let scenes = choice.scenes(true);
    if ssh::is_on_machines() || scenes.is_empty() {
        return play_all(&choice, &scenes).await;
    }
    print!("{}", ssh::rerun_on_machines(&choice.variables()));
}

async fn play_all(choice: &Choice, scenes: &[&'static Scene]) {
    let mut run = Run::default();
    let mut words = Words::default();
    let mut tried = 0;

    for scene in scenes {
        let began = Instant::now();
        run.prepare(scene).await;
        let lies = run.reference.as_ref().unwrap().recording.lies(&mut words);
        let total = lies.len();
        assert!(total > 0, "{} does not call the first host", scene.name);

        let lies = choice.among(scene, lies);
        for lie in &lies {
            run.prepare(scene).await;
            run.play(scene, Some(lie)).await;
        }
        tried += lies.len();
        println!(
            "{}: {} of {total} lies in {:.0?}",
            scene.name,
            lies.len(),
            began.elapsed()
        );
    }
    run.replace_liar().await;

    assert!(
        run.failures.is_empty(),
        "to repeat a trial, put its name into CONSIGNER_LIES_ONLY:\n{}",
        run.failures.join("\n")
    );
    assert!(tried > 0 || scenes.is_empty(), "no lie was chosen");
}

#[derive(Default)]
struct Run {
    lab: Option<Lab>,
    /// The last one, unless it has broken the cluster.
    trial: Option<Trial>,
    reference: Option<Reference>,
    failures: Vec<String>,
}

impl Run {
    /// Provides a fit cluster, and an honest run of the scene on it.
    async fn prepare(&mut self, scene: &'static Scene) {
        let slot_ms = if scene.roles.contains(&Role::Voting) {
            SHORT_SLOT_MS
        } else {
            LONG_SLOT_MS
        };
        if self.lab.as_ref().is_some_and(|lab| {
            lab.slot_ms != slot_ms || lab.used_keys.len() > KEYS_MAX || lab.restores > RESTORES_MAX
        }) {
            self.replace_liar().await;
        }

        if self.trial.is_none() {
            self.lab = Some(match self.lab.take() {
                Some(lab) => lab.renew(slot_ms).await,
                None => Lab::new(slot_ms).await,
            });
        }
        if self
            .trial
            .as_ref()
            .is_none_or(|trial| trial.scene.name != scene.name)
        {
            let reference = self.play(scene, None).await;
            self.reference = Some(reference.expect("the honest run has broken the cluster"));
        }
    }

    async fn play(&mut self, scene: &'static Scene, lie: Option<&Lie>) -> Option<Reference> {
        let lab = self.lab.as_mut().unwrap();
        if let Some(old) = self
            .trial
            .take_if(|trial| trial.scene.name != scene.name || !trial.is_fresh(lab))
        {
            old.clear(lab).await;
        }
        let mut trial = match self.trial.take() {
            Some(trial) => trial,
            None => Trial::set_up(lab, scene).await,
        };

        let outcome = trial.play(lab, lie.zip(self.reference.as_ref())).await;
        self.trial = (!outcome.is_broken).then_some(trial);
        let lie = lie.map_or_else(|| "no lie".to_owned(), ToString::to_string);
        self.report(&format!("{}: {lie}", scene.name), &outcome);
        outcome.reference
    }

    async fn replace_liar(&mut self) {
        let Some(trial) = self.trial.take() else {
            return;
        };
        let name = format!("the replacement after {}", trial.scene.name);
        let outcome = trial.replace_liar(self.lab.as_mut().unwrap()).await;
        self.report(&name, &outcome);
    }

    fn report(&mut self, name: &str, outcome: &Outcome) {
        if outcome.faults.is_empty() {
            return;
        }
        let failure = format!("'{name}': {}", outcome.faults.join("; "));
        println!("FAULT {failure}\n{}", outcome.text);
        self.failures.push(failure);
    }
}
