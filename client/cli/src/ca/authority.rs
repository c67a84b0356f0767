//! The certificate authority (CA): its key, and the certificates and revocation lists that it
//! signs.
//!
//! Certificates are X.509 version 3, with the extensions that Java, OpenSSL and rustls require.
//! Their validity starts one hour in the past, for machines whose clocks are behind.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use logctl_common::failure::{Exit, Failure};
use logd_crypto::CertificateInfo;
use logd_proto::pem;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, RevokedCertParams, SanType, date_time_ymd,
};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::bundle;
use super::files::{CA_CERTIFICATE, CA_KEY, read};
use super::holder::CertificateHolder;

/// The validity period of a CA certificate.
pub const AUTHORITY_DAYS: u32 = 3650;

const HOUR: Duration = Duration::from_secs(60 * 60);

pub struct Authority {
    pub folder: PathBuf,
    /// The contents of `ca.crt`, which brokers and clients trust. During a rotation it also
    /// contains other CAs.
    pub certificate: String,
    /// The PEM block in `certificate` that belongs to this CA's key.
    pub own_block: String,
    pub info: CertificateInfo,
    pub der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// The certificate of a new CA, in PEM. Its subject is unique, because many TLS libraries look issuers up by name only.
    pub fn create(key: &KeyPair, days: u32) -> Result<String, Failure> {
        self_signed_certificate(key, &format!("logd CA {}", key_id(key)), days)
    }

    /// Whether logctl 0.1.4 or later has created it. Earlier releases and other tools keep no `issued.crt`.
    pub fn records_certificates(&self) -> bool {
        self.info.subject == format!("CN=logd CA {}", self.info.key_id)
    }

    /// Returns the contents of `ca.crt` with a new certificate for the same key and subject, so
    /// issued certificates stay valid.
    pub fn renewed(&self, days: u32) -> Result<String, Failure> {
        let foreign = || {
            let message = format!(
                "only a CA whose subject is a common name can be renewed, and this one is {}",
                self.info.subject
            );
            Failure::new(Exit::Failed, message).hint("renew it with the tool that created it")
        };
        let (_, parsed) = X509Certificate::from_der(&self.der).map_err(|_| foreign())?;
        let name = parsed
            .subject()
            .iter_common_name()
            .next()
            .and_then(|name| name.as_str().ok());
        let name = name
            .filter(|_| parsed.subject().iter_attributes().count() == 1)
            .ok_or_else(foreign)?;
        let renewed = self_signed_certificate(self.issuer.key(), name, days)?;
        Ok(self
            .certificate
            .replacen(&self.own_block, renewed.trim_end(), 1))
    }

    /// Opens the CA that currently issues certificates.
    pub fn open(folder: &Path) -> Result<Authority, Failure> {
        let hint = format!(
            "create a certificate authority with `logctl ca init {}`",
            folder.display()
        );
        let certificate =
            read(&folder.join(CA_CERTIFICATE)).map_err(|failure| failure.hint(&hint))?;
        let key = read_key(&folder.join(CA_KEY)).map_err(|failure| failure.hint(&hint))?;
        Self::from_key(folder, certificate, key)?.ok_or_else(|| {
            let message = format!(
                "no certificate in {} belongs to {CA_KEY}",
                folder.join(CA_CERTIFICATE).display()
            );
            Failure::new(Exit::Failed, message).hint("add this CA's own certificate to that file")
        })
    }

    /// The CA of another key file, during a rotation. `None` unless that file exists and `ca.crt` has its certificate.
    pub fn open_other(folder: &Path, key_file: &str) -> Result<Option<Authority>, Failure> {
        match folder.join(key_file) {
            path if path.exists() => Self::from_key(
                folder,
                read(&folder.join(CA_CERTIFICATE))?,
                read_key(&path)?,
            ),
            _ => Ok(None),
        }
    }

    fn from_key(
        folder: &Path,
        certificate: String,
        key: KeyPair,
    ) -> Result<Option<Authority>, Failure> {
        let id = key_id(&key);
        let Some((info, own_block)) = bundle::certificates(&certificate)
            .into_iter()
            .find(|(info, _)| info.key_id == id)
        else {
            return Ok(None);
        };
        let Some(der) = pem::certificates(own_block.as_bytes())
            .unwrap_or_default()
            .pop()
        else {
            return Ok(None);
        };
        let issuer = Issuer::from_ca_cert_der(&der, key)
            .map_err(|error| certificate_failure(&info.subject, &error))?;
        Ok(Some(Authority {
            folder: folder.to_owned(),
            own_block: own_block.to_owned(),
            certificate,
            info,
            der,
            issuer,
        }))
    }

    /// A revocation list in PEM. Brokers read it from a file, so it may last as long as a CA does.
    pub fn revocation_list<'a>(
        &self,
        serials: impl Iterator<Item = &'a [u8]>,
    ) -> Result<String, Failure> {
        let dates = params(AUTHORITY_DAYS);
        let revoked = serials.map(|serial| RevokedCertParams {
            serial_number: serial.to_vec().into(),
            revocation_time: dates.not_before,
            reason_code: None,
            invalidity_date: None,
        });
        let key_identifier = X509Certificate::from_der(&self.der)
            .ok()
            .and_then(|(_, parsed)| {
                parsed
                    .iter_extensions()
                    .find_map(|extension| match extension.parsed_extension() {
                        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                        _ => None,
                    })
            });
        let list = CertificateRevocationListParams {
            this_update: dates.not_before,
            next_update: dates.not_after,
            crl_number: dates.serial_number.unwrap_or_else(|| 1.into()),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: key_identifier
                .map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
        };
        list.signed_by(&self.issuer)
            .and_then(|list| list.pem())
            .map_err(|error| {
                Failure::new(
                    Exit::Failed,
                    format!(
                        "{} cannot sign a revocation list: {error}",
                        self.info.subject
                    ),
                )
            })
    }

    /// Issues a certificate for `key`. `names` are the host names and addresses under which a
    /// broker is reached.
    pub fn issue(
        &self,
        holder: &CertificateHolder,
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
        issued().map_err(|error| certificate_failure(holder.name(), &error))
    }
}

pub fn key_id(key: &KeyPair) -> String {
    logd_crypto::key_id(&key.subject_public_key_info())
}

pub fn read_key(path: &Path) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(&read(path)?).map_err(|error| {
        Failure::new(
            Exit::Failed,
            format!("{}: the key cannot be used: {error}", path.display()),
        )
    })
}

/// Creates the self-signed certificate of a CA.
fn self_signed_certificate(key: &KeyPair, name: &str, days: u32) -> Result<String, Failure> {
    let mut params = params(days);
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let signed = params.self_signed(key);
    Ok(signed
        .map_err(|error| certificate_failure("an authority", &error))?
        .pem())
}

/// Generates an ECDSA P-256 key, which every client supports.
pub fn generate_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        .map_err(|error| certificate_failure("a new key", &error))
}

/// Returns the parameters of a certificate that is valid for `days`.
fn params(days: u32) -> CertificateParams {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    let not_before = date_time_ymd(1970, 1, 1) + now - HOUR;
    let mut params = CertificateParams::default();
    params.not_before = not_before;
    params.not_after = not_before + HOUR + 24 * HOUR * days;
    params.distinguished_name = DistinguishedName::new();
    // Serial numbers must be unique within a CA, even among certificates of the same key.
    let serial = now.as_secs() * 1_000_000_000 + u64::from(now.subsec_nanos());
    params.serial_number = Some(serial.into());
    params
}

fn certificate_failure(what: &str, error: &Error) -> Failure {
    Failure::new(Exit::Failed, format!("no certificate for {what}: {error}"))
}
