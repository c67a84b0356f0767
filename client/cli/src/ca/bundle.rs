//! PEM files with several certificates. A CA is recognized by its key, so a renewed certificate replaces the earlier one.

use logd_crypto::CertificateInfo;
use logd_proto::pem;

/// The sections with this label, each from its `-----BEGIN` to the end of its `-----END` marker.
pub fn sections<'a>(text: &'a str, label: &str) -> Vec<&'a str> {
    let (begin, end) = (
        format!("-----BEGIN {label}-----"),
        format!("-----END {label}-----"),
    );
    let parts = text
        .split_inclusive(end.as_str())
        .filter(|part| part.ends_with(&end));
    parts
        .filter_map(|part| Some(&part[part.rfind(&begin)?..]))
        .collect()
}

/// The certificates that can be parsed, each with its section.
pub fn certificates(text: &str) -> Vec<(CertificateInfo, &str)> {
    let parsed = sections(text, "CERTIFICATE")
        .into_iter()
        .filter_map(|section| {
            let der = pem::certificates(section.as_bytes()).ok()?;
            Some((CertificateInfo::parse(der.first()?)?, section))
        });
    parsed.collect()
}

/// `bundle`, followed by the certificates of `other` whose keys it lacks.
pub fn merged(bundle: &str, other: &str) -> String {
    let (known, mut merged) = (certificates(bundle), bundle.to_owned());
    for (info, section) in certificates(other) {
        if known.iter().all(|(known, _)| known.key_id != info.key_id) {
            merged = format!("{}\n{section}\n", merged.trim_end());
        }
    }
    merged
}

pub fn without_key(bundle: &str, key_id: &str) -> String {
    let removed = certificates(bundle)
        .into_iter()
        .filter(|(info, _)| info.key_id == key_id);
    let rest = removed.fold(bundle.to_owned(), |rest, (_, section)| {
        rest.replace(section, "")
    });
    format!("{}\n", rest.trim())
}
