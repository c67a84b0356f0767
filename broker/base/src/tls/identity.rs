//! What makes a certificate a broker's: a name in it that `rpc.peers` lists.
//!
//! `logctl ca` writes `logd://broker/NAME` into brokers' certificates. Other authorities have other ways, so a pattern
//! may name hosts too: `dns:*.kafka.internal`, `uri:spiffe://prod/logd/*`. In a DNS name a star stays within one label
//! (RFC 6125, 6.4.3).

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

const URI: &str = "uri:";
const DNS: &str = "dns:";

/// The URI and DNS names of a certificate, each with the prefix of its patterns.
fn alternative_names(certificate: &[u8]) -> Vec<(&'static str, String)> {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
        return Vec::new();
    };
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    let names = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(name) => Some((URI, (*name).to_owned())),
            GeneralName::DNSName(name) => Some((DNS, (*name).to_owned())),
            _ => None,
        });
    names.collect()
}

/// The identities of a broker's certificate; empty if no name matches a pattern.
///
/// logd up to 7423c59 let a star span DNS labels, and the metadata may bind a broker to such a name. So these names follow
/// the matching ones, but never make a certificate a broker's.
pub fn broker_names(certificate: &[u8], patterns: &[String]) -> Vec<String> {
    let (mut matching, mut legacy) = (Vec::new(), Vec::new());
    for (kind, name) in alternative_names(certificate) {
        let patterns = patterns.iter().filter_map(|p| p.strip_prefix(kind));
        let expansions: Vec<&str> = patterns.filter_map(|p| star_expansion(p, &name)).collect();
        if expansions
            .iter()
            .any(|text| kind == URI || !text.contains('.'))
        {
            matching.push(name);
        } else if !expansions.is_empty() {
            legacy.push(name);
        }
    }
    if !matching.is_empty() {
        matching.append(&mut legacy);
    }
    matching
}

/// A replacement for the first pattern that would match the certificate if its star spanned several DNS labels.
pub(super) fn single_label_pattern(certificate: &[u8], patterns: &[String]) -> Option<String> {
    let names = alternative_names(certificate);
    names
        .iter()
        .filter(|(kind, _)| *kind == DNS)
        .find_map(|(_, name)| {
            patterns.iter().find_map(|pattern| {
                let (_, labels) =
                    star_expansion(pattern.strip_prefix(DNS)?, name)?.split_once('.')?;
                Some(pattern.replace('*', &format!("*.{labels}")))
            })
        })
}

/// A pattern without a star for each name of the certificate.
pub(super) fn exact_patterns(certificate: &[u8]) -> Vec<String> {
    let names = alternative_names(certificate).into_iter();
    names.map(|(kind, name)| format!("{kind}{name}")).collect()
}

/// The part of `name` that the pattern's star stands for, possibly empty; `None` if the rest of the pattern does not match.
fn star_expansion<'a>(pattern: &str, name: &'a str) -> Option<&'a str> {
    match pattern.split_once('*') {
        None => (pattern == name).then_some(""),
        Some((prefix, suffix)) => name.strip_prefix(prefix)?.strip_suffix(suffix),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, SanType};

    fn certificate(names: Vec<SanType>) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn a_broker_is_who_has_a_name_that_fits() {
        let uri = SanType::URI("logd://broker/kafka-1".try_into().unwrap());
        let dns = SanType::DnsName("kafka-1.internal".try_into().unwrap());
        let broker = certificate(vec![dns.clone(), uri]);
        let client = certificate(vec![dns]);
        let patterns = |all: &[&str]| all.iter().map(|p| (*p).to_owned()).collect::<Vec<_>>();
        let ours = patterns(&["uri:logd://broker/*"]);
        assert_eq!(broker_names(&broker, &ours), ["logd://broker/kafka-1"]);
        assert!(broker_names(&client, &ours).is_empty());
        let hosts = patterns(&["dns:*.internal"]);
        assert_eq!(broker_names(&client, &hosts), ["kafka-1.internal"]);
        assert!(broker_names(&client, &patterns(&["uri:*"])).is_empty());
        assert_eq!(star_expansion("ab*ba", "aba"), None);
        assert_eq!(star_expansion("ab*", "ab"), Some(""));
    }

    fn for_hosts(hosts: &[&str]) -> Vec<u8> {
        certificate(
            hosts
                .iter()
                .map(|host| SanType::DnsName((*host).try_into().unwrap()))
                .collect(),
        )
    }

    #[test]
    fn a_star_matches_one_dns_label_and_the_suggested_pattern_matches() {
        let nested = for_hosts(&["b-1.eu.kafka.x"]);
        for (pattern, suggested) in [
            ("dns:*.kafka.x", "dns:*.eu.kafka.x"),
            ("dns:*", "dns:*.eu.kafka.x"),
            ("dns:b-*", "dns:b-*.eu.kafka.x"),
            ("dns:b-1.*.x", "dns:b-1.*.kafka.x"),
        ] {
            assert!(
                broker_names(&nested, &[pattern.into()]).is_empty(),
                "{pattern}"
            );
            assert_eq!(
                single_label_pattern(&nested, &[pattern.into()]).unwrap(),
                suggested
            );
            assert_eq!(broker_names(&nested, &[suggested.into()]).len(), 1);
        }
        let uri = certificate(vec![SanType::URI("logd://broker/a.b".try_into().unwrap())]);
        assert_eq!(broker_names(&uri, &["uri:logd://broker/*".into()]).len(), 1);
    }

    #[test]
    fn a_broker_keeps_an_identity_that_spans_labels() {
        let broker = for_hosts(&["b.eu.x", "b.x", "b.y"]);
        assert_eq!(
            broker_names(&broker, &["dns:*.x".into()]),
            ["b.x", "b.eu.x"]
        );
    }
}
