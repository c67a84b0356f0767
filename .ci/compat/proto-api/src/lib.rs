//! One module for each release of logd-proto.

#[macro_use]
mod macros;

pub mod of_0a055d8;
pub mod of_7423c59;
pub mod of_748e095;
pub mod of_8de69e4;
pub mod of_8e5c2ed;
pub mod of_b586fc3;
