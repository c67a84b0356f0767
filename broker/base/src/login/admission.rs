//! What a listener asks of its clients now, and who can log in.

use super::service::LoginService;
use crate::access::Users;
use crate::config::start::ListenerSecurity;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq)]
pub struct Admission {
    pub terms: ListenerSecurity,
    /// The largest frame before a login.
    pub frame_bytes_max: usize,
    /// How much later a failed login is answered, at least.
    pub failure_delay: Duration,
    pub users: Arc<Users>,
    pub logins: Arc<LoginService>,
}
