//! Opens the S3 endpoint if `s3.listen` is set, and the operators' calls for access keys and buckets on every broker.

use super::member::Member;
use super::{BoundListener, StartError, kafka_ports, now_ms};
use crate::access::MasterSecret;
use crate::api::Throttles;
use crate::config::start::{Config, TlsMode};
use crate::http::{HttpListener, HttpServer};
use crate::operator::{Control, S3Parts};
use crate::s3::{QuotaCharger, S3Site, SecurityParts};
use crate::server::Limits;
use crate::tls::Certificates;
use logd_s3::store::ObjectStore;
use logd_s3::{EndpointSettings, HostNames};
use std::sync::Arc;

/// Quotas know every S3 client by this id, since the protocol has none.
const CLIENT_ID: &str = "s3";

/// What can fail because of the broker's surroundings, done before it joins its cluster.
pub(super) struct S3Port {
    listener: Option<HttpListener>,
    master_secret: Option<MasterSecret>,
    settings: EndpointSettings,
}

/// `kafka` has the host that clients are told if the endpoint is bound to all addresses and has no certificate.
pub(super) async fn bind(
    config: &Config,
    certificates: Option<&Certificates>,
    kafka: &[BoundListener],
) -> Result<(S3Port, Option<BoundListener>), StartError> {
    let master_secret = config.s3.key_file.as_ref().map(|path| {
        MasterSecret::read(path).map_err(|source| StartError::S3KeyFile {
            path: path.clone(),
            source,
        })
    });
    let mut port = S3Port {
        listener: None,
        master_secret: master_secret.transpose()?,
        settings: EndpointSettings::default(),
    };
    let Some(wanted) = &config.s3.listener else {
        return Ok((port, None));
    };
    let listener = HttpListener::bind(wanted.addr).await;
    let listener = listener.map_err(|source| StartError::Port {
        port: "s3",
        address: wanted.addr,
        source,
    })?;
    let address = listener.address();
    let certified = certificates.filter(|_| wanted.terms.tls != TlsMode::Off);
    let of_kafka = kafka.first().filter(|_| address.ip().is_unspecified());
    let host = certified
        .and_then(|certificates| kafka_ports::host(&certificates.now(), address.ip()))
        .or(of_kafka.map(|listener| listener.advertised.0.clone()))
        .unwrap_or_else(|| address.ip().to_string());
    let mut hosts = HostNames {
        domains: config.s3.domains.clone(),
        advertised: vec![host.clone()],
        certified: certificates.map_or(Vec::new(), |certificates| certificates.now().names.clone()),
    };
    hosts
        .advertised
        .extend(kafka.iter().map(|listener| listener.advertised.0.clone()));
    for name in hosts.advertised.iter_mut().chain(&mut hosts.certified) {
        name.make_ascii_lowercase();
    }
    port.settings = EndpointSettings {
        hosts,
        cors_origins: config.s3.cors_origins.clone(),
    };
    let bound = BoundListener {
        name: wanted.name.clone(),
        address,
        advertised: (host, address.port()),
        terms: wanted.terms.clone(),
    };
    port.listener = Some(listener);
    Ok((port, Some(bound)))
}

impl S3Port {
    pub fn serve(
        self,
        member: &Member,
        store: Arc<dyn ObjectStore>,
        control: &Control,
        limits: &Limits,
        certificates: Option<&Certificates>,
    ) -> Result<Option<HttpServer>, StartError> {
        let settings = member.settings.clone();
        control.open_s3(S3Parts {
            store: store.clone(),
            master_secret: self.master_secret.clone(),
            settings: settings.clone(),
            now_ms,
        });
        let Some((listener, master_secret)) = self.listener.zip(self.master_secret) else {
            return Ok(None);
        };
        let security = SecurityParts {
            authorizer: member.authorizer.clone(),
            settings,
            master_secret,
            limits: limits.clone(),
            charge_quota: quota_charger(member),
        };
        let site = S3Site::new(store, security, certificates.cloned(), self.settings);
        let site = site.map_err(StartError::S3Threads)?;
        Ok(Some(listener.serve(Arc::new(site))))
    }
}

/// The endpoint has meters of its own, so that a job's checkpoint does not throttle its producers.
fn quota_charger(member: &Member) -> QuotaCharger {
    let (cluster, throttles) = (member.cluster.clone(), Throttles::default());
    Box::new(move |user, quota, bytes| {
        throttles.charge(&cluster.view().quotas, (user, CLIENT_ID), quota, bytes)
    })
}
