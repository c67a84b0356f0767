//! The certificates, CAs and revocation lists that each broker has loaded, with their dates.

use axum::response::Response;
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::Viewer;
use crate::listing::{Column, ListQuery};
use crate::render::Notices;

const DAY_MS: i64 = 86_400_000;

#[derive(Debug, Serialize)]
struct CertificateRow {
    broker: i32,
    listener: String,
    role: &'static str,
    subject: String,
    issuer: String,
    valid_until: Option<i64>,
    days_left: Option<i64>,
}

fn rows(broker: i32, set: &api::CertificateSet, now_ms: i64) -> Vec<CertificateRow> {
    let row = |role, subject: &str, issuer: &str, valid_until: Option<i64>| CertificateRow {
        broker,
        listener: set.listener.clone(),
        role,
        subject: subject.to_owned(),
        issuer: issuer.to_owned(),
        valid_until,
        days_left: valid_until.map(|until| until.saturating_sub(now_ms).div_euclid(DAY_MS)),
    };
    let of = |role, certificate: &api::Certificate| {
        row(
            role,
            &certificate.subject,
            &certificate.issuer,
            Some(certificate.not_after_ms),
        )
    };
    let own = set.own.iter().map(|own| of("broker", own));
    let lists = set
        .revocation_lists
        .iter()
        .map(|list| row("revocation list", "", &list.issuer, list.next_update_ms));
    own.chain(set.trusted.iter().map(|ca| of("trusted CA", ca)))
        .chain(lists)
        .collect()
}

pub(super) async fn list(viewer: Viewer, query: ListQuery) -> Response {
    const COLUMNS: &[Column<CertificateRow>] = &[
        ("until", |row| row.valid_until.into()),
        ("broker", |row| i64::from(row.broker).into()),
        ("subject", |row| row.subject.as_str().into()),
    ];
    let (notices, now_ms) = (Notices::default(), jiff::Timestamp::now().as_millisecond());
    let list = notices.fetch("the certificates", viewer.security()).await.map(|security| {
        for id in &security.silent {
            notices.warn(format!("The certificates of broker {id} are missing: it did not answer."));
        }
        let mut all = Vec::new();
        for broker in &security.brokers {
            let id = broker.node_id;
            let Some(certificates) = &broker.certificates else {
                notices.warn(format!("The certificates of broker {id} are missing: its release does not report them."));
                continue;
            };
            for set in &certificates.sets {
                for error in &set.errors {
                    notices.warn(format!("Broker {id} cannot use {error}."));
                }
                if set.is_revoked {
                    notices.warn(format!("The certificate of broker {id} is revoked."));
                }
                all.extend(rows(id, set, now_ms));
            }
        }
        query.list(all, |row| format!("{} {} {}", row.role, row.subject, row.issuer), COLUMNS)
    });
    super::show(
        &viewer,
        "Certificates",
        "security certificates",
        &notices,
        list,
    )
}
