//! Space accounting on the simulated disk.

use super::{Disk, Inode, power_is_off};
use std::io;

impl Inode {
    pub(super) fn taken(&self) -> usize {
        self.live.len().max(self.reserved)
    }
}

impl Disk {
    pub(super) fn used(&self) -> u64 {
        self.names
            .values()
            .filter_map(|i| self.inodes.get(i))
            .map(|i| i.taken() as u64)
            .sum()
    }

    pub(super) fn room_for(&self, inode: u64, end: usize) -> io::Result<()> {
        let grows = end.saturating_sub(self.inodes.get(&inode).map_or(0, Inode::taken)) as u64;
        match self.space {
            Some(space) if grows > 0 && self.used() + grows > space => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::check_space`], but a failed allocation keeps the space that was left, as on
    /// ext4.
    pub(super) fn take_room(&mut self, inode: u64, end: usize) -> io::Result<()> {
        let room = self.room_for(inode, end);
        let left = self.space.map_or(0, |s| s.saturating_sub(self.used()));
        if room.is_err()
            && let Some(file) = self.inodes.get_mut(&inode)
        {
            file.reserved = file.taken() + left as usize;
        }
        room
    }

    pub(super) fn reserve(&mut self, inode: u64, len: usize) -> io::Result<()> {
        if self.reserves_nothing {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.take_room(inode, len)?;
        let cut = self.operation()?;
        if let Some(file) = self.inodes.get_mut(&inode) {
            file.reserved = file.reserved.max(len);
        }
        if cut { Err(power_is_off()) } else { Ok(()) }
    }
}
