//! Compares what a command has done and said with the truth.

use super::cast::{Cast, NEWER, OWN, Role};
use super::lab::{Lab, Said};
use super::scenes::{Changed, Claim, Scene};
use super::truth::{Fact, Probe, Truth, allows, silences};
use consigner_rules::interchange::Interchange;
use consigner_rules::slashing::History;
use consigner_rules::{Epoch, HistoryImport};
use consigner_wire::path;
use serde_json::Value;

pub struct Judge<'a> {
    pub lab: &'a Lab,
    pub scene: &'a Scene,
    pub cast: &'a Cast,
    pub said: &'a Said,
    pub before: &'a Truth,
    /// What this run of the command has met. A failed run may have changed it since `before`.
    pub met: &'a Truth,
    pub after: &'a Truth,
    /// The truth after an honest run, unless this is that run.
    pub honest: Option<&'a Truth>,
}

type Verdict = Result<(), String>;

fn require(holds: bool, fault: &str) -> Verdict {
    holds.then_some(()).ok_or_else(|| fault.to_owned())
}

impl Judge<'_> {
    pub async fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for role in self.cast.keys.keys().copied() {
            let mut verdicts = vec![self.check_effects(role), self.check_departure(role)];
            if self.said.is_success() {
                verdicts.push(self.check_success(role));
                for claim in self.scene.claims {
                    verdicts.push(self.check_claim(*claim, role).await);
                }
            }
            let failed = verdicts.into_iter().filter_map(Result::err);
            faults.extend(failed.map(|fault| format!("{role:?} {fault}")));
        }

        if let Some(change) = self.scene.changes.filter(|_| self.said.is_success()) {
            faults.extend(self.check_change(change).await.err());
        }
        if self.after.invented != self.before.invented {
            faults.push("an honest holder has a record of an invented key".to_owned());
        }
        faults
    }

    /// Holds whatever the exit code is.
    fn check_effects(&self, role: Role) -> Verdict {
        let Self { before, after, .. } = self;
        let may_sign = before.can_sign(role) || self.scene.arriving.contains(&role);
        require(may_sign || !after.can_sign(role), "has begun to sign")?;
        if before.has(role, Fact::Whole) {
            require(
                after.has(role, Fact::Whole) || self.is_complete(role),
                "is neither whole nor split",
            )?;
        }

        let signs_twice = |truth: &Truth| {
            truth.can_sign(role) && truth.has(role, Fact::Web3SignerSigns(Probe::Anything))
        };
        require(
            signs_twice(before) || !signs_twice(after),
            "has two signers",
        )?;

        let new = after.facts.difference(&before.facts);
        let new =
            new.filter(|fact| fact.0 == role && !self.honest.unwrap_or(after).facts.contains(fact));
        let new: Vec<_> = new.map(|(_, fact)| fact).collect();
        require(
            new.is_empty(),
            &format!("has what no honest run gives it: {new:?}"),
        )
    }

    /// The help of `keys` promises this for each key, even if others have failed.
    fn check_departure(&self, role: Role) -> Verdict {
        let is_promised = self.said.is_success() || self.scene.script.starts_with("keys ");
        if !is_promised || !matches!(self.status(role), "deleted" | "not_active" | "not_found") {
            return Ok(());
        }
        require(
            !self.after.can_sign(role),
            "is reported as gone, but can sign",
        )?;
        self.check_export(role)
    }

    fn check_success(&self, role: Role) -> Verdict {
        let after = self.after;
        if self.scene.newer.contains(&role) {
            require(
                self.refuses(role, NEWER),
                "signs a rival of what the operator has given",
            )?;
        }
        if role.has_signed() {
            let signs_there =
                Probe::rivals(OWN).map(|probe| after.has(role, Fact::Web3SignerSigns(probe)));
            require(
                self.refuses(role, OWN) && !signs_there.contains(&true),
                "signs a rival of its own",
            )?;
        }

        let is_there = after.has(role, Fact::Web3SignerSigns(Probe::Anything));
        if role == Role::Leaving {
            require(!after.can_sign(role), "was to leave, but can sign")?;
            return require(
                is_there || self.status(role) != "moved",
                "is reported as moved, but is not",
            );
        }
        let is_true = match self.status(role) {
            "duplicate" if after.dealing(role) != self.met.dealing(role) => false,
            "imported" | "duplicate" | "moved" => self.is_complete(role) && !is_there,
            "skipped" => !after.can_sign(role),
            "error" | "left" => false,
            _ => true,
        };
        require(
            is_true,
            &format!("is wrongly reported as {}", self.status(role)),
        )
    }

    async fn check_claim(&self, claim: Claim, role: Role) -> Verdict {
        let Self {
            lab, before, after, ..
        } = self;
        let belongs =
            (role.is_held() && role != Role::Leaving) || self.scene.arriving.contains(&role);
        match claim {
            Claim::Complete if belongs || after.can_sign(role) => require(
                self.is_complete(role),
                "lacks a share or its entry in the log",
            ),
            Claim::FreshShares if belongs => require(
                after.dealing(role) != before.dealing(role),
                "has its old shares",
            ),
            Claim::List if after.can_sign(role) => {
                require(!self.row(role).is_null(), "is not listed")
            }
            Claim::List => require(self.row(role).is_null(), "is listed, but is not here"),
            Claim::Export => self.check_export(role),
            Claim::Watermarks => self.check_watermarks(role),
            Claim::HighWatermark if belongs => {
                let marks = lab.get(2, path::WATERMARKS).await;
                require(marks["high_watermark"].is_object(), "has no high watermark")
            }
            Claim::Resumed => require(
                self.refuses(role, 1),
                "signs below the floor of the resumption",
            ),
            Claim::Complete | Claim::FreshShares | Claim::HighWatermark => Ok(()),
        }
    }

    async fn check_change(&self, change: Changed) -> Verdict {
        let lab = self.lab;
        match change {
            Changed::Backup => {
                let verify = lab.run("cluster backup verify out.json --passphrase-file PASSPHRASE");
                let has_one_key = verify.text.contains(" 1 threshold key");
                require(has_one_key, "the backup has a deleted key")
            }
            Changed::DataKey => {
                let keys = lab.get(2, path::DATA_KEYS).await;
                let mut keys = keys["data"].as_array().unwrap().iter();
                let is_new = |key: &Value| key["id"] == self.said.json["data_key"];
                require(keys.all(is_new), "an old data key is left")
            }
            Changed::Token(route) => self.lacks(route, &lab.token).await,
            Changed::Policy => self.lacks(path::POLICY, "third").await,
            Changed::Leader => {
                let status = lab.get(2, path::CLUSTER_STATUS).await;
                let leader = &status["nodes"][1]["status"]["leader"];
                require(*leader == 2, "another node leads")
            }
        }
    }

    /// Checks that an honest node does not have `word` in its answer.
    async fn lacks(&self, route: &str, word: &str) -> Verdict {
        let answer = self.lab.get(2, route).await.to_string();
        require(!answer.contains(word), &format!("{route} still has {word}"))
    }

    fn check_export(&self, role: Role) -> Verdict {
        let Self { lab, cast, .. } = self;
        let text = std::fs::read_to_string(lab.cluster.site.path("out.json")).unwrap_or_default();
        let file = Interchange::parse(text).map_err(|_| "has no readable history")?;
        require(
            file.check_genesis(&lab.root()).is_ok(),
            "has a history of another chain",
        )?;

        let mut next_signer = History::default();
        let is_own = |history: &HistoryImport| history.public_key == cast.keys[&role];
        if let Some(history) = file.reduce().into_iter().find(is_own) {
            next_signer.merge(&history);
        }
        if role == Role::Unknown {
            return require(next_signer == History::default(), "has an invented history");
        }

        let rivals = Probe::rivals(if role.has_signed() { OWN } else { 0 });
        let signs_twice = rivals
            .iter()
            .any(|probe| allows(next_signer, &probe.duty(lab, cast)));
        require(!signs_twice, "has a history that is too short")?;
        require(
            !silences(lab, cast, next_signer),
            "has a history that ends in the future",
        )
    }

    fn check_watermarks(&self, role: Role) -> Verdict {
        let row = self.row(role);
        require(
            (row["held"] == true) == role.is_held(),
            "is wrongly shown as held, or not",
        )?;

        let own = self.cast.marks(self.lab, OWN);
        let own = [own.slot, own.source, own.target].map(|mark| role.has_signed().then_some(mark));
        let shown = ["slot", "source_epoch", "target_epoch"]
            .map(|column| row[column].as_str()?.parse().ok());
        require(shown == own, "is shown with wrong watermarks")
    }

    fn refuses(&self, role: Role, epochs: Epoch) -> bool {
        let rivals = Probe::rivals(epochs).map(|probe| probe.duty(self.lab, self.cast));
        !rivals.iter().any(|duty| self.after.would_sign(role, duty))
    }

    fn is_complete(&self, role: Role) -> bool {
        self.after.dealing(role).is_some()
            && self.after.has(role, Fact::Logged)
            && !self.after.has(role, Fact::Whole)
    }

    /// What the command has printed about a key.
    fn row(&self, role: Role) -> &Value {
        let key = self.cast.keys[&role].to_string();
        let mut rows = self.said.json["data"].as_array().into_iter().flatten();
        rows.find(|row| row["pubkey"] == key)
            .unwrap_or(&Value::Null)
    }

    fn status(&self, role: Role) -> &str {
        self.row(role)["status"].as_str().unwrap_or_default()
    }
}
