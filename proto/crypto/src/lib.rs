//! The TLS provider and the key formats that logd and its client share.
