//! Who should lead a partition. Pure: observations and the time are arguments.
//!
//! | Question | Decided in |
//! |---|---|
//! | There is no leader. Which replica campaigns, and when? | [`election`] |
//! | A partition is new. How long do requests wait for its leader? | [`first_election`] |
//! | The leader makes no progress. When does it give way? | [`stall`] |
//! | The leader gives way. Which replica may succeed it? | [`transfer`] |

pub(crate) mod election;
pub(crate) mod first_election;
pub(crate) mod stall;
pub(crate) mod transfer;
