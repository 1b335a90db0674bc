//! Whether memory and open files level off during a soak.

use crate::duties::Error;
use crate::duties::site::Site;
use crate::duties::summary::{Peaks, Resource};
use crate::fleet::process::only_child;
use crate::invariants::Violation;
use crate::usage::{Usage, allocated_bytes};
use std::collections::BTreeMap;

/// In a shorter run, the first half may end before pools and caches have filled.
const JUDGED_SLOTS_MIN: usize = 150;

/// How far the last quarter's peak may lie above that of the first half. A fault raises the peaks,
/// and the faults of two quarters differ.
const GROWTH_PERCENT_MAX: u64 = 25;

/// The highest use by any process of each kind, in each slot.
#[derive(Default)]
pub(super) struct Levels(BTreeMap<(Resource, &'static str), Vec<u64>>);

impl Levels {
    pub fn sample(&mut self, site: &Site<'_>) -> Result<(), Error> {
        let nodes = site.fleet.founders().into_iter();
        let nodes = nodes.map(|id| site.fleet.node(id));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let pids = || nodes.iter().map(|node| node.pid());

        self.sample_processes("node", pids());
        self.sample_processes("keyholder", pids().filter_map(only_child));
        self.sample_processes("sidecar", site.sidecar_pids());

        let dirs = nodes.iter().map(|node| node.config().data());
        let sizes = dirs.map(|dir| allocated_bytes(&dir) / 1024);
        self.push(Resource::DiskKib, "node", sizes);
        Ok(())
    }

    fn sample_processes(&mut self, process: &'static str, pids: impl Iterator<Item = u32>) {
        let usages: Vec<_> = pids.filter_map(Usage::of).collect();
        let memory = usages.iter().map(|usage| usage.memory_kib);
        let files = usages.iter().map(|usage| usage.descriptors);
        self.push(Resource::MemoryKib, process, memory);
        self.push(Resource::OpenFiles, process, files);
    }

    fn push(&mut self, resource: Resource, process: &'static str, of: impl Iterator<Item = u64>) {
        let samples = self.0.entry((resource, process)).or_default();
        samples.push(of.max().unwrap_or_default());
    }

    pub fn peaks(&self) -> Vec<Peaks> {
        let peaks = self.0.iter().map(|(&(resource, process), samples)| {
            let quarters = std::array::from_fn(|quarter| {
                let part = quarter * samples.len() / 4..(quarter + 1) * samples.len() / 4;
                samples[part].iter().copied().max().unwrap_or_default()
            });
            Peaks {
                process,
                resource,
                quarters,
            }
        });
        peaks.collect()
    }

    /// Disks are only reported: an hour is too short for them to level off.
    pub fn check(&self) -> Vec<Violation> {
        if self.0.values().any(|slots| slots.len() < JUDGED_SLOTS_MIN) {
            return Vec::new();
        }

        let grows = |peaks: &Peaks| {
            let [first, second, _, last] = peaks.quarters;
            peaks.resource != Resource::DiskKib
                && last * 100 > first.max(second) * (100 + GROWTH_PERCENT_MAX)
        };
        let growing = self.peaks().into_iter().filter(grows);
        let violation = |peaks: Peaks| {
            let what = format!("{} keeps growing: {:?}", peaks.label(), peaks.quarters);
            Violation::new("levels off", what, Vec::new())
        };
        growing.map(violation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(slots: u64, value: impl Fn(u64) -> u64) -> usize {
        let mut levels = Levels::default();
        for slot in 0..slots {
            levels.push(Resource::OpenFiles, "node", [0, value(slot)].into_iter());
        }
        levels.check().len()
    }

    #[test]
    fn a_leak_is_told_from_a_pool_that_fills() {
        let leak = |slot| 100 + slot;
        assert_eq!(violations(300, leak), 1);
        assert_eq!(violations(300, |slot| leak(slot).min(200)), 0);
        assert_eq!(violations(100, leak), 0);
    }
}
