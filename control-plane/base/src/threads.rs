//! Keeps long computations from delaying the API (I9).
//!
//! The cost of a loop's decision depends on the objects of tenants, and a decision cannot be interrupted. So a loop has a thread of its
//! own, and reads under a lock for which no other task waits long.

use std::{
    cell::Cell,
    future::poll_fn,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor},
    task::{JoinSet, block_in_place},
    time::Instant,
};

use crate::limits::{READERS_WAIT, READERS_WAIT_ON_WORKER};

thread_local! {
    static IS_LOOP_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Returns true if the caller may use [`block_in_place`]. A simulation has only one thread. A loop would move to a thread of the
/// server's runtime, whose shutdown would then wait for ever.
pub fn has_workers() -> bool {
    !IS_LOOP_THREAD.get()
        && Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// A thread for a loop. It starts with its first task, and lasts as long as the process.
pub struct LoopThread {
    name: &'static str,
    runtime: OnceLock<Runtime>,
}

impl LoopThread {
    /// Declares a named thread, which starts on first use.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            runtime: OnceLock::new(),
        }
    }

    /// Runs `task` on this thread. Its timers, its sockets and the tasks that it spawns belong to the caller's runtime.
    pub fn spawn<T: Send + 'static>(
        &'static self,
        tasks: &mut JoinSet<T>,
        task: impl Future<Output = T> + Send + 'static,
    ) {
        let (home, mut task) = (Handle::current(), Box::pin(task));
        if !has_workers() {
            tasks.spawn(trireme_task::boxed(task));
            return;
        }
        let runtime = self.runtime.get_or_init(|| {
            let built = Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name(self.name)
                .on_thread_start(|| IS_LOOP_THREAD.set(true))
                .build();
            built.expect("a runtime without drivers opens nothing")
        });
        let at_home = poll_fn(move |context| {
            let _entered = home.enter();
            task.as_mut().poll(context)
        });
        tasks.spawn_on(at_home, runtime.handle());
    }

    /// Computes a value on this thread.
    pub async fn compute<T: Send + 'static>(&'static self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let mut task = JoinSet::new();
        self.spawn(&mut task, async move { work() });
        task.join_all().await.remove(0)
    }
}

/// A reader-writer lock that copies on write if a reader is slow. That reader keeps the old value.
///
/// Readers do not wait for a writer that waits. All calls panic after a writer has panicked.
#[derive(Default)]
pub struct SnapshotLock<T> {
    current: ArcSwap<RwLock<Version<T>>>,
    /// Duration of the last copy. A writer holds this lock throughout.
    copy_time: Mutex<Duration>,
    lacks_room: AtomicBool,
}

#[derive(Clone, Default)]
struct Version<T> {
    value: T,
    is_poisoned: bool,
}

impl<T> Version<T> {
    fn check(&self) {
        assert!(!self.is_poisoned, "a writer panicked while it held the lock");
    }

    fn change<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        self.check();
        self.is_poisoned = true;
        let result = change(&mut self.value);
        self.is_poisoned = false;
        result
    }
}

impl<T: Clone> SnapshotLock<T> {
    /// Sets if the memory has room for a copy. Without room, a writer waits for slow readers.
    pub fn allow_copies(&self, has_room: bool) {
        self.lacks_room.store(!has_room, Ordering::Relaxed);
    }

    /// Runs `compute` on the current version.
    pub fn read<R>(&self, compute: impl FnOnce(&T) -> R) -> R {
        let current = self.current.load();
        let version = current.read_recursive();
        version.check();
        compute(&version.value)
    }

    /// Changes the value. If readers hold it, waits for them or changes a copy.
    pub fn write<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        if let Some(_writer) = self.copy_time.try_lock()
            && let Some(mut version) = self.current.load().try_write_for(READERS_WAIT_ON_WORKER)
        {
            return version.change(change);
        }
        let write = || self.wait_or_copy(change);
        if has_workers() { block_in_place(write) } else { write() }
    }

    fn wait_or_copy<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut copy_time = self.copy_time.lock();
        let current = self.current.load();
        loop {
            if let Some(mut version) = current.try_write_for(READERS_WAIT + *copy_time) {
                return version.change(change);
            }
            if !self.lacks_room.load(Ordering::Relaxed) {
                break;
            }
        }
        let began = Instant::now();
        let copy = Arc::new(RwLock::new(current.read().clone()));
        *copy_time = began.elapsed();
        let mut version = copy.write();
        self.current.store(copy.clone());
        version.change(change)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_loop_that_computes_stops_neither_workers_nor_writers() {
        static THREAD: LoopThread = LoopThread::new("test");
        let (lock, mut tasks) = (Arc::new(SnapshotLock::<u32>::default()), JoinSet::new());
        THREAD.spawn(&mut tasks, async move {
            let (other, (written, seen)) = (lock.clone(), mpsc::channel());
            let during = lock.read(|old| {
                trireme_task::spawn(async move {
                    other.write(|value| *value += 1);
                    written.send(other.read(|new| *new)).unwrap();
                });
                (seen.recv_timeout(DEADLINE), *old)
            });
            (during, lock.read(|new| *new))
        });
        assert_eq!(tasks.join_all().await, [((Ok(1), 0), 1)]);
    }

    #[test]
    fn copies_lose_no_write() {
        let lock = SnapshotLock::<u32>::default();
        thread::scope(|threads| {
            for _ in 0..4 {
                threads.spawn(|| (0..3).for_each(|_| lock.read(|_| lock.write(|value| *value += 1))));
            }
        });
        assert_eq!(lock.read(|value| *value), 12);
    }

    #[test]
    #[should_panic(expected = "a writer panicked")]
    fn a_value_that_was_changed_in_part_is_not_read() {
        let lock = SnapshotLock::<u32>::default();
        thread::scope(|threads| threads.spawn(|| lock.write(|_| panic!("planted"))).join().unwrap_err());
        lock.read(|_| ());
    }

    #[test]
    fn the_runtime_stops_after_a_loop_has_waited_for_a_reader() {
        static THREAD: LoopThread = LoopThread::new("test");
        let (stopped, has_stopped) = mpsc::channel();
        thread::spawn(move || {
            let (runtime, lock) = (Runtime::new().unwrap(), SnapshotLock::<u32>::default());
            runtime.block_on(THREAD.compute(move || lock.read(|_| lock.write(|value| *value += 1))));
            drop(runtime);
            stopped.send(()).unwrap();
        });
        has_stopped.recv_timeout(DEADLINE).unwrap();
    }

    #[test]
    fn a_writer_copies_only_once_there_is_room() {
        let (lock, (written, seen)) = (SnapshotLock::<u32>::default(), mpsc::channel());
        lock.allow_copies(false);
        thread::scope(|threads| {
            lock.read(|_| {
                threads.spawn(|| lock.write(|_| written.send(()).unwrap()));
                assert!(seen.recv_timeout(READERS_WAIT * 3).is_err());
                lock.allow_copies(true);
                seen.recv_timeout(DEADLINE).unwrap();
            });
        });
    }
}
