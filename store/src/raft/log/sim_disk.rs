//! Simulated disk in memory that loses power.
//!
//! After a loss of power, each sector of an unsynced write may exist or not, in any order, like on a real disk.
//! Creating, renaming and removing files are durable when they return.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::{Disk, DiskFile};

/// Size of a sector in bytes. A disk writes it completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Simulated disk.
#[derive(Debug)]
pub(crate) struct SimDisk {
    /// Maximum length of a new file in bytes.
    file_bytes: usize,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    files: Mutex<BTreeMap<String, Arc<SimFile>>>,
    power: Mutex<Power>,
    #[cfg(test)]
    is_broken: std::sync::atomic::AtomicBool,
}

/// Planned loss of power, or its result.
#[derive(Debug, Default)]
struct Power {
    planned: Option<u64>,
    /// Files after the loss.
    left: Option<BTreeMap<String, Vec<u8>>>,
}

#[derive(Debug)]
struct SimFile {
    content: Mutex<Content>,
    shared: Weak<Shared>,
}

#[derive(Debug, Clone, Default)]
struct Content {
    durable: Vec<u8>,
    unsynced: Vec<(usize, Vec<u8>)>,
}

/// Fate of unsynced writes when the process ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unsynced {
    /// They are kept, because the system wrote them out.
    Kept,
    /// Some sectors are kept, chosen by the seed: power was lost.
    Torn(u64),
}

impl Content {
    /// Makes all writes durable.
    fn settle(&mut self) {
        for (at, bytes) in self.unsynced.drain(..) {
            self.durable[at..at + bytes.len()].copy_from_slice(&bytes);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SimDisk {
    /// An empty disk.
    #[cfg(test)]
    pub(crate) fn new() -> Arc<Self> {
        Self::with_files_of(usize::MAX)
    }

    /// Creates an empty disk with a limit for the length of files, so that a log soon has many.
    pub(crate) fn with_files_of(file_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            file_bytes,
            shared: Arc::default(),
        })
    }

    /// Returns a disk with the data that survives the end of the process.
    pub(crate) fn after(&self, unsynced: Unsynced) -> Arc<Self> {
        let left = Self::with_files_of(self.file_bytes);
        for (name, file) in lock(&self.shared.files).iter() {
            let content = lock(&file.content);
            let bytes = match unsynced {
                Unsynced::Torn(seed) => torn(&content, seed),
                Unsynced::Kept => {
                    let mut content = content.clone();
                    content.settle();
                    content.durable
                }
            };
            left.put(name, bytes);
        }
        left
    }

    /// Returns a disk with the durable data.
    #[cfg(test)]
    pub(crate) fn copy(&self) -> Arc<Self> {
        let copy = Self::with_files_of(self.file_bytes);
        for (name, file) in lock(&self.shared.files).iter() {
            copy.put(name, lock(&file.content).durable.clone());
        }
        copy
    }

    /// Durable content of a file.
    #[cfg(test)]
    pub(crate) fn durable(&self, name: &str) -> Vec<u8> {
        lock(&lock(&self.shared.files)[name].content).durable.clone()
    }

    /// Creates or replaces a file, filled up to the length of a segment.
    pub(crate) fn put(&self, name: &str, mut bytes: Vec<u8>) {
        let len = usize::try_from(trireme_kv::limits::LOG_SEGMENT_BYTES).expect("it fits");
        bytes.resize(bytes.len().max(len.min(self.file_bytes)), 0);
        let file = self.file(bytes);
        lock(&self.shared.files).insert(name.to_owned(), file);
    }

    /// Flips bits of a durable byte.
    #[cfg(test)]
    pub(crate) fn flip(&self, name: &str, at: usize, bits: u8) {
        lock(&lock(&self.shared.files)[name].content).durable[at] ^= bits;
    }

    /// Makes every sync fail from now on, like a worn-out disk.
    #[cfg(test)]
    pub(crate) fn break_syncs(&self) {
        self.shared.is_broken.store(true, std::sync::atomic::Ordering::SeqCst);
    }

    /// Plans a loss of power just before the next sync takes effect. This disk continues; [`taken`](Self::taken)
    /// returns the result of the loss.
    #[cfg(test)]
    pub(crate) fn lose_power_at_next_sync(&self, seed: u64) {
        let mut power = lock(&self.shared.power);
        power.planned = Some(seed);
        power.left = None;
    }

    /// Disk after the planned loss; `None` if it has not happened yet.
    #[cfg(test)]
    pub(crate) fn taken(&self) -> Option<Arc<Self>> {
        let left = lock(&self.shared.power).left.take()?;
        let copy = Self::with_files_of(self.file_bytes);
        left.into_iter().for_each(|(name, bytes)| copy.put(&name, bytes));
        Some(copy)
    }

    fn file(&self, durable: Vec<u8>) -> Arc<SimFile> {
        let unsynced = Vec::new();
        Arc::new(SimFile {
            content: Mutex::new(Content { durable, unsynced }),
            shared: Arc::downgrade(&self.shared),
        })
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.shared.files).keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = lock(&self.shared.files).get(name).cloned();
        Ok(file.ok_or(io::ErrorKind::NotFound)?)
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        let file = self.file(vec![0; len.min(self.file_bytes)]);
        lock(&self.shared.files).insert(name.to_owned(), file.clone());
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = lock(&self.shared.files);
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.shared.files)
            .remove(name)
            .map(drop)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> u64 {
        lock(&self.content).durable.len() as u64
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let content = lock(&self.content);
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let end = from + buffer.len();
        let durable = |(at, bytes): &(usize, Vec<u8>)| *at >= end || *at + bytes.len() <= from;
        assert!(content.unsynced.iter().all(durable), "only what is durable is read");
        let part = content.durable.get(from..end);
        buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut content = lock(&self.content);
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        if from + bytes.len() > content.durable.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.unsynced.push((from, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        if let Some(shared) = self.shared.upgrade() {
            #[cfg(test)]
            if shared.is_broken.load(std::sync::atomic::Ordering::SeqCst) {
                return Err(nix::errno::Errno::EIO.into());
            }
            let planned = lock(&shared.power).planned.take();
            if let Some(seed) = planned {
                let files = lock(&shared.files);
                let left = files
                    .iter()
                    .map(|(name, file)| (name.clone(), torn(&lock(&file.content), seed)));
                let left = left.collect();
                lock(&shared.power).left = Some(left);
            }
        }
        lock(&self.content).settle();
        Ok(())
    }
}

/// Content after a loss of power: some sectors of unsynced writes.
fn torn(content: &Content, seed: u64) -> Vec<u8> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut left = content.durable.clone();
    for (at, bytes) in &content.unsynced {
        let mut from = 0;
        while from < bytes.len() {
            let end = bytes
                .len()
                .min((at + from) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES - at);
            if rng.random_bool(0.5) {
                left[at + from..at + end].copy_from_slice(&bytes[from..end]);
            }
            from = end;
        }
    }
    left
}
