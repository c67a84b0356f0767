//! Space accounting on the simulated disk.

use super::{Inode, SimDisk, power_is_off};
use std::io;

impl Inode {
    pub(super) fn allocated_bytes(&self) -> usize {
        self.live.len().max(self.reserved)
    }
}

impl SimDisk {
    pub(super) fn used(&self) -> u64 {
        self.names
            .values()
            .filter_map(|i| self.inodes.get(i))
            .map(|i| i.allocated_bytes() as u64)
            .sum()
    }

    pub(super) fn check_space(&self, inode: u64, end: usize) -> io::Result<()> {
        let grows =
            end.saturating_sub(self.inodes.get(&inode).map_or(0, Inode::allocated_bytes)) as u64;
        match self.space {
            Some(space) if grows > 0 && self.used() + grows > space => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::check_space`], but a failed allocation keeps the space that was left, as on
    /// ext4.
    pub(super) fn allocate_space(&mut self, inode: u64, end: usize) -> io::Result<()> {
        let result = self.check_space(inode, end);
        let left = self.space.map_or(0, |s| s.saturating_sub(self.used()));
        if result.is_err()
            && let Some(file) = self.inodes.get_mut(&inode)
        {
            file.reserved = file.allocated_bytes() + left as usize;
        }
        result
    }

    pub(super) fn reserve(&mut self, inode: u64, len: usize) -> io::Result<()> {
        if self.reserves_nothing {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.allocate_space(inode, len)?;
        let cut = self.operation()?;
        if let Some(file) = self.inodes.get_mut(&inode) {
            file.reserved = file.reserved.max(len);
        }
        if cut { Err(power_is_off()) } else { Ok(()) }
    }
}
