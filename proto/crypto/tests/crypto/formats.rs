//! Keystores, truststores, encrypted keys and password files, intact and damaged.

use crate::material::{Kind, PASSWORD, Party, SEQUENCE, element, keystore, party, pem, written};
use logd_crypto::{FormatError, Identity, IdentityError, Password, Secret, TrustStore};
use p12_keystore::{EncryptionAlgorithm, MacAlgorithm};
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::Encode;
use pkcs8::pkcs5::pbes2::{Kdf, Parameters};
use rustls::pki_types::alg_id;

const ROOT: Party = party("root", 256);
const ISSUER: Party = party("issuer", 256);
const ANN: Party = party("ann", 256);

/// Ann's certificate, the intermediate one, and the root's.
fn chain() -> [Vec<u8>; 3] {
    [
        ISSUER.issue(ANN, Kind::EndEntity, 256),
        ROOT.issue(ISSUER, Kind::Ca, 256),
        ROOT.issue(ROOT, Kind::Ca, 256),
    ]
}

fn open(contents: &[u8], password: Option<&str>) -> Result<Vec<Vec<u8>>, FormatError> {
    match Identity::parse(contents, contents, password) {
        Ok(identity) => Ok(identity.chain().iter().map(|c| c.to_vec()).collect()),
        Err(IdentityError::Certificate(error) | IdentityError::Key(error)) => Err(error),
    }
}

fn with_certificate(holder: Party, key: &str) -> Vec<u8> {
    (pem("CERTIFICATE", &ROOT.issue(holder, Kind::EndEntity, 256)) + key).into_bytes()
}

#[test]
fn a_keystore_yields_its_chain_in_order_with_any_cipher() {
    let [own, issuer, root] = chain();
    let unrelated = party("other", 256).issue(party("other", 256), Kind::Ca, 256);
    let store = keystore(&[(ANN, &[&own, &issuer])], &[&unrelated, &root]);
    for (cipher, mac) in [
        (
            EncryptionAlgorithm::PbeWithHmacSha256AndAes256,
            MacAlgorithm::HmacSha256,
        ),
        (
            EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc,
            MacAlgorithm::HmacSha1,
        ),
        (
            EncryptionAlgorithm::PbeWithShaAnd40BitRc4Cbc,
            MacAlgorithm::HmacSha1,
        ),
    ] {
        let writer = store.writer(PASSWORD).encryption_algorithm(cipher);
        let writer = writer.mac_algorithm(mac).encryption_iterations(2);
        let file = writer.mac_iterations(2).write().unwrap();
        assert_eq!(open(&file, Some(PASSWORD)).unwrap(), chain());
        assert_eq!(open(&file, Some("other")), Err(FormatError::WrongPassword));
        assert_eq!(open(&file, None), Err(FormatError::MissingPassword));
    }
}

#[test]
fn a_keystore_needs_exactly_one_key_that_fits_its_certificate() {
    let [own, issuer, root] = chain();
    let error = |keys: &[(Party, &[&[u8]])]| {
        open(&written(&keystore(keys, &[&root])), Some(PASSWORD)).unwrap_err()
    };
    assert_eq!(error(&[]), FormatError::NoKeyEntry);
    assert_eq!(error(&[(ISSUER, &[&own])]), FormatError::KeyMismatch);
    assert_eq!(
        error(&[(ANN, &[&own]), (ISSUER, &[&issuer])]),
        FormatError::SeveralKeys(vec!["ann".into(), "issuer".into()])
    );
    let file = written(&keystore(&[(ANN, &[&own])], &[]));
    let separate = Identity::parse(&file, b"another file", Some(PASSWORD));
    assert_eq!(
        separate.unwrap_err(),
        IdentityError::Key(FormatError::SeparateKey)
    );
}

#[test]
fn a_truststore_does_not_trust_the_chain_of_its_key() {
    let [own, issuer, root] = chain();
    let trusted = |entries: &[&[u8]]| {
        let file = written(&keystore(&[(ANN, &[&own, &issuer])], entries));
        let trust = TrustStore::parse(&file, Some(PASSWORD))?;
        Ok(trust.certificates().to_vec())
    };
    assert_eq!(trusted(&[&root]), Ok(vec![root.clone().into()]));
    assert_eq!(trusted(&[]), Err(FormatError::NoTrustedEntry));
}

#[test]
fn a_truststore_may_be_larger_than_64_kib() {
    let [_, _, root] = chain();
    let file = written(&keystore(&[], &[&root[..]; 250]));
    assert!(file.len() > 1 << 16);
    let trust = TrustStore::parse(&file, Some(PASSWORD)).unwrap();
    assert_eq!(trust.certificates().len(), 250);
}

#[test]
fn a_truncated_or_altered_keystore_is_an_error() {
    let [own, ..] = chain();
    let file = written(&keystore(&[(ANN, &[&own])], &[]));
    for at in 8..file.len() {
        let truncated = open(&file[..at], Some(PASSWORD));
        assert!(
            matches!(truncated, Err(FormatError::UnreadableKeystore(_))),
            "{at}"
        );
        let mut altered = file.clone();
        altered[at] ^= 0x02;
        // The MAC does not cover the parameters of its own algorithm.
        let result = open(&altered, Some(PASSWORD));
        assert!(result.is_err() || result == Ok(vec![own.clone()]), "{at}");
    }
}

#[test]
fn an_encrypted_key_needs_its_password_and_a_bounded_derivation() {
    let mut parameters =
        Parameters::generate_pbkdf2_sha256_aes256cbc(2, b"saltsalt", [7; 16]).unwrap();
    let key = ANN.key();
    let key = PrivateKeyInfoRef::try_from(&key[..]).unwrap();
    let encrypted = key
        .encrypt_with_params(parameters.clone(), PASSWORD)
        .unwrap();
    let file = with_certificate(ANN, &pem("ENCRYPTED PRIVATE KEY", encrypted.as_bytes()));
    assert!(open(&file, Some(PASSWORD)).is_ok());
    assert_eq!(open(&file, Some("other")), Err(FormatError::WrongPassword));
    assert_eq!(open(&file, None), Err(FormatError::MissingPassword));

    if let Kdf::Pbkdf2(kdf) = &mut parameters.kdf {
        kdf.iteration_count = 50_000_000;
    }
    let scheme = pkcs8::pkcs5::EncryptionScheme::from(parameters)
        .to_der()
        .unwrap();
    let costly = element(SEQUENCE, &[&scheme, &element(0x04, &[&[0; 16]])]);
    let file = with_certificate(ANN, &pem("ENCRYPTED PRIVATE KEY", &costly));
    assert_eq!(
        open(&file, Some(PASSWORD)),
        Err(FormatError::CostlyDerivation)
    );

    let traditional =
        pem("EC PRIVATE KEY", b"key").replacen('\n', "\nProc-Type: 4,ENCRYPTED\n\n", 1);
    let error = open(&with_certificate(ANN, &traditional), Some(PASSWORD));
    assert_eq!(error, Err(FormatError::TraditionalEncryption));
}

#[test]
fn a_key_may_lack_its_public_half_as_javas_do() {
    for (bits, algorithm) in [
        (256, alg_id::ECDSA_P256),
        (384, alg_id::ECDSA_P384),
        (521, alg_id::ECDSA_P521),
    ] {
        let holder = party("ann", bits);
        let sec1 = element(
            SEQUENCE,
            &[b"\x02\x01\x01", &element(0x04, &[&holder.scalar()])],
        );
        let (algorithm, inner) = (element(SEQUENCE, &[&algorithm]), element(0x04, &[&sec1]));
        let pkcs8 = element(SEQUENCE, &[b"\x02\x01\x00", &algorithm, &inner]);
        for key in [pem("PRIVATE KEY", &pkcs8), pem("EC PRIVATE KEY", &sec1)] {
            assert!(
                open(&with_certificate(holder, &key), None).is_ok(),
                "P-{bits}"
            );
        }
    }
}

#[test]
fn a_password_is_the_first_line_of_its_file_and_never_shows() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |contents: &[u8]| {
        std::fs::write(&file, contents).unwrap();
        Secret::read(file.path())
    };
    for (contents, expected) in [
        ("secret", "secret"),
        ("\u{feff} two words \r\nmore\r\n", " two words "),
        ("", ""),
    ] {
        assert_eq!(read(contents.as_bytes()).unwrap().expose(), expected);
    }
    assert_eq!(read(b"\xff\xfes\0\r\0\n\0").unwrap().expose(), "s");
    let latin1 = read(b"K\xe4se").unwrap_err().to_string();
    assert!(latin1.contains("not UTF-8"), "{latin1}");
    let endless = Secret::read("/dev/zero".as_ref()).unwrap_err();
    assert_eq!(endless.kind(), std::io::ErrorKind::FileTooLarge);
    let inline = Password::Inline(Secret::new("hunter2"));
    assert!(!format!("{inline:?}").contains("hunter2"));
}
