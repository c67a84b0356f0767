//! The web console of the logd broker.
