//! Installs a snapshot below a log, or in its place.

use crate::checkpoint::format::encode_base;
use crate::error::{ReadError, WriteError};
use crate::locks::MutexGuard;
use crate::log::Log;
use crate::log::base::Base;
use crate::log::state::{CapturedState, LogState};
use crate::log::transfer::IncomingFiles;
use crate::wal::group::Operation;
use crate::{DoneCallback, EntryId};
use bytes::Bytes;

impl Log {
    /// Whether a snapshot up to `upto` would replace the whole log, because the log lacks that
    /// entry or is corrupt.
    ///
    /// # Errors
    /// If the segment index cannot be read.
    pub fn is_replaced_by(&self, upto: EntryId) -> Result<bool, ReadError> {
        let replaced = self.0.state.lock().replaced_by(upto);
        self.0.fence_on_damage(replaced)
    }

    /// Puts a snapshot below the log. If `upto` is not among its entries, or differs in its term,
    /// the snapshot and its files take the place of the whole log, and a fence is lifted: what was
    /// damaged is replaced. Otherwise the log keeps its entries, except those that a purge would
    /// take, and files are not needed.
    ///
    /// # Errors
    /// Nothing was changed, and `done` will not be called.
    pub fn install_snapshot(
        &self,
        upto: EntryId,
        next_offset: i64,
        snapshot: Bytes,
        files: Option<IncomingFiles>,
        done: DoneCallback,
    ) -> Result<(), WriteError> {
        let base = files
            .as_ref()
            .map_or_else(Bytes::new, IncomingFiles::encoded);
        self.0.check_size(snapshot.len() + base.len())?;
        self.0.engine.status.check()?;
        let state = self.0.state.lock();
        if state.deleted.is_some() {
            return Err(WriteError::Deleted);
        }
        if let Some(floor) = state.floor {
            return self.install_above_base(state, floor, upto, next_offset, snapshot, files, done);
        }
        let replaces = match state.replaced_by(upto) {
            Ok(replaces) => replaces,
            Err(error) => {
                drop(state);
                return self.0.fence_on_damage(Err(error)).map_err(WriteError::from);
            }
        };
        let described = snapshot.clone();
        let describe = move |s: &LogState| Operation::Snapshot {
            upto,
            next_offset: s.start_offset,
            state: described,
            // Recovery does not know of the fence, and must get the same result.
            replaces: Some(replaces),
        };
        let change = |s: &mut LogState| {
            if replaces {
                return Ok(s.replace(upto, snapshot, next_offset, Base::default()));
            }
            let dropped = s.purge(upto, None)?;
            s.capture(upto, snapshot);
            Ok(dropped)
        };
        self.0.change_segments(state, change, describe, done)
    }

    #[allow(
        clippy::too_many_arguments,
        reason = "what `install_snapshot` was given, and what it found"
    )]
    fn install_above_base(
        &self,
        state: MutexGuard<'_, LogState>,
        floor: i64,
        upto: EntryId,
        next_offset: i64,
        snapshot: Bytes,
        files: Option<IncomingFiles>,
        done: DoneCallback,
    ) -> Result<(), WriteError> {
        let replaced = match state.replaced_by(upto) {
            Ok(replaced) => replaced,
            Err(error) => {
                drop(state);
                return self.0.fence_on_damage(Err(error)).map_err(WriteError::from);
            }
        };
        if !replaced {
            // The state is queued first: purged entries cannot be applied again after a crash.
            let captured = CapturedState {
                applied: upto,
                state: snapshot,
            };
            let state = self.0.capture(state, captured, Box::new(|_| {}));
            return self.move_to_base(state, upto, floor, done);
        }
        let base = files.map(IncomingFiles::into_base).unwrap_or_default();
        let encoded = encode_base(base.segments.iter(), &base.terms);
        let operation = Operation::Replace {
            upto,
            next_offset,
            state: snapshot.clone(),
            base: encoded,
        };
        let change = |s: &mut LogState| Ok(s.replace(upto, snapshot, next_offset, base));
        self.0.change_segments(state, change, |_| operation, done)
    }
}
