//! Refuses a certificate that would cut this broker off from its peers: in `config check`, at the start, and on reload.
//!
//! A broker without peers only warns, and so does a listener whose certificate lacks its advertised host.

use crate::cluster::DataDir;
use crate::cluster::MembershipFile;
use crate::config::start::{Config, ListenerConfig, TlsFiles, TlsMode};
use crate::tls::{CertificateDefect, Material, TlsError, peer_defects};
use logd_crypto::{RevocationLists, TrustStore, read_file};
use rustls::pki_types::UnixTime;
use std::mem::discriminant;
use std::sync::Arc;
use tracing::warn;

#[derive(Debug, Clone)]
pub(super) struct CertificateCheck {
    config: Config,
    /// The host that peers connect to, if known.
    host: Option<String>,
}

/// Checks the TLS files for `logd config check`, and returns the warnings.
///
/// # Errors
/// If the files would stop a start. A file that cannot be opened is a warning: settings are often checked on another machine.
pub fn check_certificates(config: &Config) -> Result<Vec<String>, TlsError> {
    let own = config.kafka.listeners.iter().filter_map(|l| l.tls.as_ref());
    let mut warnings = Vec::new();
    let mut revocations = None;
    if let Some(path) = &config.crl_file {
        match read_file(path) {
            Ok(contents) => {
                let lists =
                    RevocationLists::parse(&contents).map_err(|why| TlsError::new(path, why))?;
                revocations = Some((path, Arc::new(lists)));
            }
            Err(why) => warnings.push(format!(
                "the revocation lists were not checked: {}",
                TlsError::new(path, why)
            )),
        }
    }
    // `check_authentication` reports a file that cannot be used.
    let oauth_cas = config.oauth.as_ref().and_then(|o| o.ca_file.as_deref());
    let oauth_cas = oauth_cas.and_then(|path| TrustStore::parse(&read_file(path).ok()?, None).ok());
    warnings
        .extend(oauth_cas.and_then(|trust| crate::tls::pinned_warning("oauth.ca_file", &trust)));
    let mut trusted = Vec::new();
    for files in config.tls.iter().chain(own) {
        let mut material = match Material::read(files) {
            Err(error) if std::fs::File::open(&error.path).is_err() => {
                warnings.push(format!("the certificate was not checked: {error}"));
                continue;
            }
            other => other?,
        };
        if let Some((path, lists)) = &revocations {
            lists
                .check_signatures(material.trusted())
                .map_err(|why| TlsError::new(path, why))?;
            material = material.with_revocations(files, lists.clone())?;
        }
        let host = config.rpc.advertise.as_ref().map(|(host, _)| host.as_str());
        let check = CertificateCheck::new(config, host);
        if files.listener.is_none() {
            warnings.extend(check.at_start(&material, config.rpc.tls)?);
        }
        warnings.extend(check.advertised_name_warnings(files, &material));
        trusted.extend_from_slice(material.trusted());
        warnings.extend(material.warnings);
    }
    if let Some((path, lists)) = &revocations {
        let gaps = lists.gaps(&trusted).into_iter();
        warnings.extend(gaps.map(|gap| TlsError::new(path, gap).to_string()));
    }
    Ok(warnings)
}

/// A certificate without any host name has a warning of its own.
pub(super) fn advertised_name_warning(
    listener: &ListenerConfig,
    material: &Material,
) -> Option<String> {
    let (host, _) = listener.advertise.as_ref()?;
    let matters = listener.terms.tls != TlsMode::Off && !material.names.is_empty();
    (matters && !material.is_valid_for(host)).then(|| {
        format!(
            "listener {:?} advertises {host}, but its certificate is for {:?}: clients that verify host names will refuse \
             it; add that name to the certificate, or advertise one of these",
            listener.name, material.names
        )
    })
}

impl CertificateCheck {
    pub fn new(config: &Config, host: Option<&str>) -> Self {
        Self {
            config: config.clone(),
            host: host.map(str::to_owned),
        }
    }

    /// Returns the warnings. With `rpc.tls = optional` nothing is an error: brokers may fall back to plaintext.
    pub fn at_start(&self, material: &Material, mode: TlsMode) -> Result<Vec<String>, TlsError> {
        let defects = self.defects(material, mode);
        let conclusive = defects.iter().any(CertificateDefect::is_conclusive);
        if conclusive && mode == TlsMode::On && self.has_peers() {
            return Err(self.refusal(&defects));
        }
        Ok(defects.iter().map(warning).collect())
    }

    /// Refuses a new certificate with a kind of defect that the current one does not have. A change of `tls.ca_file` alone
    /// is always accepted: a removed CA must not stay trusted.
    pub fn on_reload(
        &self,
        files: &TlsFiles,
        current: &Material,
        new: &Material,
        mode: TlsMode,
    ) -> Result<(), TlsError> {
        // Other brokers never see a listener's own certificate.
        let mode = match files.listener {
            Some(_) => TlsMode::Off,
            None => mode,
        };
        let (before, defects) = (self.defects(current, mode), self.defects(new, mode));
        let known: Vec<_> = before.iter().map(discriminant).collect();
        let is_worse = defects
            .iter()
            .any(|defect| !known.contains(&discriminant(defect)));
        let current_works = !before.iter().any(CertificateDefect::is_conclusive);
        if is_worse && current_works && new.chain != current.chain && self.has_peers() {
            return Err(self.refusal(&defects));
        }
        let warnings = defects.iter().map(warning);
        for warning in warnings.chain(self.advertised_name_warnings(files, new)) {
            warn!("{warning}");
        }
        Ok(())
    }

    /// For the Kafka listeners that use these files.
    fn advertised_name_warnings(&self, files: &TlsFiles, material: &Material) -> Vec<String> {
        let listeners = self.config.kafka.listeners.iter();
        listeners
            .filter(|l| l.tls.as_ref().or(self.config.tls.as_ref()) == Some(files))
            .filter_map(|l| advertised_name_warning(l, material))
            .collect()
    }

    fn defects(&self, material: &Material, mode: TlsMode) -> Vec<CertificateDefect> {
        match mode {
            TlsMode::Off => Vec::new(),
            _ => peer_defects(
                material,
                &self.config.rpc.peers,
                self.host.as_deref(),
                UnixTime::now(),
            ),
        }
    }

    /// By the membership file, or by the seeds before the first start. A single seed may be this broker itself.
    fn has_peers(&self) -> bool {
        let node = &self.config.node;
        match MembershipFile::read(&DataDir::local(&node.data_dir)) {
            Ok(Some(membership)) => !membership.peers.is_empty(),
            Ok(None) | Err(_) => node.seeds.len() > 1,
        }
    }

    fn refusal(&self, defects: &[CertificateDefect]) -> TlsError {
        let reasons: Vec<String> = defects.iter().map(ToString::to_string).collect();
        let path = self.config.tls.as_ref().map(|files| files.cert.clone());
        TlsError {
            path: path.unwrap_or_default(),
            why: format!(
                "other brokers would refuse this certificate: {}",
                reasons.join("; ")
            ),
        }
    }
}

fn warning(defect: &CertificateDefect) -> String {
    format!(
        "other brokers with these settings would refuse the certificate in tls.cert_file: {defect}"
    )
}
