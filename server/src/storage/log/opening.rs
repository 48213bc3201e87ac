//! How a log begins: made empty, or recovered, with the threads that write it.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::entry::{EntryId, checksum_seed};
use super::preparer::Preparer;
use super::reserve::{self, Reserve};
use super::signal::{Signal, run_on_this_thread};
use super::writer::{self, Writer};
use super::{FatalHook, Inner, LOG_GONE, Log, LogOptions, Shared, Workers, recovery, segment};
use crate::storage::StorageError;
use crate::storage::data_dir::Identity;
use crate::storage::file::Disk;
use crate::system::tasks;

impl Log {
    /// Makes an empty log. The folder must not hold one.
    pub fn create(
        disk: &dyn Disk,
        folder: &Path,
        identity: Identity,
        options: &LogOptions,
    ) -> Result<(), StorageError> {
        Log::create_after(disk, folder, identity, options, None)
    }

    /// The same for a log whose entries up to `purged` were dropped.
    pub(crate) fn create_after(
        disk: &dyn Disk,
        folder: &Path,
        identity: Identity,
        options: &LogOptions,
        purged: Option<EntryId>,
    ) -> Result<(), StorageError> {
        writer::create(disk, folder, identity, options.segment_bytes, purged)
    }

    /// Fails if `folder` has a log with contents.
    pub(crate) fn check_absent(disk: &dyn Disk, folder: &Path) -> Result<(), StorageError> {
        writer::refuse_existing(disk, folder)
    }

    /// Recovers the log in `folder` and starts its threads.
    pub fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        options: LogOptions,
        on_fatal: FatalHook,
    ) -> Result<Log, StorageError> {
        let (log, ()) = Log::open_after(disk, folder, identity, options, on_fatal, |_| Ok(()))?;
        Ok(log)
    }

    /// As [`Log::open`], with a last check before anything on disk is changed. The check receives
    /// the last purged entry, as everything up to there has to come from a snapshot.
    pub(crate) fn open_after<T>(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        options: LogOptions,
        on_fatal: FatalHook,
        check: impl FnOnce(Option<EntryId>) -> Result<T, StorageError>,
    ) -> Result<(Log, T), StorageError> {
        let (shared, position, checked) =
            Log::recover(disk, folder, identity, options, on_fatal, check)?;
        Ok((Log::start(shared, position)?, checked))
    }

    /// As [`Log::open`], without threads, so that nothing can be written.
    #[cfg(feature = "fuzzing")]
    pub fn open_to_read(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
    ) -> Result<Log, StorageError> {
        let (options, on_fatal) = (LogOptions::default(), Arc::new(|_: &StorageError| {}));
        let (shared, _, ()) = Log::recover(disk, folder, identity, options, on_fatal, |_| Ok(()))?;
        Ok(Log {
            shared,
            workers: Mutex::new(Workers::Threads(Vec::new())),
        })
    }

    fn recover<T>(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        options: LogOptions,
        on_fatal: FatalHook,
        check: impl FnOnce(Option<EntryId>) -> Result<T, StorageError>,
    ) -> Result<(Arc<Shared>, writer::Position, T), StorageError> {
        let recovered = recovery::read(&*disk, folder, identity, options.cache_bytes_max)?;
        let Some(mut recovered) = recovered else {
            return Err(StorageError::Missing {
                path: folder.join(segment::name(1)),
                what: LOG_GONE.to_owned(),
            });
        };
        let checked = check(recovered.view.purged)?;
        let mut reserve = Reserve::find(&*disk, folder);
        match recovered.repair(&*disk, folder) {
            Err(error) if error.is_no_space() => {
                let file = reserve.take().ok_or(error)?;
                reserve::empty(&*disk, folder, &*file)?;
                recovered.repair(&*disk, folder)?;
            }
            repaired => repaired?,
        }
        if recovered.torn_bytes() > 0 {
            tracing::warn!(
                folder = %folder.display(),
                bytes = recovered.torn_bytes(),
                "truncated an incomplete write that was never acknowledged"
            );
        }
        let (position, view, files) = writer::Position::from_recovered(recovered);
        let inner = Inner {
            view,
            files,
            reserve,
            used: position.used(),
            remaining: position.remaining(),
            ..Inner::default()
        };
        let shared = Arc::new(Shared {
            disk,
            folder: folder.to_owned(),
            identity,
            seed: checksum_seed(identity.cluster, identity.server),
            options,
            inner: Mutex::new(inner),
            work: Signal::new(tasks::is_simulated()),
            chores: Signal::new(tasks::is_simulated()),
            room: Notify::new(),
            space: watch::Sender::new(true),
            space_changes: watch::Sender::new(()),
            on_fatal,
        });
        shared.publish_space(&shared.inner.lock());
        Ok((shared, position, checked))
    }

    fn start(shared: Arc<Shared>, position: writer::Position) -> Result<Log, StorageError> {
        let preparer = Preparer::new(shared.clone());
        let writer = Writer::new(shared.clone(), position);
        let workers = if tasks::is_simulated() {
            Workers::Tasks(vec![
                tasks::spawn(writer.run()),
                tasks::spawn(preparer.run()),
            ])
        } else {
            let failed = |error| StorageError::io("start a thread for", &shared.folder, error);
            let name = |name: &str| std::thread::Builder::new().name(name.to_owned());
            let preparing = name("log-prepare").spawn(|| run_on_this_thread(preparer.run()));
            let preparing = preparing.map_err(failed)?;
            let writing = name("log-write").spawn(|| run_on_this_thread(writer.run()));
            Workers::Threads(vec![writing.map_err(failed)?, preparing])
        };
        Ok(Log {
            shared,
            workers: Mutex::new(workers),
        })
    }
}
