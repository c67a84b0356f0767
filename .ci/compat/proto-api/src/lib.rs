//! One module for each release of logd-proto.

pub mod of_0a055d8;
pub mod of_7423c59;
pub mod of_748e095;
