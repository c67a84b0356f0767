//! Certificates on any curve and with any hash, which rcgen cannot make.

use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use p521::ecdsa::signature::hazmat::PrehashSigner;
use pkcs8::der::{Encode, Length};
use pkcs8::{EncodePrivateKey, EncodePublicKey, LineEnding};
use ring::digest;
use rustls::pki_types::alg_id;

pub const HOST: &str = "kafka.test";
pub const SEQUENCE: u8 = 0x30;

pub fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = Length::try_from(content.len()).unwrap().to_der().unwrap();
    [vec![tag], length, content].concat()
}

pub fn pem(label: &str, der: &[u8]) -> String {
    pkcs8::der::pem::encode_string(label, LineEnding::LF, der).unwrap()
}

/// Evaluates an expression with `$curve` as the crate of a curve.
macro_rules! on_curve {
    ($bits:expr, $curve:ident => $value:expr) => {
        match $bits {
            256 => {
                use p256 as $curve;
                $value
            }
            384 => {
                use p384 as $curve;
                $value
            }
            _ => {
                use p521 as $curve;
                $value
            }
        }
    };
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Ca,
    EndEntity,
    Version1,
}

/// A name, and a key that follows from it.
#[derive(Clone, Copy)]
pub struct Party {
    pub name: &'static str,
    pub curve_bits: usize,
}

pub const fn party(name: &'static str, curve_bits: usize) -> Party {
    Party { name, curve_bits }
}

impl Party {
    pub fn scalar(self) -> Vec<u8> {
        let mut scalar = vec![0; self.curve_bits.div_ceil(8) - self.name.len()];
        scalar.extend(self.name.bytes());
        scalar
    }

    pub fn key(self) -> Vec<u8> {
        let key = on_curve!(self.curve_bits, c => c::SecretKey::from_slice(&self.scalar()).unwrap().to_pkcs8_der());
        key.unwrap().as_bytes().to_vec()
    }

    fn subject(self) -> Vec<u8> {
        let name = element(0x0c, &[self.name.as_bytes()]);
        let common_name = element(SEQUENCE, &[b"\x06\x03\x55\x04\x03", &name]);
        element(SEQUENCE, &[&element(0x31, &[&common_name])])
    }

    /// A certificate for `holder`, valid until 2049.
    pub fn issue(self, holder: Party, kind: Kind, hash_bits: usize) -> Vec<u8> {
        let (algorithm, hash) = match hash_bits {
            256 => (alg_id::ECDSA_SHA256, &digest::SHA256),
            384 => (alg_id::ECDSA_SHA384, &digest::SHA384),
            _ => (alg_id::ECDSA_SHA512, &digest::SHA512),
        };
        let algorithm = element(SEQUENCE, &[&algorithm]);
        let public_key = on_curve!(holder.curve_bits, c => {
            c::SecretKey::from_slice(&holder.scalar()).unwrap().public_key().to_public_key_der()
        });
        let extension = |oid: &[u8], value: &[u8]| {
            let value = element(0x04, &[&element(SEQUENCE, &[value])]);
            element(SEQUENCE, &[oid, &value])
        };
        let mut extensions = extension(b"\x06\x03\x55\x1d\x11", &element(0x82, &[HOST.as_bytes()]));
        if kind == Kind::Ca {
            extensions.extend(extension(b"\x06\x03\x55\x1d\x13", b"\x01\x01\xff"));
        }
        let extensions = element(0xa3, &[&element(SEQUENCE, &[&extensions])]);
        let (version, extensions): (&[u8], &[u8]) = match kind {
            Kind::Version1 => (b"", b""),
            _ => (b"\xa0\x03\x02\x01\x02", &extensions),
        };
        let serial = b"\x02\x01\x01";
        let validity = b"\x30\x1e\x17\x0d200101000000Z\x17\x0d491231000000Z";
        let signed = element(
            SEQUENCE,
            &[
                version,
                serial,
                &algorithm,
                &self.subject(),
                validity,
                &holder.subject(),
                public_key.unwrap().as_bytes(),
                extensions,
            ],
        );
        let signature = on_curve!(self.curve_bits, c => {
            let key = c::ecdsa::SigningKey::from_slice(&self.scalar()).unwrap();
            let signature: c::ecdsa::DerSignature = key.sign_prehash(digest::digest(hash, &signed).as_ref()).unwrap();
            signature.as_bytes().to_vec()
        });
        let signature = element(0x03, &[&[0], &signature]);
        element(SEQUENCE, &[&signed, &algorithm, &signature])
    }
}

/// A keystore with key entries, each with its chain, and trusted entries.
pub fn keystore(keys: &[(Party, &[&[u8]])], trusted: &[&[u8]]) -> KeyStore {
    let certificate = |der: &&[u8]| Certificate::from_der(der).unwrap();
    let mut store = KeyStore::new();
    for (party, chain) in keys {
        let key = PrivateKey::from_der(&party.key()).unwrap();
        let entry = PrivateKeyChain::new(party.name, key, chain.iter().map(certificate));
        store.add_entry(party.name, KeyStoreEntry::PrivateKeyChain(entry));
    }
    for (at, der) in trusted.iter().enumerate() {
        store.add_entry(
            &at.to_string(),
            KeyStoreEntry::Certificate(certificate(der)),
        );
    }
    store
}

pub const PASSWORD: &str = "pässword";

pub fn written(store: &KeyStore) -> Vec<u8> {
    let writer = store.writer(PASSWORD).encryption_iterations(2);
    writer.mac_iterations(2).write().unwrap()
}
