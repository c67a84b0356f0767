//! `logctl security`: shows how well a cluster is secured, which clients still connect insecurely,
//! and which requests were denied.
//!
//! These commands change nothing. `check` exits with 6 if a port is unsecured or a certificate is
//! about to expire. A cluster is secured with `logctl cluster config`, [`crate::acl`] and
//! [`crate::user`].

mod certificates;
mod check;
mod clients;
mod denied;
mod probe;

use std::path::PathBuf;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_proto::rpc::admin as api;

use crate::operator::{OperatorClient, RpcOptions};

pub use certificates::certificate_problems;
pub use logd_client_tools::display::shell_word as shell_quoted;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Check TLS, certificates and authentication on every port of every broker; exits with 6 if any is unsecured
    Check {
        /// CA certificates for Kafka listeners whose own certificate is not from a CA in --tls
        #[arg(long, value_name = "FILE")]
        listener_ca: Option<PathBuf>,
    },
    /// List each broker's certificates, trusted CAs and revocation lists; exits with 6 if a broker cannot use its files, or lacks a list
    Certificates {
        /// Also list the certificates that clients have presented since the brokers started
        #[arg(long)]
        clients: bool,
    },
    /// List clients that connect without TLS or without authentication
    Clients {
        /// List all clients
        #[arg(long)]
        all: bool,
    },
    /// List requests that ACLs denied, each with the command that allows it
    Denied,
}

/// Fetches the security reports of all brokers through any one of them.
pub async fn describe(
    operator: &mut OperatorClient,
) -> Result<api::DescribeSecurityResponse, Failure> {
    let request = api::DescribeSecurityRequest::default();
    Ok(operator
        .call_admin("security", |mut client| async move {
            client.describe_security(request).await
        })
        .await?)
}

pub async fn run(context: &Context, rpc: RpcOptions, action: Action) -> Result<Exit, Failure> {
    let response = describe(&mut OperatorClient::new(context, rpc)).await?;
    if !response.silent.is_empty() {
        let unresponsive = logctl_common::output::joined(&response.silent);
        context
            .out
            .note(&format!("no answer from brokers {unresponsive}"));
    }
    match action {
        Action::Check { listener_ca } => {
            check::run(context, response, listener_ca.as_deref()).await
        }
        Action::Certificates { clients } => certificates::run(context, &response, clients),
        Action::Clients { all } => clients::run(context, response, all),
        Action::Denied => denied::run(context, response),
    }
}

/// Formats an age in its largest unit, such as `2h ago`.
fn ago(seconds: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let unit = UNITS.iter().find(|(length, _)| seconds >= *length);
    unit.map_or_else(
        || "now".to_owned(),
        |(length, unit)| format!("{}{unit} ago", seconds / length),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_age_is_shown_in_its_largest_unit() {
        let shown = [0, 59, 60, 7_300, 200_000].map(super::ago);
        assert_eq!(shown, ["now", "59s ago", "1m ago", "2h ago", "2d ago"]);
    }
}
