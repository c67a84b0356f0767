//! Who should lead a partition. Pure: observations and the time are arguments.
//!
//! | Question | Decided in |
//! |---|---|
//! | There is no leader. Which replica campaigns, and when? | [`election`] |
//! | The leader makes no progress. When does it give way? | [`stall`] |
//! | The leader gives way. Which replica may succeed it? | [`transfer`] |

pub(in crate::cluster) mod election;
pub(in crate::cluster) mod stall;
pub(in crate::cluster) mod transfer;
