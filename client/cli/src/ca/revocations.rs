//! The files `ca.crl` and `issued.crt` of a CA's directory.
//!
//! During a rotation both CAs sign the same entries. The lists of other CAs, such as a retired one, stay in the file: a broker may
//! still trust that CA.

use std::collections::BTreeSet;
use std::path::Path;

use logctl_common::failure::{Exit, Failure};
use logd_crypto::{RevocationList, RevocationLists, key_serial};
use logd_proto::pem;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::Authority;
use super::bundle;
use super::files::{ISSUED, NEXT_KEY, PREVIOUS_KEY, REVOCATION_LIST, read_if_exists, write};

pub struct Revocations {
    /// The serial numbers that the directory's own CAs have revoked.
    serials: BTreeSet<Vec<u8>>,
    signers: Vec<Authority>,
    /// The PEM sections with the lists of other CAs.
    foreign: Vec<String>,
    /// All lists, as the file has them.
    pub lists: Vec<RevocationList>,
}

impl Revocations {
    pub fn read(folder: &Path) -> Result<Self, Failure> {
        let mut signers = vec![Authority::open(folder)?];
        for key_file in [NEXT_KEY, PREVIOUS_KEY] {
            signers.extend(Authority::open_other(folder, key_file)?);
        }
        signers.sort_by(|a, b| a.info.key_id.cmp(&b.info.key_id));
        signers.dedup_by(|a, b| a.info.key_id == b.info.key_id);
        let mut all = Self {
            serials: BTreeSet::new(),
            signers,
            foreign: Vec::new(),
            lists: Vec::new(),
        };
        let path = folder.join(REVOCATION_LIST);
        let Some(text) = read_if_exists(&path)? else {
            return Ok(all);
        };
        let own: Vec<_> = all
            .signers
            .iter()
            .map(|signer| signer.der.clone())
            .collect();
        let parsed = RevocationLists::parse(text.as_bytes())
            .and_then(|lists| lists.check_signatures(&own).map(|()| lists));
        let parsed = parsed.map_err(|why| {
            let hint = "restore it from a broker's tls.crl_file: a new one would lack the earlier revocations";
            Failure::new(Exit::Failed, format!("{}: {why}", path.display())).hint(hint)
        })?;
        all.lists = parsed.lists().to_vec();
        for (list, section) in all.lists.iter().zip(bundle::sections(&text, "X509 CRL")) {
            match own.iter().any(|authority| list.is_from(authority)) {
                true => all.serials.extend(list.serials().map(<[u8]>::to_vec)),
                false => all.foreign.push(format!("{section}\n")),
            }
        }
        Ok(all)
    }

    /// Whether the first certificate in this PEM text is revoked.
    pub fn covers(&self, certificate: &str) -> bool {
        serials_of(certificate)
            .iter()
            .any(|serial| self.serials.contains(serial))
    }

    /// Revokes the first certificate in this PEM text, and every other one of its key.
    pub fn add(&mut self, certificate: &str) {
        self.serials.extend(serials_of(certificate));
    }

    pub fn signers(&self) -> &[Authority] {
        &self.signers
    }

    pub fn write(&self, folder: &Path) -> Result<(), Failure> {
        let own = self
            .signers
            .iter()
            .map(|signer| signer.revocation_list(self.serials.iter().map(Vec::as_slice)));
        let own: String = own.collect::<Result<_, _>>()?;
        write(
            &folder.join(REVOCATION_LIST),
            &(own + &self.foreign.concat()),
        )
    }
}

/// The certificate's own serial number, and the one that stands for its key.
fn serials_of(certificate: &str) -> Vec<Vec<u8>> {
    let chain = pem::certificates(certificate.as_bytes()).unwrap_or_default();
    match chain.first().map(|der| X509Certificate::from_der(der)) {
        Some(Ok((_, parsed))) => vec![
            parsed.serial.to_bytes_be(),
            key_serial(parsed.public_key().raw),
        ],
        _ => Vec::new(),
    }
}

/// Adds the certificates in this PEM text to `issued.crt`, so that they can be revoked after their holder's directory has changed.
pub fn record_issued(folder: &Path, certificates: &str) -> Result<(), Failure> {
    let path = folder.join(ISSUED);
    let mut issued = read_if_exists(&path)?.unwrap_or_default();
    for section in bundle::sections(certificates, "CERTIFICATE") {
        if !issued.contains(section) {
            issued = format!("{issued}{section}\n");
        }
    }
    write(&path, &issued)
}
