//! Seals and erases the secrets on a host.
//!
//! Earlier steps may have moved the files, so these steps survey the host again and do not rely on the plan's facts.

use super::{Actor, Entry, pack};
use crate::facts::ServiceFacts;
use crate::findings::Remark;
use crate::plan::Delivery;
use crate::plan::erasure::Erasure;
use crate::plan::sealing::{Disposal, spare_copies};
use crate::remote::{LONG_TASK_TIMEOUT, Login};
use crate::survey::look_at;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_directory::goal::{Goal, KEYHOLDER_FOLDER, KEYHOLDER_KEY, MASTER_KEY, Service};

/// Seals or erases the plain copies of the master keys that nothing on `host` reads.
pub async fn seal_spare_copies(login: &Login, goal: &Goal, host: &str) -> Result<()> {
    let found = look_at(login, goal, host, &ANY_NODE).await?;
    dispose(login, host, &spare_copies(goal, &found)).await
}

/// Stands for whichever node a host has. The id does not matter, because all nodes use the same folders.
const ANY_NODE: Service = Service::Node(0);

async fn dispose(login: &Login, host: &str, files: &[(Disposal, String)]) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let lines = files.iter().map(|(disposal, path)| match disposal {
        Disposal::Seal => format!("seal {path}\n"),
        Disposal::Erase => format!("erase {path}\n"),
    });
    let input = lines.collect::<String>().into_bytes();
    login
        .task(host, &ANY_NODE, &["dispose"], &input, LONG_TASK_TIMEOUT)
        .await
        .map(drop)
}

impl Actor<'_> {
    /// Sends the delivery's master key, if any, to a keyholder that has its own unit. `task` is `put` or `try`.
    pub(super) async fn give_keyholder_key(
        &self,
        node: &Service,
        task: &str,
        delivery: &Delivery,
    ) -> Result<()> {
        let Some(name) = &delivery.keyholder_key else {
            return Ok(());
        };
        let key = self.goal.master_keys.iter().find(|key| key.name == *name);
        let entry = Entry {
            name: MASTER_KEY,
            content: &key.context("no such master key")?.content,
            access: "root root 0400".to_owned(),
            is_sealed: delivery.sealed.iter().any(|path| path == KEYHOLDER_KEY),
        };
        self.task_with(node, &["keyholder", task], &pack(&[entry]))
            .await
    }

    /// Whether this restart or an interrupted one changes the keyholder's key.
    pub(super) fn changes_keyholder(found: &ServiceFacts, delivery: &Delivery) -> bool {
        let former = format!("{KEYHOLDER_FOLDER}/.former/");
        delivery.keyholder_key.is_some()
            || found.stored.keys().any(|path| path.starts_with(&former))
    }

    /// Erases the secrets of node `id` once the cluster confirms that the node has left, and that the others can sign.
    ///
    /// The host is often lost, so the erasure is tried only once, and its failure is only a remark.
    pub(super) async fn erase(&mut self, id: u64, host: &str) -> Result<()> {
        self.await_cluster(|cluster| {
            if cluster.leader.is_none() || cluster.members.contains_key(&id) {
                bail!("the cluster does not confirm that node {id} has left");
            }
            if cluster.may_need_former_holders {
                bail!("not all holders confirm their shares");
            }
            let signs = self.capacity_to_keep(cluster).may_stop(&[]);
            signs.context("the other nodes do not sign with every key")
        })
        .await?;

        match self.erase_files(id, host).await {
            Ok(kept) if kept.is_empty() => {}
            Ok(files) => self.notes.push(Remark::OnlyCopies {
                node: id,
                host: host.to_owned(),
                files,
            }),
            Err(error) => self.notes.push(Remark::NotErased {
                node: id,
                host: host.to_owned(),
                error,
            }),
        }
        Ok(())
    }

    /// Stops the node and erases its secrets. Returns the files that were kept because they may be the only copy.
    async fn erase_files(&self, id: u64, host: &str) -> Result<Vec<String>> {
        let goal = self.goal;
        let passwordless = self.tools.login.without_password();
        let login = if goal.has_node_on(host) {
            &self.tools.login
        } else {
            &passwordless
        };

        let look = async || -> Result<Erasure> {
            let found = look_at(login, goal, host, &Service::Node(id)).await?;
            Ok(Erasure::of(goal, id, &found))
        };
        let mut erasure = look().await?;
        if erasure.is_installed {
            // A node's files are final only once it has stopped.
            login.data_task(goal, host, &["stop"], &[]).await?;
            erasure = look().await?;
        }

        let files = erasure
            .files
            .into_iter()
            .map(|path| (Disposal::Erase, path));
        dispose(login, host, &files.collect::<Vec<_>>()).await?;
        // The remaining files are moved last, because a repeated run recognizes the node by its settings.
        if erasure.is_installed {
            login.set_aside(goal, host, "").await?;
            login
                .data_task(goal, host, &["date-old-files"], &[])
                .await?;
        }
        Ok(erasure.kept.into_iter().collect::<Vec<_>>())
    }
}
