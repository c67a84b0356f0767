//! Logins, certificates and permissions. All of it is rare, so handles are looked up each time.

use super::table::{
    ACCESS_DENIED, AUDIT_LINES_LOST, LOGINS, PORTS_CLOSED, TLS_CERTIFICATE_SECONDS,
    TLS_HANDSHAKES_FAILED, TLS_RELOADS, TLS_REVOCATION_PROBLEM,
};
use super::{CORE, counter, gauge};
use metrics_exporter_prometheus::PrometheusRecorder;

const REVOCATION_PROBLEMS: [&str; 3] = ["expired", "incomplete", "unusable"];

/// Exports these counters at zero, because `increase()` misses the event that creates a series.
pub(super) fn register(recorder: &PrometheusRecorder) {
    counter(recorder, &AUDIT_LINES_LOST, &[]).increment(0);
    counter(recorder, &TLS_HANDSHAKES_FAILED, &[]).increment(0);
    gauge(recorder, &PORTS_CLOSED, &[]).set(0.0);
    for outcome in ["taken", "refused"] {
        counter(recorder, &TLS_RELOADS, &[outcome]).increment(0);
    }
    for problem in REVOCATION_PROBLEMS {
        gauge(recorder, &TLS_REVOCATION_PROBLEM, &[problem]).set(0.0);
    }
}

/// A client asked for what it is not allowed. `refused`: false while refusals are only logged.
pub fn denied(api: &str, refused: bool) {
    let outcome = if refused { "refused" } else { "logged" };
    counter(&CORE.recorder, &ACCESS_DENIED, &[api, outcome]).increment(1);
}

/// The audit log lacks some lines.
pub fn audit_lines_lost(lines: u64) {
    counter(&CORE.recorder, &AUDIT_LINES_LOST, &[]).increment(lines);
}

/// Somebody logged in, or tried to.
pub(crate) fn logged_in(mechanism: &str, good: bool) {
    let outcome = if good { "good" } else { "failed" };
    counter(&CORE.recorder, &LOGINS, &[mechanism, outcome]).increment(1);
}

/// Credentials could not be checked, so the client has to try again.
pub(crate) fn login_unavailable(mechanism: &str) {
    counter(&CORE.recorder, &LOGINS, &[mechanism, "unavailable"]).increment(1);
}

pub fn set_ports_closed(ports: usize) {
    gauge(&CORE.recorder, &PORTS_CLOSED, &[]).set(ports as f64);
}

/// A connection did not get past its TLS handshake.
pub fn tls_handshake_failed() {
    counter(&CORE.recorder, &TLS_HANDSHAKES_FAILED, &[]).increment(1);
}

/// The files of TLS had other contents.
pub fn tls_reloaded(good: bool) {
    let outcome = if good { "taken" } else { "refused" };
    counter(&CORE.recorder, &TLS_RELOADS, &[outcome]).increment(1);
}

/// How long this broker's certificate is still good.
pub fn tls_certificate_left(seconds: f64) {
    gauge(&CORE.recorder, &TLS_CERTIFICATE_SECONDS, &[]).set(seconds);
}

/// Whether a list in `tls.crl_file` has expired, whether one may miss revocations, and whether the file cannot be reloaded.
pub fn set_tls_revocation_problems(expired: bool, incomplete: bool, unusable: bool) {
    for (problem, is_present) in REVOCATION_PROBLEMS
        .into_iter()
        .zip([expired, incomplete, unusable])
    {
        gauge(&CORE.recorder, &TLS_REVOCATION_PROBLEM, &[problem]).set(f64::from(is_present));
    }
}
