//! How a broker comes to its cluster and stays in it: found one, join one, or come back.
//!
//! Not here: what a broker does for its cluster (`leaders`, `replicas`, `moving`).

pub(super) mod announce;
pub(super) mod card;
pub(super) mod certificates;
pub(super) mod cluster_id;
pub(super) mod formation;
pub(super) mod identity;
pub(super) mod introductions;
pub(super) mod keep;
pub(super) mod lineage;
pub(super) mod peer_requests;
pub(super) mod rejoin;
pub(super) mod seen;
pub(super) mod start;
pub(super) mod surroundings;
