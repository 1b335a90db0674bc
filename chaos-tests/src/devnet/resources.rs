//! Samples the memory, descriptors and disk that the nodes use, once a slot.

use super::calendar::Calendar;
use crate::usage::{Usage, allocated_bytes};
use consigner_rules::Slot;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// What one running node uses, without its keyholder.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Sample {
    pub slot: Slot,
    pub node: u64,
    pub memory_kib: u64,
    pub descriptors: u64,
    pub disk_kib: u64,
}

pub(super) struct Sampler {
    samples: mpsc::Receiver<Sample>,
    task: JoinHandle<()>,
}

impl Sampler {
    pub fn start(
        calendar: Calendar,
        pids: watch::Receiver<BTreeMap<u64, u32>>,
        dirs: BTreeMap<u64, PathBuf>,
    ) -> Self {
        let (sender, samples) = mpsc::channel();
        let task = tokio::spawn(async move {
            loop {
                calendar.sleep_slots(1).await;
                let slot = calendar.slot();
                for sample in pids
                    .borrow()
                    .iter()
                    .filter_map(|(node, pid)| sample(slot, *node, *pid, &dirs[node]))
                {
                    let _run_is_over = sender.send(sample);
                }
            }
        });
        Self { samples, task }
    }

    pub fn stop(self) -> Vec<Sample> {
        self.task.abort();
        self.samples.try_iter().collect()
    }
}

/// `None` if the process has ended.
fn sample(slot: Slot, node: u64, pid: u32, data_dir: &Path) -> Option<Sample> {
    let usage = Usage::of(pid)?;
    Some(Sample {
        slot,
        node,
        memory_kib: usage.memory_kib,
        descriptors: usage.descriptors,
        disk_kib: allocated_bytes(data_dir) / 1024,
    })
}
