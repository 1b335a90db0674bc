//! Finds audit logs from a data directory, a configuration, or a development cluster.

use crate::exit::CommandResult;
use crate::run::load_config;
use clap::Args;
use consigner_client::job::usage;
use consigner_dev::deployment::Deployment;
use consigner_storage::audit::Expect;
use std::path::{Path, PathBuf};

/// The subdirectory of a data directory that holds the audit log.
const AUDIT: &str = "audit";

#[derive(Debug, Clone, Args)]
pub(super) struct SourceArgs {
    /// A node's data directory, or a copy of its audit directory
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    pub(super) data_dir: Option<PathBuf>,
    /// A node's configuration file, which names its audit directory
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
}

/// One audit log.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// A label such as `node 1`; set only for a development cluster.
    pub(super) name: Option<String>,
    pub(super) dir: PathBuf,
    /// The node and cluster that should have written the log, as far as the flags specify them.
    pub(super) expect: Expect,
}

impl SourceArgs {
    /// The log that the flags name, or else those of all nodes in `dev_dir`, a directory of
    /// `consigner dev`.
    pub(super) fn locate(&self, dev_dir: Option<&Path>) -> CommandResult<Vec<Source>> {
        if let Some(dir) = &self.data_dir {
            let audit_subdir = dir.join(AUDIT);
            return Ok(vec![Source {
                dir: if audit_subdir.is_dir() {
                    audit_subdir
                } else {
                    dir.clone()
                },
                ..Source::default()
            }]);
        }

        if let Some(file) = &self.config {
            let config = load_config(file)?.config;
            let Some(audit) = config.audit else {
                return Err(usage(format!(
                    "{}: audit.enabled is false; this node keeps no audit log",
                    file.display()
                )));
            };

            let expect = Expect {
                node: Some(config.node.id),
                cluster: Some(config.cluster_id.0),
                files_max: Some(audit.files_max),
                ..Expect::default()
            };
            return Ok(vec![Source {
                name: None,
                dir: audit.dir,
                expect,
            }]);
        }

        let dev_dir = dev_dir.ok_or_else(|| {
            usage(
                "no audit log specified: use --data-dir DIR, --config FILE, or --dir of \
                 `consigner dev`",
            )
        })?;
        if consigner_directory::is_init_directory(dev_dir) {
            return Err(usage(
                "each node keeps its audit log on its own host: run this command on that host, \
                 with --config /etc/consigner/consigner.yaml. To investigate a single duty, use \
                 `consigner history explain`, which queries all nodes",
            ));
        }

        let deployment = Deployment::read(dev_dir).map_err(usage)?;
        let sources = deployment.nodes.iter().map(|node| Source {
            name: Some(format!("node {}", node.id)),
            dir: node.data_dir.join(AUDIT),
            expect: Expect {
                node: Some(node.id),
                ..Expect::default()
            },
        });
        Ok(sources.collect())
    }
}
