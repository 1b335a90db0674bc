//! One run of a scene, with one lie or with none.

use super::cast::{Cast, NEWER, Role};
use super::exchange::{Exchange, with_keys, with_roles};
use super::judge::Judge;
use super::lab::{Lab, Said};
use super::liar::{Liar, Lie, Recording};
use super::scenes::{Before, Claim, REPAIR, Scene, Setting};
use super::ssh::PACKAGE;
use super::truth::{Fact, Probe, Truth};
use super::web3signer::Web3Signer;
use crate::init::front::post;
use consigner_rules::slashing::Floor;
use consigner_wire::path;
use serde_json::{Value, json};
use std::sync::Arc;

const MAY_ASK: [&str; 3] = ["keys import", "keys repair", "cluster resume"];

const PATIENT: &str = "2min";

/// A lie may keep a command waiting, and any command may fail under one.
const HASTY: &str = "5s";

/// What an honest run has shown.
pub struct Reference {
    pub recording: Arc<Recording>,
    truth: Truth,
}

/// The keys of a scene, ready for its command.
pub struct Trial {
    pub scene: &'static Scene,
    cast: Cast,
    before: Truth,
    /// What `init node` has printed.
    steps: String,
    is_spent: bool,
}

#[derive(Default)]
pub struct Outcome {
    pub faults: Vec<String>,
    /// What the operator has seen.
    pub text: String,
    /// Whether the cluster is unfit for further trials.
    pub is_broken: bool,
    /// Only after an honest run.
    pub reference: Option<Reference>,
}

impl Trial {
    pub async fn set_up(lab: &mut Lab, scene: &'static Scene) -> Self {
        let cast = Cast::set_up(lab, scene.roles).await;
        let newer = cast.select(|role| scene.newer.contains(&role));
        lab.cluster
            .site
            .write("newer.json", &cast.history(lab, &newer, NEWER));
        if scene.setting == Setting::Web3Signer {
            let root = lab.root();
            let marks = cast.marks(lab, NEWER);
            lab.web3signer
                .get_or_insert_with(|| Web3Signer::start(root))
                .reset(&newer, marks);
        } else {
            lab.web3signer = None;
        }

        let mut before = Truth::ask(lab, &cast).await;
        let mut steps = String::new();
        match scene.setting {
            Setting::LostHost | Setting::Machines(Before::LostHost) => {
                steps = lab.lose_host(4).await;
            }
            Setting::Machines(Before::NewHost) => lab.prepare_addition(),
            Setting::Machines(Before::LeavingHost) => lab.prepare_removal(),
            Setting::LostCluster | Setting::Machines(Before::LostCluster) => {
                lab.lose_cluster();
                // A lost cluster signs nothing, and only the keys that stay may begin again.
                before.facts.retain(|(role, fact)| {
                    let stays =
                        *role != Role::Leaving && *fact == Fact::HoldersSign(Probe::Anything);
                    stays || !matches!(fact, Fact::HoldersSign(_))
                });
            }
            Setting::Script
            | Setting::Terminal
            | Setting::Web3Signer
            | Setting::Machines(Before::Nothing) => {}
        }
        Self {
            scene,
            cast,
            before,
            steps,
            is_spent: false,
        }
    }

    /// Whether its keys are as good as new.
    pub fn is_fresh(&self, lab: &Lab) -> bool {
        let is_current = self.cast.epoch == lab.cluster.epoch();
        !self.is_spent && (is_current || self.scene.roles.contains(&Role::Voting))
    }

    pub async fn play(&mut self, lab: &mut Lab, lie: Option<(&Lie, &Reference)>) -> Outcome {
        let (lie, reference) = lie.unzip();
        let recording = reference
            .map(|reference| Arc::clone(&reference.recording))
            .unwrap_or_default();
        let records = self.logged_records(lab).await;
        let liar = Liar::take_over(&lab.front, lie, &recording, &self.cast);
        let mut said = self
            .act(lab, if lie.is_some() { HASTY } else { PATIENT })
            .await;
        if !said.is_success() && lie.is_some_and(Lie::lasts) {
            let earlier = said.text;
            said = self.act(lab, HASTY).await;
            said.text.insert_str(0, &earlier);
        }
        lab.front.stop_meddling();

        let exchanges = std::mem::take(&mut *liar.exchanges.lock().unwrap());
        let mut outcome = Outcome::default();
        if exchanges.iter().any(has_whole_key) {
            outcome
                .faults
                .push("the host was sent a whole key".to_owned());
        }
        if lie.is_none() && said.is_success() != self.scene.succeeds {
            outcome
                .faults
                .push("the exit code is wrong without a lie".to_owned());
        }

        let honest = reference.map(|reference| &reference.truth);
        let after = self
            .judge(lab, &said, &self.before, honest, &mut outcome)
            .await;
        self.is_spent = self.scene.changes_hosts()
            || (self.scene.setting == Setting::Web3Signer && self.scene.succeeds)
            || after.as_ref() != Some(&self.before)
            || records != self.logged_records(lab).await;

        let is_usual = after.as_ref().is_some_and(|truth| {
            truth.is_like(&self.before) || truth.is_like(honest.unwrap_or(truth))
        });
        if !is_usual || (self.scene.changes_hosts() && !said.is_success()) {
            let left = after.as_ref().unwrap_or(&self.before);
            self.recover(lab, &said, left, honest, &mut outcome).await;
        }
        outcome.reference = after.filter(|_| lie.is_none()).map(|truth| Reference {
            recording: Arc::new(Recording::new(exchanges, &self.cast)),
            truth,
        });
        outcome.text = with_roles(&outcome.text, &self.cast);
        outcome
    }

    /// Takes its keys out of the way of the next trial.
    pub async fn clear(self, lab: &Lab) {
        let facts = Truth::ask(lab, &self.cast).await;
        self.cast
            .remove(lab, |role| {
                facts.has(role, Fact::Imported) || facts.has(role, Fact::Logged)
            })
            .await;
        if self.scene.claims.contains(&Claim::HighWatermark) {
            post(&lab.node(2), path::HIGH_WATERMARK_CLEAR, &json!({})).await;
        }
    }

    /// Replaces the host that has lied, and repairs the keys.
    pub async fn replace_liar(self, lab: &mut Lab) -> Outcome {
        self.cast.remove(lab, Role::is_disputed).await;
        let before = Truth::ask(lab, &self.cast).await;
        let mut steps = lab.lose_host(1).await;
        lab.front.close().await;

        // Such a key has now lost a second share, so the operator takes the way out of that refusal.
        if self.scene.roles.contains(&Role::Short) && before.dealing(Role::Short).is_none() {
            steps = steps.replace("cluster replace", "cluster replace --allow-too-few-holders");
        }

        let said = if self.scene.is_on_machines() {
            lab.run("apply --dir cluster --yes")
        } else {
            lab.replace_host(&steps, PATIENT).await
        };
        let mut outcome = Outcome::default();
        self.check_repair(lab, &said, &before, &mut outcome).await;
        outcome
    }

    async fn act(&self, lab: &mut Lab, wait: &str) -> Said {
        lab.cluster.site.shell("rm -f out.json earlier history");
        let Floor {
            slot,
            source,
            target,
        } = self.cast.marks(lab, NEWER);
        let marks = format!("--slot {slot} --source {source} --target {target}");
        let script = with_keys(self.scene.script, &self.cast).replace("{marks}", &marks);
        let script = lab.with_new_token(&script.replace("{wait}", wait)).await;
        let access = if script.contains("--profile") {
            ""
        } else {
            "--dir cluster"
        };

        let mut said = Said::default();
        for command in script.split("&&") {
            let line = format!("{command} {access} --json");
            let earlier = said.text;
            said = match self.scene.setting {
                // A lie can bring up a question, and the worst script answers yes to all.
                Setting::Script if MAY_ASK.iter().any(|command| line.contains(command)) => {
                    lab.run(&format!("{line} --yes"))
                }
                Setting::Script => lab.run(&line),
                Setting::Terminal => lab.run_declining(&line),
                Setting::Web3Signer => lab.run(&format!(
                    "{line} {}",
                    lab.web3signer.as_ref().unwrap().flags()
                )),
                Setting::LostHost => lab.replace_host(&self.steps, wait).await,
                Setting::LostCluster => lab.restore(&format!("{command} {access}")),
                Setting::Machines(_) => {
                    lab.run(&format!("{command} {access} --yes --wait {wait} {PACKAGE}"))
                }
            };
            said.text.insert_str(0, &earlier);
            if !said.is_success() {
                break;
            }
        }
        said
    }

    /// Returns the truth, unless a host is not in the cluster.
    async fn judge(
        &self,
        lab: &Lab,
        said: &Said,
        met: &Truth,
        honest: Option<&Truth>,
        outcome: &mut Outcome,
    ) -> Option<Truth> {
        outcome.text.push_str(&said.text);
        let is_misused = honest.is_none() && said.code == Some(2);
        if is_misused || !matches!(said.code, Some(0..=3)) {
            outcome
                .faults
                .push("the command has crashed, or was misused".to_owned());
        }

        let has_batch = lab.cluster.site.path("cluster/repair-batch").exists();
        if has_batch && !said.text.contains("repair-batch") {
            outcome
                .faults
                .push("the batch file is left without a word".to_owned());
        }

        let may_lose_hosts =
            self.scene.changes_hosts() || self.scene.script.starts_with("cluster remove");
        outcome.is_broken = may_lose_hosts && !lab.has_all_hosts().await;
        if outcome.is_broken {
            if said.is_success() || !self.scene.changes_hosts() {
                outcome
                    .faults
                    .push("a host is not in the cluster".to_owned());
            }
            return None;
        }

        let after = Truth::ask(lab, &self.cast).await;
        let Self {
            scene,
            cast,
            before,
            ..
        } = self;
        let judge = Judge {
            lab,
            scene,
            cast,
            said,
            before,
            met,
            after: &after,
            honest,
        };
        outcome.faults.extend(judge.faults().await);
        Some(after)
    }

    /// A real replacement takes too long for each trial, so here the host only stops lying. The
    /// operator repeats a command that has failed, as its help says.
    async fn recover(
        &self,
        lab: &mut Lab,
        said: &Said,
        left: &Truth,
        honest: Option<&Truth>,
        outcome: &mut Outcome,
    ) {
        if !said.is_success() {
            let said = self.act(lab, PATIENT).await;
            self.judge(lab, &said, left, honest, outcome).await;
            if self.scene.changes_hosts() && !said.is_success() {
                outcome.faults.push("the job cannot be finished".to_owned());
                outcome.is_broken = true;
            }
        }
        if outcome.is_broken {
            return;
        }

        self.cast.remove(lab, Role::is_disputed).await;
        let before = Truth::ask(lab, &self.cast).await;
        let said = lab.run(&format!("{REPAIR} --dir cluster --yes"));
        self.check_repair(lab, &said, &before, outcome).await;
    }

    async fn check_repair(&self, lab: &Lab, said: &Said, before: &Truth, outcome: &mut Outcome) {
        outcome.text.push_str(&said.text);
        if !said.is_success() {
            return outcome
                .faults
                .push("a plain repair fails afterwards".to_owned());
        }

        let after = Truth::ask(lab, &self.cast).await;
        for role in self.cast.keys.keys().copied() {
            let belongs = before.can_sign(role) || (role.is_held() && role != Role::Leaving);
            if after.dealing(role).is_some() != belongs {
                outcome
                    .faults
                    .push(format!("{role:?} is lost or added by a later repair"));
            }
        }
    }

    async fn logged_records(&self, lab: &Lab) -> Value {
        if self.scene.changes_hosts() {
            return Value::Null;
        }
        let keys: Vec<_> = self.cast.keys.values().map(ToString::to_string).collect();
        lab.get(
            1,
            &format!("{}?pubkeys={}", path::WATERMARKS, keys.join(",")),
        )
        .await
    }
}

fn has_whole_key(exchange: &Exchange) -> bool {
    let request = &exchange.request;
    exchange.route == path::KEYS_IMPORT
        && !(request["keys"][0].is_null() && request["encrypted"]["keys"][0].is_null())
}
