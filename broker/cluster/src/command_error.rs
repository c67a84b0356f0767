//! Why a metadata command has not taken effect.

use crate::metadata::command::Refusal;
use logd_replication::raft::ProposeError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The controller or the state machine has decided against the command.
    #[error(transparent)]
    Refused(Refusal),
    /// There is no decision. The command may still take effect.
    #[error(transparent)]
    Unavailable(#[from] ProposeError),
}
