//! `logctl security check`.
//!
//! The brokers' reports are verified by connecting to each port. A TLS port's certificate must name
//! the advertised address and come from a CA that this command trusts. A port that is reported as
//! secured must refuse connections without TLS and without credentials.

use std::net::SocketAddr;
use std::path::Path;

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_client_core::Tls;
use logd_client_core::error::{RequestError, TlsError};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use super::certificates::{certificate_problems, revocation_differences};
use super::probe;
use crate::expiry::days_left;

/// A certificate with fewer days left should be renewed. The brokers' alert uses the same
/// threshold.
const EXPIRY_WARNING_DAYS: i64 = 30;

#[derive(Debug, Serialize)]
struct PortReport {
    node: i32,
    /// A listener's name, `rpc` or `admin`.
    port: String,
    address: String,
    tls: String,
    /// The days until the port's certificate expires, or a CA in its chain if that is earlier.
    days_left: Option<i64>,
    /// The port's problems. Empty if there are none.
    wrong: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SecurityReport {
    closed: bool,
    ports: Vec<PortReport>,
    /// The brokers that did not respond.
    silent: Vec<i32>,
}

impl Printable for SecurityReport {
    fn highlighted_word(&self) -> Option<&'static str> {
        Some("bad")
    }

    fn table(&self) -> String {
        let mut table = Table::new(&[
            ">NODE",
            "PORT",
            "ADDRESS",
            "TLS",
            ">DAYS LEFT",
            "STATE",
            "DETAIL",
        ]);
        for port in &self.ports {
            let state = if port.wrong.is_empty() { "ok" } else { "bad" };
            table.row([
                port.node.to_string(),
                port.port.clone(),
                port.address.clone(),
                port.tls.clone(),
                or_dash(port.days_left),
                state.to_owned(),
                port.wrong.join("; "),
            ]);
        }
        table.render()
    }
}

/// The problems that follow from the broker's own report of a port.
fn reported_problems(port: &api::Port, acls: &str) -> Vec<String> {
    let mut problems = Vec::new();
    // Prometheus and health probes use plain HTTP, and the admin port's pages have their own access
    // control.
    if port.kind != "admin" {
        match port.tls.as_str() {
            "on" => {}
            "optional" => problems.push("plaintext connections are also accepted".to_owned()),
            _ => problems.push("traffic is not encrypted".to_owned()),
        }
    }
    if !port.closed {
        problems.push("authentication is not required".to_owned());
    }
    if matches!(
        port.kind.as_str(),
        "kafka" | "zookeeper" | "s3" | "schema_registry"
    ) && acls != "on"
    {
        problems.push("ACLs are not enforced (auth.acls)".to_owned());
    }
    problems
}

/// Whether the address is a loopback address, which other machines cannot reach.
fn is_loopback(address: &str) -> bool {
    let parsed = address.parse::<SocketAddr>();
    parsed.is_ok_and(|address| address.ip().is_loopback())
}

/// Connects to the port, and returns the days until its certificate or a CA in its chain expires.
async fn certificate_days_left(
    context: &Context,
    tls: &Tls,
    port: &api::Port,
) -> Result<i64, String> {
    let stream = tls
        .connect(&port.address, probe::protocol(port), context.timeout())
        .await;
    let stream = stream.map_err(|error| match error {
        RequestError::Tls {
            source: TlsError::UnknownAuthority,
            ..
        } if port.kind == "kafka" => {
            format!("{error}; if this listener has its own CA, pass it with --listener-ca")
        }
        error => error.to_string(),
    })?;
    let certificates = stream.get_ref().1.peer_certificates();
    let expiration = certificates.and_then(|chain| tls.chain_expiration(chain));
    Ok(days_left(expiration.ok_or("it presents no certificate")?))
}

/// Whether a Kafka listener's certificate comes from these CAs, whatever else may be wrong with it.
async fn is_issued_by(context: &Context, authorities: &Tls, port: &api::Port) -> bool {
    port.kind == "kafka"
        && port.tls != "off"
        && !matches!(
            authorities
                .connect(&port.address, probe::protocol(port), context.timeout())
                .await,
            Err(RequestError::Tls {
                source: TlsError::UnknownAuthority,
                ..
            })
        )
}

pub(super) async fn run(
    context: &Context,
    response: api::DescribeSecurityResponse,
    listener_ca: Option<&Path>,
) -> Result<Exit, Failure> {
    let listener_ca = listener_ca.map(|path| Tls::read(path)?.without_certificate());
    let listener_ca = listener_ca.transpose();
    let listener_ca =
        listener_ca.map_err(|error| Failure::usage(format!("--listener-ca: {error}")))?;
    let tls = context.access.tls.as_ref();
    let anonymous = tls.map(Tls::without_certificate).transpose();
    let anonymous =
        anonymous.map_err(|error| Failure::usage(format!("invalid TLS configuration: {error}")))?;
    let mut ports = Vec::new();
    for broker in &response.brokers {
        let enforcement = broker.enforcement.clone().unwrap_or_default();
        for setting in &enforcement.ineffective_settings {
            context
                .out
                .warn(&format!("broker {}: {setting}", broker.node_id));
        }
        for port in broker.ports.iter().cloned() {
            let name = match port.name.is_empty() {
                true => port.kind.clone(),
                false => port.name.clone(),
            };
            let closure = enforcement
                .closed_ports
                .iter()
                .find(|closed| closed.port == name);
            let mut problems = match closure {
                Some(closed) => vec![format!("it refuses every client: {}", closed.reason)],
                None => reported_problems(&port, &broker.acls),
            };
            if port.kind == "rpc" {
                problems.extend(revocation_differences(broker, &response.brokers));
            }
            let sets = broker.certificates.iter().flat_map(|all| &all.sets);
            let own_sets = sets.filter(|set| match set.listener.as_str() {
                "" => port.kind == "rpc",
                listener => port.kind == "kafka" && port.name == listener,
            });
            problems.extend(own_sets.flat_map(certificate_problems));
            let reached =
                closure.is_none() && (port.kind != "admin" || !is_loopback(&port.address));
            let (tls, anonymous) = match &listener_ca {
                Some(own) if is_issued_by(context, own, &port).await => (Some(own), Some(own)),
                _ => (tls, anonymous.as_ref()),
            };
            let mut left = None;
            if let Some(tls) = tls.filter(|_| port.tls != "off" && reached) {
                match certificate_days_left(context, tls, &port).await {
                    Ok(days) if days < EXPIRY_WARNING_DAYS => {
                        problems.push("its certificate expires soon, or that of its CA".to_owned());
                        left = Some(days);
                    }
                    Ok(days) => left = Some(days),
                    Err(why) => problems.push(why),
                }
            }
            if reached {
                match probe::violations(&port, anonymous, context.timeout()).await {
                    Ok(violations) => problems.extend(violations),
                    // Firewalls often admit only monitoring to the admin port.
                    Err(error) if port.kind == "admin" => {
                        context
                            .out
                            .note(&format!("{} was not probed: {error}", port.address));
                    }
                    Err(error) => problems.push(format!("it could not be probed: {error}")),
                }
            }
            ports.push(PortReport {
                node: broker.node_id,
                port: name,
                address: port.address,
                tls: port.tls,
                days_left: left,
                wrong: problems,
            });
        }
    }
    let report = SecurityReport {
        closed: response.silent.is_empty() && ports.iter().all(|port| port.wrong.is_empty()),
        ports,
        silent: response.silent,
    };
    context.out.show(&report)?;
    if tls.is_none() {
        context
            .out
            .note("certificates were not checked: pass --tls with the CA certificate");
    }
    Ok(match report.closed {
        true => Exit::Done,
        false => Exit::CheckFailed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(kind: &str, tls: &str, closed: bool) -> api::Port {
        api::Port {
            kind: kind.into(),
            tls: tls.into(),
            closed,
            ..api::Port::default()
        }
    }

    #[test]
    fn unsecured_ports_are_reported_and_the_admin_port_may_be_plaintext() {
        assert!(reported_problems(&port("kafka", "on", true), "on").is_empty());
        assert!(reported_problems(&port("admin", "off", true), "off").is_empty());
        assert_eq!(
            reported_problems(&port("kafka", "optional", false), "log").len(),
            3
        );
        assert_eq!(
            reported_problems(&port("zookeeper", "on", true), "off").len(),
            1
        );
        assert_eq!(reported_problems(&port("s3", "on", true), "off").len(), 1);
        assert_eq!(
            reported_problems(&port("schema_registry", "on", true), "off").len(),
            1
        );
        assert_eq!(
            reported_problems(&port("rpc", "off", false), "off").len(),
            2
        );
    }
}
