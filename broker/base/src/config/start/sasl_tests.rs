use crate::config::start::{Config, JwksLocation, RawConfig, overlay};

const TLS: [(&str, &str); 2] = [("tls.cert_file", "tls.crt"), ("tls.key_file", "tls.key")];
const OAUTH: [(&str, &str); 3] = [
    ("oauth.jwks", "https://idp.example/keys"),
    ("oauth.issuer", "idp"),
    ("oauth.audience", "kafka"),
];
const SCRAM: (&str, &str) = ("auth.mechanisms", "SCRAM-SHA-512");
const EXPOSED: (&str, &str) = ("kafka.addr", "0.0.0.0:9092");
const TLS_OFF: (&str, &str) = ("tls.mode", "off");

fn start(base: &[(&str, &str)], more: &[(&str, &str)]) -> Result<Config, String> {
    let raw = overlay(&RawConfig::default(), base.iter().chain(more).copied()).unwrap();
    Config::try_from(raw).map_err(|error| error.to_string())
}

fn change(config: &Config, values: &[(&str, &str)]) -> Result<Config, String> {
    let raw = overlay(&config.written, values.iter().copied()).unwrap();
    config.changed(&raw).map_err(|error| error.to_string())
}

#[test]
fn sasl_plaintext_beyond_loopback_needs_tls_off_in_writing_and_a_required_login() {
    let config = start(&[], &[EXPOSED, SCRAM, TLS_OFF]).unwrap();
    assert!(config.warnings.iter().any(|w| w.contains("unencrypted")));
    for settings in [
        &[SCRAM][..],
        &[TLS_OFF],
        &[SCRAM, TLS_OFF, ("auth.required", "false")],
        &[SCRAM, TLS_OFF, ("zookeeper.listen", "0.0.0.0:2181")],
        &[SCRAM, TLS_OFF, ("s3.listen", "0.0.0.0:9000")],
    ] {
        let error = start(&[EXPOSED], settings).unwrap_err();
        assert!(error.contains("non-loopback"), "{settings:?}: {error}");
    }
    assert!(change(&config, &[("auth.required", "false")]).is_err());
    assert!(change(&config, &[("auth.mechanisms", "")]).is_err());
}

#[test]
fn a_dynamic_change_cannot_turn_off_tls_beyond_loopback() {
    let config = start(&TLS, &[EXPOSED, SCRAM]).unwrap();
    let error = change(&config, &[TLS_OFF]).unwrap_err();
    assert!(error.contains("non-loopback"), "{error}");
}

#[test]
fn cleartext_mechanisms_without_tls_need_the_opt_in() {
    for name in ["PLAIN", "OAUTHBEARER"] {
        let mechanism = ("auth.mechanisms", name);
        let error = start(&OAUTH, &[mechanism, ("node.insecure", "true")]).unwrap_err();
        assert!(error.contains("cleartext_without_tls"), "{error}");
        assert!(start(&OAUTH, &[mechanism, ("auth.cleartext_without_tls", "true")]).is_ok());
        assert!(start(&OAUTH, &[mechanism, TLS[0], TLS[1]]).is_ok());
        let running = start(&OAUTH, &[SCRAM]).unwrap();
        assert!(change(&running, &[mechanism]).is_err());
    }
}

#[test]
fn plain_uses_the_credentials_of_the_enabled_scram_mechanisms_or_else_all() {
    use logd_proto::scram::Mechanism::{Sha256, Sha512};
    for (names, expected) in [
        ("PLAIN,SCRAM-SHA-256", &[Sha256][..]),
        ("SCRAM-SHA-256,SCRAM-SHA-512", &[Sha512, Sha256]),
        ("PLAIN", &[Sha512, Sha256]),
        ("", &[]),
    ] {
        let config = start(&TLS, &[("auth.mechanisms", names)]).unwrap();
        let terms = &config.kafka.listeners[0].terms;
        assert_eq!(terms.password_mechanisms(), expected, "{names}");
    }
}

#[test]
fn incomplete_or_unsafe_oauth_settings_are_refused() {
    for (setting, cause) in [
        (("oauth.issuer", ""), "oauth.issuer"),
        (("oauth.audience", ""), "oauth.audience"),
        (("oauth.subject_claim", ""), "name a claim"),
        (("oauth.jwks", "ftp://idp.example/k"), "https:// URL"),
        (("oauth.jwks", "https://a:b@idp.example/k"), "password"),
        (("oauth.jwks", "http://idp.example/k"), "oauth.allow_http"),
        (("oauth.jwks", "http://localhost.example/k"), "allow_http"),
    ] {
        let error = start(&OAUTH, &[setting]).unwrap_err();
        assert!(error.contains(cause), "{setting:?}: {error}");
    }
    let error = start(&TLS, &[("auth.mechanisms", "OAUTHBEARER")]).unwrap_err();
    assert!(error.contains("oauth.jwks"), "{error}");
}

#[test]
fn the_jwks_is_a_path_or_a_url() {
    let location = |jwks, allow_http| {
        let settings = [("oauth.jwks", jwks), ("oauth.allow_http", allow_http)];
        start(&OAUTH, &settings).unwrap().oauth.unwrap().jwks
    };
    for text in ["/etc/k.json", "file:/etc/k.json", "file:///etc/k.json"] {
        let file = JwksLocation::File("/etc/k.json".into());
        assert_eq!(location(text, "false"), file);
    }
    for (text, allow_http) in [
        ("http://[::1]:8080/k", "false"),
        ("http://localhost/k", "false"),
        ("http://idp.example/k", "true"),
    ] {
        let url = JwksLocation::Url(text.parse().unwrap());
        assert_eq!(location(text, allow_http), url);
    }
}
