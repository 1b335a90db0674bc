//! An in-memory [`Disk`] that simulates power cuts and injected failures.
//!
//! It models the behaviour that the log's rules depend on:
//! - Contents are durable after `sync_data`, names after `sync_dir`. [`SimDisk::power_cut`] keeps a
//!   seeded random part of everything else: each write whole, not at all, by sector, or up to some
//!   byte; each rename, creation and removal whole or not at all.
//! - After a *failed* fsync the kernel marks the pages clean: they can still be read and a later
//!   fsync succeeds, but they are not on the disk ("fsyncgate").
//! - On a full disk, a write that needs new blocks writes what fits and fails.
//!
//! Permissions, links and concurrency (there is one mutex) are not modelled.
//!
//! The tests of this crate and of `raft` share it. A crate of its own would be a dev-dependency
//! cycle, because it implements this crate's trait. `cli/tests/layers/structure.rs` checks that
//! only tests name it, so the linker leaves it out of the programs.

mod file;
mod world;

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::file::{SimFile, SimLock};
use self::world::{Inode, NameOp, Node, Pending, World, apply_name};
use super::{Disk, DiskFile, DiskLock, OpenMode};

/// An operation that can be made to fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A write to a file: nothing of it is written.
    Write,
    /// A write to a file: its first half is written.
    ShortWrite,
    /// An fdatasync: the dirty pages are never written, as on Linux.
    Sync,
    /// An fsync of a directory: the names stay unsynced.
    SyncDir,
    /// A rename.
    Rename,
    /// A removal.
    Remove,
}

/// The simulated disk. Clones share it.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<World>>);

impl SimDisk {
    /// An empty disk with a root directory; all its randomness comes from `seed`.
    pub fn new(seed: u64) -> SimDisk {
        let names = BTreeMap::from([(PathBuf::from("/"), Node::Dir)]);
        SimDisk(Arc::new(Mutex::new(World {
            durable_names: names.clone(),
            names,
            random: seed,
            ..World::default()
        })))
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }

    /// Simulates a power cut: drops open files, locks, and a random part of the unsynced changes.
    pub fn power_cut(&self) {
        self.world().power_cut();
    }

    /// Simulates a process restart: drops open files and locks, and keeps the page cache.
    pub fn process_restart(&self) {
        self.world().restart();
    }

    /// Makes every operation fail after `operations` more, until the next cut or restart.
    pub fn die_after(&self, operations: u64) {
        let mut world = self.world();
        world.dies_at = Some(world.operations + operations);
    }

    /// The number of mutating operations so far.
    pub fn operations(&self) -> u64 {
        self.world().operations
    }

    /// Lets `successes` operations of the kind pass, then fails one.
    pub fn inject(&self, fault: Fault, successes: u64) {
        self.world().faults.insert(fault, successes);
    }

    /// Whether an injected fault is still waiting to happen.
    pub fn is_armed(&self, fault: Fault) -> bool {
        self.world().faults.contains_key(&fault)
    }

    /// Limits the total size of all files; `None` for no limit.
    pub fn set_capacity(&self, bytes: Option<usize>) {
        self.world().capacity = bytes;
    }

    /// The total size of all files.
    pub fn used(&self) -> usize {
        self.world().used()
    }

    /// Changes a file's bytes directly, both in the cache and on the disk.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let mut world = self.world();
        let inode = world.file(path)?;
        let inode = world.inode(inode)?;

        change(&mut inode.current);
        inode.durable = inode.current.clone();
        inode.pending.clear();
        Ok(())
    }

    /// A copy of the disk, including the page cache.
    pub fn fork(&self) -> SimDisk {
        let mut world = self.world().clone();
        world.restart();
        world.operations = 0;
        SimDisk(Arc::new(Mutex::new(world)))
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut world = self.world();
        let inode = match (mode, world.file(path)) {
            (OpenMode::Replace | OpenMode::ReplaceWith(_), Err(error))
                if error.kind() == ErrorKind::NotFound =>
            {
                world.count_operation(None)?;
                world.inodes.push(Inode::default());
                let inode = world.inodes.len() - 1;
                world.change_name(NameOp::Set(path.to_path_buf(), Node::File(inode)));
                inode
            }
            (OpenMode::Replace | OpenMode::ReplaceWith(_), Ok(inode)) => {
                world.count_operation(None)?;
                let file = world.inode(inode)?;
                file.current.clear();
                file.pending.push(Pending::SetLen(0));
                inode
            }
            (_, found) => found?,
        };

        Ok(Box::new(SimFile {
            disk: self.clone(),
            inode,
            process_epoch: world.process_epoch,
        }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.count_operation(None)?;
        if world.names.contains_key(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }

        world.change_name(NameOp::Set(path.to_path_buf(), Node::Dir));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let world = self.world();
        if world.names.get(dir) != Some(&Node::Dir) {
            return Err(ErrorKind::NotFound.into());
        }

        let inside = world.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(inside
            .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.world().names.contains_key(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.count_operation(Some(Fault::Rename))?;
        world.file(from)?;
        world.change_name(NameOp::Rename(from.to_path_buf(), to.to_path_buf()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.count_operation(Some(Fault::Remove))?;
        world.file(path)?;
        world.change_name(NameOp::Remove(path.to_path_buf()));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.count_operation(Some(Fault::SyncDir))?;

        let pending = std::mem::take(&mut world.pending_names);
        for op in pending {
            if op.is_in(dir) {
                apply_name(&mut world.durable_names, &op);
            } else {
                world.pending_names.push(op);
            }
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        drop(match self.open(path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.open(path, OpenMode::Replace)?
            }
            found => found?,
        });

        let mut world = self.world();
        if !world.locks.insert(path.to_path_buf()) {
            return Ok(None);
        }

        Ok(Some(Box::new(SimLock {
            disk: self.clone(),
            path: path.to_path_buf(),
            process_epoch: world.process_epoch,
        })))
    }
}
