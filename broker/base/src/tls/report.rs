//! Describes the certificates, CAs and revocation lists in use, for operators.

use super::certificates::Certificates;
use super::identity::broker_names;
use logd_crypto::{CertificateInfo, trusted_issuer};
use logd_proto::rpc::admin as api;
use rustls::pki_types::CertificateDer;
use std::time::UNIX_EPOCH;

impl Certificates {
    /// Verifies signatures for every known client, which can take a fraction of a second. `peers` is `rpc.peers`.
    pub fn report(&self, peers: &[String]) -> api::CertificateSet {
        let material = self.now();
        let trusted = material.trusted();
        let (uses, clients_incomplete) = {
            let table = self.clients.lock();
            (table.all(), table.is_incomplete)
        };
        // Brokers report their own certificates, and a revoked one cannot connect again.
        let clients = uses.iter().filter(|used| {
            used.chain
                .first()
                .is_some_and(|leaf| broker_names(leaf, peers).is_empty())
                && !material.revokes(&used.chain)
        });
        let clients = clients.map(|used| api::ClientCertificate {
            certificate: describe(&used.chain, trusted),
            connections: used.connections as u32,
            last_handshake_ms: used
                .last_handshake
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_millis() as i64),
        });
        let lists = material.revocations.iter().flat_map(|all| all.lists());
        let lists = lists.map(|list| {
            let issuer = trusted
                .iter()
                .find(|ca| list.is_from(ca))
                .and_then(|ca| CertificateInfo::parse(ca));
            api::RevocationList {
                issuer: list.issuer().to_owned(),
                issuer_key_id: issuer.map(|issuer| issuer.key_id).unwrap_or_default(),
                fingerprint: list.fingerprint(),
                next_update_ms: list.next_update().map(milliseconds),
            }
        });
        let errors =
            [&self.reload_error, &self.revocation_error].map(|error| error.borrow().clone());
        let mut errors: Vec<_> = errors.iter().flatten().map(ToString::to_string).collect();
        errors.extend(
            self.revocation_gaps
                .borrow()
                .iter()
                .map(|gap| format!("all of {gap}")),
        );
        api::CertificateSet {
            listener: self.listener.clone().unwrap_or_default(),
            own: describe(&material.chain, trusted),
            is_revoked: material.revokes(&material.chain),
            trusted: trusted
                .chunks(1)
                .filter_map(|ca| describe(ca, &[]))
                .collect(),
            revocation_lists: lists.collect(),
            errors,
            clients: clients.collect(),
            clients_incomplete,
        }
    }
}

fn describe(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Option<api::Certificate> {
    let info = CertificateInfo::parse(chain.first()?)?;
    Some(api::Certificate {
        subject: info.subject,
        key_id: info.key_id,
        not_after_ms: milliseconds(info.not_after),
        issuer: info.issuer,
        issuer_key_id: trusted_issuer(chain, trusted)
            .map(|issuer| issuer.key_id)
            .unwrap_or_default(),
    })
}

fn milliseconds(seconds: i64) -> i64 {
    seconds.saturating_mul(1_000)
}
