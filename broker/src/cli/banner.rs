//! What a person sees when the broker serves: where it listens, where data is, what an
//! acknowledgement means, and what to try.

use crate::config::address::join_host_port;
use crate::config::start::{ClientCertificates, ListenerSecurity, SaslMechanism, TlsMode};
use crate::node::Bound;
use std::fmt::Write as _;
use std::path::Path;

pub struct Facts<'a> {
    pub bound: &'a Bound,
    pub console_url: Option<&'a str>,
    pub data_dir: &'a Path,
    pub cluster_id: &'a str,
    pub node_id: i32,
}

/// For a broker whose admin port speaks plain HTTP.
pub fn text(facts: &Facts<'_>) -> String {
    text_with(facts, "http")
}

/// `web`: what the admin port speaks, `http` or `https`.
pub fn text_with(facts: &Facts<'_>, web: &str) -> String {
    let mut out = String::new();
    let mut line = |name: &str, value: String| {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "  {name:<11} {value}");
    };
    for l in &facts.bound.kafka {
        let (host, port) = &l.advertised;
        line(
            "kafka",
            format!(
                "{} (listener {}), advertised as {}{}",
                l.address,
                l.name,
                join_host_port(host, *port),
                l.terms.summary()
            ),
        );
    }
    if let Some(l) = &facts.bound.zookeeper {
        // The listener does not offer the SASL mechanisms that `told` would name.
        let tls = ListenerSecurity {
            tls: l.terms.tls,
            ..ListenerSecurity::OPEN
        };
        line("zookeeper", format!("{}{}", l.address, tls.summary()));
    }
    if let Some(endpoint) = facts.bound.s3_endpoint() {
        line("s3", endpoint);
    }
    if let Some(url) = facts.bound.schema_registry_url() {
        line("schemas", url);
    }
    line(
        "admin",
        format!(
            "{web}://{} (/livez /readyz /startupz /metrics)",
            facts.bound.admin
        ),
    );
    if let Some(url) = facts.console_url {
        line("console", url.to_owned());
    }
    line("rpc", facts.bound.rpc.to_string());
    line("data", facts.data_dir.display().to_string());
    line(
        "cluster",
        format!("{}, node {}", facts.cluster_id, facts.node_id),
    );
    line(
        "durability",
        "acknowledged after fsync on a majority of replicas (both acks=1 and acks=all)".into(),
    );
    if cfg!(debug_assertions) {
        line(
            "build",
            "debug: not for production or for measuring speed; use `cargo build --release`".into(),
        );
    }
    let first = facts.bound.kafka.first();
    let bootstrap = first.map_or_else(String::new, |l| {
        join_host_port(&l.advertised.0, l.advertised.1)
    });
    let version = env!("CARGO_PKG_VERSION");
    if let Some(listener) = first.filter(|l| l.terms.required || l.terms.tls == TlsMode::On) {
        // logctl cannot log in with Kerberos.
        if listener.terms.mechanisms == [SaslMechanism::Gssapi]
            && listener.terms.client_certificates == ClientCertificates::None
        {
            return format!("logd {version} serves\n{out}");
        }
        let flags = logctl_flags(&listener.terms);
        return format!(
            "logd {version} serves\n{out}\ntry:\n  logctl --brokers {bootstrap} {flags} topic list\n"
        );
    }
    format!(
        "logd {version} serves\n{out}\ntry:\n  echo hello | kcat -b {bootstrap} -P -t greetings\n  kcat -b \
         {bootstrap} -C -t greetings -e\n  kcat -b {bootstrap} -L\n"
    )
}

/// The flags with which `logctl` connects to a secured listener.
fn logctl_flags(terms: &ListenerSecurity) -> String {
    let mechanism = SaslMechanism::ALL
        .into_iter()
        .find(|m| *m != SaslMechanism::Gssapi && terms.mechanisms.contains(m));
    let tls = match (terms.tls, terms.client_certificates, mechanism) {
        (TlsMode::Off, _, Some(m)) if m.is_cleartext() => Some("--cleartext-without-tls"),
        (TlsMode::Off, ..) => None,
        (_, ClientCertificates::Required, _) | (_, ClientCertificates::Requested, None) => {
            Some("--tls CERTIFICATE_DIR")
        }
        _ => Some("--tls CA_FILE"),
    };
    let login = mechanism.and_then(|mechanism| match mechanism {
        SaslMechanism::Scram(_) => Some("--user NAME"),
        SaslMechanism::Plain => Some("--user NAME --mechanism PLAIN"),
        SaslMechanism::OAuthBearer => Some("--token-file FILE"),
        SaslMechanism::Gssapi => None,
    });
    tls.into_iter().chain(login).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::BoundListener;

    #[test]
    fn the_suggested_flags_fit_the_listener() {
        let flags = |tls, client_certificates, mechanism| {
            logctl_flags(&ListenerSecurity {
                tls,
                client_certificates,
                mechanisms: SaslMechanism::from_name(mechanism).into_iter().collect(),
                ..ListenerSecurity::OPEN
            })
        };
        let (none, requested) = (ClientCertificates::None, ClientCertificates::Requested);
        assert_eq!(flags(TlsMode::Off, none, "SCRAM-SHA-256"), "--user NAME");
        assert_eq!(flags(TlsMode::On, requested, ""), "--tls CERTIFICATE_DIR");
        let token = "--tls CA_FILE --token-file FILE";
        assert_eq!(flags(TlsMode::On, requested, "OAUTHBEARER"), token);
        assert!(flags(TlsMode::Off, none, "PLAIN").starts_with("--cleartext-without-tls"));
    }

    #[test]
    fn the_banner_says_what_was_bound_and_what_to_try() {
        let bound = Bound {
            kafka: vec![BoundListener {
                name: "default".into(),
                address: "127.0.0.1:41000".parse().unwrap(),
                advertised: ("broker.example.org".into(), 9092),
                terms: ListenerSecurity::OPEN,
            }],
            zookeeper: None,
            s3: None,
            schema_registry: None,
            admin: "127.0.0.1:9644".parse().unwrap(),
            rpc: "127.0.0.1:9645".parse().unwrap(),
            rpc_host: None,
        };
        let facts = Facts {
            bound: &bound,
            console_url: Some("http://127.0.0.1:9644/console/"),
            data_dir: Path::new("./logd-data"),
            cluster_id: "c",
            node_id: 1,
        };
        let text = text(&facts);
        for said in [
            "127.0.0.1:41000",
            "advertised as broker.example.org:9092",
            "http://127.0.0.1:9644",
            "console     http://127.0.0.1:9644/console/",
            "./logd-data",
            "fsync on a majority",
            "kcat -b broker.example.org:9092 -L",
        ] {
            assert!(text.contains(said), "{said} is missing in\n{text}");
        }
        assert_eq!(text.contains("measuring speed"), cfg!(debug_assertions));
        assert!(text_with(&facts, "https").contains("https://127.0.0.1:9644"));
    }
}
