//! The bounds on a partition's producer state.

/// Encoded sizes of one partition's producers and transactions, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerLimits {
    /// The latest writers within it get the whole expiration time. Others expire when they are no longer active.
    pub retained: usize,
    /// The leader refuses new producers.
    pub admission: usize,
    /// The leader refuses batches that would enlarge a producer's state.
    pub growth: usize,
    /// A snapshot must fit into a peer message of 96 MiB.
    pub storable: usize,
}

impl Default for ProducerLimits {
    fn default() -> Self {
        Self {
            retained: 32 << 20,
            admission: 72 << 20,
            growth: 80 << 20,
            storable: 88 << 20,
        }
    }
}
