//! A data directory's identity: a random id from its creation, its number of starts, and whether it
//! was closed cleanly.
//!
//! The number of starts increases by one with each start, so a peer that remembers it notices when
//! an older copy of the files is restored. It also counts starts that no peer has seen, so the file
//! stores the last *published* start too. A build that does not know that field drops it, and
//! publishes every start.

use crate::codec::{Decoder, Encoder, crc};
use crate::error::OpenError;
use crate::vfs::{OpenFlags, Vfs};
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

pub(crate) const FILE: &str = "disk";
pub(crate) const FORMAT_FILE: &str = "format";
pub(crate) const FORMAT: &str = "logd data directory, format ";
/// In format 2, a WAL entry may refer to a payload that is only in its segment (see `bypass`).
pub(crate) const FORMAT_NEWEST: u32 = 2;
pub(crate) const FORMAT_OLDEST: u32 = 1;
const MAGIC: [u8; 8] = *b"logd.dsk";
/// The format and the identity each take less than a hundred bytes.
pub(crate) const SMALL_FILE_BYTES_MAX: u64 = 64 << 10;

/// Names that are allowed in an otherwise empty directory.
const IGNORED_NAMES: [&str; 2] = ["LOCK", "lost+found"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskIdentity {
    /// The disk's incarnation: a wiped directory gets another one.
    pub id: u128,
    /// 1 at the first start.
    pub start: u64,
    /// The run before this one was closed cleanly.
    pub clean_shutdown: bool,
}

/// The contents of the identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredIdentity {
    pub identity: DiskIdentity,
    pub published_start: u64,
}

impl StoredIdentity {
    /// Durable on return.
    pub fn write(&self, fs: &Arc<dyn Vfs>, root: &Path) -> io::Result<()> {
        replace(fs, root, FILE, &encode(self))
    }
}

/// Atomically and durably replaces a small file.
pub(crate) fn replace(fs: &Arc<dyn Vfs>, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let (temporary, path) = (dir.join(format!("{name}.tmp")), dir.join(name));
    let flags = OpenFlags {
        read: true,
        write: true,
        create: true,
        truncate: true,
        ..OpenFlags::default()
    };
    let file = fs.open(&temporary, flags)?;
    file.write_all_at(&[IoSlice::new(bytes)], 0)?;
    file.sync_data()?;
    fs.rename(&temporary, &path)?;
    fs.sync_dir(dir)
}

/// The bytes of a file that is read as a whole, if it is there.
///
/// # Errors
/// `FileTooLarge` beyond `bytes_max`: a sparse file may have any length, and reading it must not
/// take all memory.
pub(crate) fn read_file(
    fs: &Arc<dyn Vfs>,
    path: &Path,
    bytes_max: u64,
) -> io::Result<Option<Bytes>> {
    let flags = OpenFlags {
        read: true,
        ..OpenFlags::default()
    };
    let file = match fs.open(path, flags) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let len = file.len()?;
    if len > bytes_max {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(len as usize)?;
    bytes.resize(len as usize, 0);
    file.read_exact_at(&mut bytes, 0)?;
    Ok(Some(Bytes::from(bytes)))
}

fn encode(stored: &StoredIdentity) -> Vec<u8> {
    let identity = &stored.identity;
    let mut encoder = Encoder::default();
    encoder.0.extend_from_slice(&MAGIC);
    encoder.u128(identity.id);
    encoder.u64(identity.start);
    encoder.u8(u8::from(identity.clean_shutdown));
    encoder.u64(stored.published_start);
    let sum = crc(0, &encoder.0);
    encoder.u32(sum);
    encoder.0
}

pub(crate) fn decode(bytes: &Bytes) -> Option<StoredIdentity> {
    let body = bytes.len().checked_sub(4)?;
    let mut decoder = Decoder(bytes.slice(body..));
    if decoder.u32()? != crc(0, &bytes[..body]) {
        return None;
    }
    let mut decoder = Decoder(bytes.slice(..body));
    (decoder.array::<8>()? == MAGIC).then_some(())?;
    let identity = DiskIdentity {
        id: decoder.u128()?,
        start: decoder.u64()?,
        clean_shutdown: decoder.u8()? != 0,
    };
    Some(StoredIdentity {
        identity,
        published_start: decoder.u64().unwrap_or(identity.start),
    })
}

/// Reads the disk's identity and format, and durably counts one more start; creates the identity if
/// the disk is new.
pub(crate) fn start(
    fs: &Arc<dyn Vfs>,
    root: &Path,
    fresh_id: u128,
) -> Result<(StoredIdentity, u32), OpenError> {
    let io = |what: &'static str| {
        move |source| OpenError::Io {
            what,
            path: root.to_owned(),
            source,
        }
    };
    let format = read_or_init_format(fs, root)?;
    let path = root.join(FILE);
    let before = match read_file(fs, &path, SMALL_FILE_BYTES_MAX)
        .map_err(|e| OpenError::reading(&path, e))?
    {
        // The identity is durable before anything else is made.
        None if ["checkpoint", "wal", "logs"]
            .iter()
            .any(|name| fs.exists(&root.join(name))) =>
        {
            return Err(OpenError::Corrupt {
                path,
                position: 0,
                what: "the identity is missing, and there is data that belongs to one".into(),
            });
        }
        None => StoredIdentity {
            identity: DiskIdentity {
                id: fresh_id,
                start: 0,
                clean_shutdown: true,
            },
            published_start: 0,
        },
        Some(bytes) => decode(&bytes).ok_or(OpenError::Corrupt {
            path,
            position: 0,
            what: "the identity does not match its checksum".into(),
        })?,
    };
    let mut now = before;
    now.identity.start += 1;
    now.identity.clean_shutdown = false;
    now.write(fs, root).map_err(io("write the identity in"))?;
    now.identity.clean_shutdown = before.identity.clean_shutdown;
    Ok((now, format))
}

/// Reads a directory's format. An empty directory is initialized.
fn read_or_init_format(fs: &Arc<dyn Vfs>, root: &Path) -> Result<u32, OpenError> {
    let io = |what: &'static str| {
        move |source| OpenError::Io {
            what,
            path: root.to_owned(),
            source,
        }
    };
    let path = root.join(FORMAT_FILE);
    if let Some(bytes) =
        read_file(fs, &path, SMALL_FILE_BYTES_MAX).map_err(|e| OpenError::reading(&path, e))?
    {
        let text = String::from_utf8_lossy(&bytes);
        let Some(found) = text.strip_prefix(FORMAT).map(str::trim) else {
            return Err(OpenError::Foreign {
                path: root.to_owned(),
                what: "its file `format` is not ours".into(),
            });
        };
        return match found.parse() {
            Ok(format @ FORMAT_OLDEST..=FORMAT_NEWEST) => Ok(format),
            _ => Err(OpenError::Version {
                path,
                found: found.to_owned(),
                known: FORMAT_NEWEST,
            }),
        };
    }
    let names = fs.read_dir(root).map_err(io("list"))?;
    // A crash during creation leaves a temporary file of ours behind.
    let foreign = names
        .iter()
        .find(|n| !IGNORED_NAMES.contains(&n.as_str()) && !n.ends_with(".tmp"));
    if let Some(name) = foreign {
        return Err(OpenError::Foreign {
            path: root.to_owned(),
            what: format!("it holds `{name}` and no file `format`"),
        });
    }
    write_format(fs, root, FORMAT_OLDEST).map_err(io("write the format in"))?;
    Ok(FORMAT_OLDEST)
}

pub(crate) fn write_format(fs: &Arc<dyn Vfs>, root: &Path, format: u32) -> io::Result<()> {
    replace(
        fs,
        root,
        FORMAT_FILE,
        format!("{FORMAT}{format}\n").as_bytes(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vfs::SimFs;

    #[test]
    fn a_file_without_a_published_start_has_published_all() {
        let (fs, root): (Arc<dyn Vfs>, _) = (Arc::new(SimFs::new(1)), Path::new("/data"));
        fs.create_dir_all(root).unwrap();
        start(&fs, root, 7).unwrap();
        let (second, _) = start(&fs, root, 8).unwrap();
        assert_eq!((second.identity.start, second.published_start), (2, 0));

        let mut bytes = encode(&second);
        bytes.truncate(bytes.len() - 12);
        bytes.extend(crc(0, &bytes).to_le_bytes());
        replace(&fs, root, FILE, &bytes).unwrap();
        let (third, _) = start(&fs, root, 9).unwrap();
        assert_eq!(third.identity.id, 7);
        assert_eq!((third.identity.start, third.published_start), (3, 2));
    }
}
