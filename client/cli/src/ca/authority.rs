//! The authority: a key that signs, and what it signs.
//!
//! Promise: certificates have version 3, and the extensions that Java, OpenSSL and rustls ask for. They are valid since
//! an hour ago, for machines whose clocks are behind.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logctl_common::failure::{Exit, Failure};
use logd_proto::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::holder::Holder;
use super::{AUTHORITY, AUTHORITY_KEY, read};

const NAME: &str = "logd development authority";

const HOUR: Duration = Duration::from_secs(60 * 60);

pub struct Authority {
    /// Its certificate, for those who shall trust it. During a rotation, other CAs stand beside it.
    pub certificate: String,
    /// The PEM block in it that belongs to the key.
    pub own_block: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new certificate and its key, both PEM.
    pub fn create(days: u32) -> Result<(String, String), Failure> {
        let key = key()?;
        Ok((certificate(&key, days)?, key.serialize_pem()))
    }

    /// Its file with a new certificate for the same key: what it has issued stays good.
    pub fn renewed(&self, days: u32) -> Result<String, Failure> {
        let renewed = certificate(self.issuer.key(), days)?;
        Ok(self
            .certificate
            .replacen(&self.own_block, renewed.trim_end(), 1))
    }

    pub fn open(folder: &Path) -> Result<Authority, Failure> {
        let hint = format!(
            "create a certificate authority with `logctl ca init {}`",
            folder.display()
        );
        let certificate = read(&folder.join(AUTHORITY)).map_err(|failure| failure.hint(&hint))?;
        let key = read(&folder.join(AUTHORITY_KEY)).map_err(|failure| failure.hint(&hint))?;
        let unusable = |error| failed(&folder.display().to_string(), &error);
        let key = KeyPair::from_pem(&key).map_err(unusable)?;
        let own_block = block_of(&certificate, &key)
            .ok_or_else(|| {
                let message = format!(
                    "no certificate in {} belongs to {AUTHORITY_KEY}",
                    folder.join(AUTHORITY).display()
                );
                Failure::new(Exit::Failed, message)
                    .hint("add this CA's own certificate to that file")
            })?
            .to_owned();
        let issuer = Issuer::from_ca_cert_pem(&own_block, key).map_err(unusable)?;
        Ok(Authority {
            certificate,
            own_block,
            issuer,
        })
    }

    /// A certificate for somebody's key, with the names under which a broker is reached.
    pub fn issue(
        &self,
        holder: &Holder,
        names: &[String],
        key: &KeyPair,
        days: u32,
    ) -> Result<String, Failure> {
        let issued = || {
            let mut params = params(days);
            params.is_ca = IsCa::ExplicitNoCa;
            params.use_authority_key_identifier_extension = true;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            if let Some(name) = holder.common_name() {
                params.distinguished_name.push(DnType::CommonName, name);
            }
            for name in names {
                params.subject_alt_names.push(match name.parse::<IpAddr>() {
                    Ok(address) => SanType::IpAddress(address),
                    Err(_) => SanType::DnsName(name.as_str().try_into()?),
                });
            }
            if let Some(identity) = holder.identity() {
                let serves = ExtendedKeyUsagePurpose::ServerAuth;
                params.extended_key_usages.push(serves);
                params
                    .subject_alt_names
                    .push(SanType::URI(identity.try_into()?));
            }
            Ok(params.signed_by(key, &self.issuer)?.pem())
        };
        issued().map_err(|error| failed(holder.name(), &error))
    }
}

/// The PEM block of the first certificate for this key.
fn block_of<'a>(bundle: &'a str, key: &KeyPair) -> Option<&'a str> {
    let blocks = bundle.split_inclusive("-----END CERTIFICATE-----");
    let mut blocks =
        blocks.filter_map(|text| Some(&text[text.rfind("-----BEGIN CERTIFICATE-----")?..]));
    blocks.find(|block| {
        let found = pem::certificates(block.as_bytes()).unwrap_or_default();
        let parsed = found.first().map(|der| X509Certificate::from_der(der));
        matches!(parsed, Some(Ok((_, parsed))) if *parsed.public_key().subject_public_key.data == *key.public_key_raw())
    })
}

/// An authority's own certificate.
fn certificate(key: &KeyPair, days: u32) -> Result<String, Failure> {
    let mut params = params(days);
    params.distinguished_name.push(DnType::CommonName, NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let signed = params.self_signed(key);
    Ok(signed
        .map_err(|error| failed("an authority", &error))?
        .pem())
}

/// A new key, of the kind that every client knows.
pub fn key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed("a new key", &error))
}

/// Of a certificate that is valid for so long.
fn params(days: u32) -> CertificateParams {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    let begins = date_time_ymd(1970, 1, 1) + now - HOUR;
    let mut params = CertificateParams::default();
    params.not_before = begins;
    params.not_after = begins + HOUR + 24 * HOUR * days;
    params.distinguished_name = DistinguishedName::new();
    // No two of an authority may have the same, also for the same key.
    let serial = now.as_secs() * 1_000_000_000 + u64::from(now.subsec_nanos());
    params.serial_number = Some(serial.into());
    params
}

fn failed(what: &str, error: &Error) -> Failure {
    Failure::new(Exit::Failed, format!("no certificate for {what}: {error}"))
}
