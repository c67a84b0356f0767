//! Refuses a certificate that would cut this broker off from its peers: in `config check`, at the start, and on reload.
//!
//! A broker without peers only warns.

use crate::cluster::Card;
use crate::config::start::{Config, TlsMode};
use crate::tls::{CertificateDefect, Material, TlsError, peer_defects};
use rustls::pki_types::UnixTime;
use std::mem::discriminant;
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
    let Some(files) = &config.tls else {
        return Ok(Vec::new());
    };
    let material = match Material::read(files) {
        Err(error) if std::fs::File::open(&error.path).is_err() => {
            return Ok(vec![format!("the certificate was not checked: {error}")]);
        }
        other => other?,
    };
    let host = config.rpc_advertise.as_ref().map(|(host, _)| host.as_str());
    let mut warnings = CertificateCheck::new(config, host).at_start(&material, config.rpc.tls)?;
    warnings.extend(material.warnings);
    Ok(warnings)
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
        current: &Material,
        new: &Material,
        mode: TlsMode,
    ) -> Result<(), TlsError> {
        let (before, defects) = (self.defects(current, mode), self.defects(new, mode));
        let known: Vec<_> = before.iter().map(discriminant).collect();
        let is_worse = defects
            .iter()
            .any(|defect| !known.contains(&discriminant(defect)));
        let current_works = !before.iter().any(CertificateDefect::is_conclusive);
        if is_worse && current_works && new.chain != current.chain && self.has_peers() {
            return Err(self.refusal(&defects));
        }
        for defect in &defects {
            warn!("{}", warning(defect));
        }
        Ok(())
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
        match Card::read(&node.data_dir) {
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
