//! The rows of the sections `auth` and `oauth`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const MECHANISMS: Row = row(
    "auth.mechanisms",
    "sasl.enabled.mechanisms",
    Kind::List,
    Applies::AtOnce,
    "Enabled SASL mechanisms: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER.",
);

pub(super) const CLEARTEXT_WITHOUT_TLS: Row = row(
    "auth.cleartext_without_tls",
    "logd.auth.cleartext_without_tls",
    Kind::Boolean,
    Applies::AtRestart,
    "Offer PLAIN and OAUTHBEARER on connections without TLS, where anyone on the network can \
     read the password or token.",
);

pub(super) const FIRST_USER_FILE: Row = row(
    "auth.first_user_file",
    "logd.auth.first_user_file",
    Kind::String,
    Applies::AtRestart,
    "File with lines of name:password. A new cluster starts with these users; later it is ignored.",
);

pub(super) const REQUIRED: Row = row(
    "auth.required",
    "logd.auth.required",
    Kind::Boolean,
    Applies::AtOnce,
    "Require authentication on listeners that offer SASL or mTLS; false: unauthenticated \
     clients connect as User:ANONYMOUS.",
);

pub(super) const ACLS: Row = row(
    "auth.acls",
    "logd.auth.acls",
    Kind::String,
    Applies::AtOnce,
    "ACL authorization. on: enforced; log: denials are logged but not enforced; off; auto: on \
     if any listener authenticates clients.",
);

pub(super) const SUPER_USERS: Row = row(
    "auth.super_users",
    "super.users",
    Kind::String,
    Applies::AtRestart,
    "Principals that bypass ACLs, separated by semicolons: User:ann;User:CN=admin.",
);

pub(super) const ALLOW_IF_NO_ACL: Row = row(
    "auth.allow_if_no_acl",
    "allow.everyone.if.no.acl.found",
    Kind::Boolean,
    Applies::AtOnce,
    "Allow everyone access to resources that have no ACL.",
);

pub(super) const CERTIFICATE_RULES: Row = row(
    "auth.certificate_rules",
    "ssl.principal.mapping.rules",
    Kind::String,
    Applies::AtRestart,
    "Rules that map a certificate subject to a principal name: RULE:pattern/replacement/, or \
     DEFAULT for the full subject.",
);

pub(super) const SESSION_MS: Row = row(
    "auth.session_ms",
    "connections.max.reauth.ms",
    Kind::Long,
    Applies::AtOnce,
    "SASL session lifetime, within which a client must re-authenticate; 0: unlimited.",
);

pub(super) const FAILURE_DELAY_MS: Row = row(
    "auth.failure_delay_ms",
    "connection.failed.authentication.delay.ms",
    Kind::Int,
    Applies::AtOnce,
    "Delay before the response to a failed authentication.",
);

pub(super) const FRAME_BYTES_MAX: Row = row(
    "auth.frame_bytes_max",
    "sasl.server.max.receive.size",
    Kind::Int,
    Applies::AtOnce,
    "Maximum request size before authentication.",
);

pub(super) const OAUTH_JWKS: Row = row(
    "oauth.jwks",
    "sasl.oauthbearer.jwks.endpoint.url",
    Kind::String,
    Applies::AtRestart,
    "File or https URL of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens.",
);

pub(super) const OAUTH_ISSUER: Row = row(
    "oauth.issuer",
    "sasl.oauthbearer.expected.issuer",
    Kind::String,
    Applies::AtRestart,
    "The iss claim that a token must have. Required with oauth.jwks.",
);

pub(super) const OAUTH_AUDIENCE: Row = row(
    "oauth.audience",
    "sasl.oauthbearer.expected.audience",
    Kind::List,
    Applies::AtRestart,
    "A token's aud claim must contain one of these. Required with oauth.jwks.",
);

pub(super) const OAUTH_SUBJECT_CLAIM: Row = row(
    "oauth.subject_claim",
    "sasl.oauthbearer.sub.claim.name",
    Kind::String,
    Applies::AtRestart,
    "The claim that holds the user name.",
);

pub(super) const OAUTH_SKEW_SECONDS: Row = row(
    "oauth.skew_seconds",
    "sasl.oauthbearer.clock.skew.seconds",
    Kind::Int,
    Applies::AtRestart,
    "Clock difference that is tolerated for a token's exp and nbf claims.",
);

pub(super) const OAUTH_REFRESH_MS: Row = row(
    "oauth.refresh_ms",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    Kind::Long,
    Applies::AtRestart,
    "How often the JWKS is reloaded. A token with an unknown key also causes a reload.",
);

pub(super) const OAUTH_CA_FILE: Row = row(
    "oauth.ca_file",
    "logd.oauth.ca_file",
    Kind::String,
    Applies::AtRestart,
    "PEM file of the certificate authorities for the JWKS URL; empty: those of the system.",
);

pub(super) const OAUTH_ALLOW_HTTP: Row = row(
    "oauth.allow_http",
    "logd.oauth.allow_http",
    Kind::Boolean,
    Applies::AtRestart,
    "Accept an http URL beyond loopback in oauth.jwks.",
);
