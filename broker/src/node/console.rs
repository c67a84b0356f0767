//! Mounts the web console on the admin port, if it is enabled.

use super::member::Member;
use crate::admin::MountPoint;
use crate::cluster::was_created_at_level_10;
use crate::config::start::Config;
use crate::console::{ConsoleParts, ConsoleSite, Credential, TreeDialer};
use crate::internal::InternalClients;
use crate::login::PasswordVerifier;
use crate::operator::Control;
use crate::zookeeper::{Credentials, Port};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tracing::warn;

pub(super) struct Shared<'a> {
    pub mount_point: &'a MountPoint,
    /// As it was bound.
    pub admin_address: SocketAddr,
    pub passwords: Arc<PasswordVerifier>,
    pub operator: Control,
    pub clients: InternalClients,
    pub zookeeper: Option<Arc<Port>>,
    #[cfg(feature = "s3")]
    pub objects: Arc<dyn logd_s3::store::ObjectStore>,
}

/// Returns the console's URL.
pub(super) fn start(member: &Member, shared: Shared<'_>) -> io::Result<Option<String>> {
    let (settings, address) = (member.settings.now(), shared.admin_address);
    let config = &settings.config;
    let by_default =
        address.ip().is_loopback() && was_created_at_level_10(member.cluster.cluster_id());
    if !config.console.enable.unwrap_or(by_default) {
        return Ok(None);
    }
    if let Some(why) = obstacle(config) {
        warn!("nobody can use the console, because the admin port is not on loopback and {why}");
    }
    let site = ConsoleSite::start(ConsoleParts {
        cluster: member.cluster.clone(),
        settings: member.settings.clone(),
        authorizer: member.authorizer.clone(),
        passwords: shared.passwords,
        operator: shared.operator,
        clients: shared.clients,
        tree: shared.zookeeper.map(|port| tree_dialer(member, port)),
        #[cfg(feature = "s3")]
        objects: shared.objects,
    })?;
    let scheme = if config.admin.tls { "https" } else { "http" };
    let address = match address.ip().is_unspecified() {
        true => (Ipv4Addr::LOCALHOST, address.port()).into(),
        false => address,
    };
    let url = format!("{scheme}://{address}{}", site.home());
    shared.mount_point.mount(site);
    Ok(Some(url))
}

fn obstacle(config: &Config) -> Option<&'static str> {
    match config.admin.probes_only {
        true if config.admin.token_file.is_none() => Some("admin.token_file is not set"),
        true if !config.asks() => Some("the cluster has no logins; set auth.mechanisms"),
        _ => None,
    }
}

fn tree_dialer(member: &Member, port: Arc<Port>) -> TreeDialer {
    let (cluster, runtime) = (member.cluster.clone(), tokio::runtime::Handle::current());
    Box::new(move |principal, credential, address| {
        let viewer = Credentials::of_console(principal.clone(), address);
        let credentials = match credential {
            Credential::Anonymous => viewer,
            Credential::Certificate(subject) => viewer.with_certificate(subject.name.clone()),
            Credential::Password(mechanism, _) => {
                viewer.with_password(*mechanism, cluster.view().applied)
            }
        };
        port.dialer(credentials, runtime.clone())
    })
}
