//! The files that a leader sends to a replica that needs a snapshot.

use super::{key, log_options, open};
use logd_storage::vfs::SimFs;
use logd_storage::{
    DoneCallback, Entry, EntryId, FileTransferError, IncomingFiles, Log, LogKey, OutgoingFiles,
    WriteError,
};

const CHUNK_BYTES: usize = 2_000;

pub struct Transfer {
    pub upto: EntryId,
    pub next_offset: i64,
    pub entries: Vec<Entry>,
    out: OutgoingFiles,
}

impl Transfer {
    /// Sends a whole log of another disk with these entries.
    pub fn of(key: LogKey, entries: Vec<Entry>) -> Self {
        let disk = open(&SimFs::new(1)).unwrap();
        let log = disk.open_log(key, log_options()).unwrap();
        log.append(entries.clone(), Box::new(|_| {})).unwrap();
        log.roll();
        disk.checkpoint().unwrap();
        let (upto, next_offset) = (log.bounds().last.unwrap(), log.bounds().end_offset);
        let out = log.outgoing(upto, next_offset).unwrap().unwrap();
        Self {
            entries,
            ..Self::from(out, upto, next_offset)
        }
    }

    pub fn from(out: OutgoingFiles, upto: EntryId, next_offset: i64) -> Self {
        Self {
            upto,
            next_offset,
            entries: Vec::new(),
            out,
        }
    }

    /// Entries of 700 bytes, whose contents encode their term and index.
    pub fn sample(n: usize, term: u64) -> Self {
        let entry = |index| Entry {
            id: EntryId { term, index },
            body: vec![(term * 16 + index) as u8; 700].into(),
            ..super::entry(index)
        };
        Self::of(key(n), (0..24).map(entry).collect())
    }

    /// Copies the files. Calls `before` ahead of each chunk, and once after the last.
    pub fn copy(
        &self,
        to: &Log,
        mut before: impl FnMut(usize),
    ) -> Result<IncomingFiles, FileTransferError> {
        let mut files = to.incoming(self.upto, self.out.manifest())?;
        for chunk in 0.. {
            before(chunk);
            let Some(position) = files.next_position() else {
                break;
            };
            files.write_chunk(position, &self.out.read_chunk(position, CHUNK_BYTES)?)?;
        }
        Ok(files)
    }

    pub fn install(
        &self,
        to: &Log,
        files: IncomingFiles,
        done: DoneCallback,
    ) -> Result<(), WriteError> {
        let state = b"state".as_slice().into();
        to.install_snapshot(self.upto, self.next_offset, state, Some(files), done)
    }
}
