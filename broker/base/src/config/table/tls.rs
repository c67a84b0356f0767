//! The rows of the files in the section `tls`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const CERT_FILE: Row = row(
    "tls.cert_file",
    "ssl.keystore.location",
    Kind::String,
    Applies::AtRestart,
    "The broker's certificate and any intermediates: a PEM file or a PKCS#12 keystore. Changed \
     contents are reloaded without a restart.",
);

pub(super) const KEY_FILE: Row = row(
    "tls.key_file",
    "logd.tls.key_file",
    Kind::String,
    Applies::AtRestart,
    "PEM file with the certificate's private key; empty if tls.cert_file has the key.",
);

pub(super) const KEY_PASSWORD_FILE: Row = row(
    "tls.key_password_file",
    "logd.tls.key_password_file",
    Kind::String,
    Applies::AtRestart,
    "File whose first line is the password of the keystore or of an encrypted key.",
);

pub(super) const CA_FILE: Row = row(
    "tls.ca_file",
    "ssl.truststore.location",
    Kind::String,
    Applies::AtRestart,
    "The trusted certificate authorities (CAs) for client and broker certificates: a PEM file or \
     a PKCS#12 truststore.",
);

pub(super) const CA_PASSWORD_FILE: Row = row(
    "tls.ca_password_file",
    "logd.tls.ca_password_file",
    Kind::String,
    Applies::AtRestart,
    "File whose first line is the password of the truststore.",
);
