//! Whether a replica may be trusted to continue alone.

/// Whether a replica has shown, since it was opened, that its disk lacks nothing that it ever acknowledged.
/// Kept only in memory, so that an older copy of the disk starts unpaired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Pairing {
    #[default]
    Unpaired,
    /// The term and index of the leader's last entry when it was asked. Holding that entry pairs the replica.
    CatchingUp((u64, u64)),
    Paired,
}
