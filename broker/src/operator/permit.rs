//! Whether somebody may ask this service something.
//!
//! Promise: where brokers speak TLS, operators are known by their certificates, and may do what ACLs for the cluster allow
//! them. Brokers may ask each other everything. On a port without TLS everybody may, as it was opened for that.

use crate::access::AUDIT;
use crate::peers::{Caller, Certified};
use std::fmt;
use std::sync::Arc;
use tonic::{Request, Status};
use tracing::info;

/// What an operator has to be allowed, on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needed {
    Describe,
    Alter,
    /// It may lose records.
    SuperUser,
}

/// Decides about who is no broker. The arguments: a certificate, its client's address, and what is needed.
type Decide = dyn Fn(&Certified, std::net::IpAddr, Needed) -> bool + Send + Sync;

#[derive(Clone)]
pub struct Permit(pub Arc<Decide>);

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Permit")
    }
}

impl Permit {
    /// Whatever may change something is in the audit log, with its `order`.
    pub(super) fn check<T>(
        &self,
        request: &Request<T>,
        needed: Needed,
        order: &dyn fmt::Debug,
    ) -> Result<(), Status> {
        let caller = request.extensions().get::<Caller>();
        let allowed = self.decide(caller, needed);
        if needed != Needed::Describe || allowed.is_err() {
            let certified = caller.and_then(|c| c.certified.as_ref());
            info!(
                target: AUDIT,
                certificate = certified.map(|c| c.subject.name.as_str()),
                peer = caller.map(|c| tracing::field::display(c.peer)),
                order = ?order,
                allowed = allowed.is_ok(),
                "an operator asks"
            );
        }
        allowed
    }

    fn decide(&self, caller: Option<&Caller>, needed: Needed) -> Result<(), Status> {
        let Some((caller, who)) = caller.and_then(|c| Some((c, c.certified.as_ref()?))) else {
            return Ok(());
        };
        if who.is_a_broker() || (self.0)(who, caller.peer.ip(), needed) {
            return Ok(());
        }
        let what = match needed {
            Needed::Describe => "Describe on the cluster is needed",
            Needed::Alter => "Alter on the cluster is needed",
            Needed::SuperUser => "only a super user may do this (auth.super_users)",
        };
        let who = &who.subject.name;
        Err(Status::permission_denied(format!(
            "{what}, and {who:?} is not authorized"
        )))
    }
}
