//! Why a follower rejects records, and how released peers encode that.

use logd_proto::rpc::peer::credit_response::Status;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::raft) enum RejectReason {
    DiskFull,
    /// The remaining space is kept for other partitions.
    LowSpace,
    /// Records arrive so much faster than the disk writes them that memory fills up.
    Overloaded,
}

impl RejectReason {
    pub const ALL: [Self; 3] = [Self::DiskFull, Self::LowSpace, Self::Overloaded];

    /// The text of a refused message. It is part of the protocol: leaders of every release compare it.
    pub fn message(self) -> &'static str {
        match self {
            Self::DiskFull => "the disk has no room for more records",
            Self::LowSpace => "the remaining disk space is kept for other partitions",
            Self::Overloaded => "the disk does not keep up",
        }
    }

    pub fn from_message(message: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|reason| reason.message() == message)
    }

    pub fn credit_status(self) -> Status {
        match self {
            Self::DiskFull => Status::DiskFull,
            Self::LowSpace => Status::LowSpace,
            Self::Overloaded => Status::Busy,
        }
    }

    /// `Busy` is no rejection: other copies have come first.
    pub fn from_credit_status(status: Status) -> Option<Self> {
        [Self::DiskFull, Self::LowSpace]
            .into_iter()
            .find(|reason| reason.credit_status() == status)
    }
}
