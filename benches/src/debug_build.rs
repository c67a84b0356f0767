//! Detects debug builds, whose speed says nothing about a release build's.

use logd_client::Client;
use std::time::Duration;

/// Bounds the wait for a broker that cannot be reached without TLS or a login.
const TIMEOUT: Duration = Duration::from_secs(5);

pub fn warn(program: &str) {
    eprintln!(
        "warning: {program} is a debug build, not for measuring speed; \
         use `cargo build --release --workspace`"
    );
}

/// Warns if a broker of the cluster `name` reports a debug build, and returns whether one does.
/// Kafka, older releases of logd and brokers that hide their configs report nothing.
pub async fn check_cluster(name: &str, client: &Client) -> bool {
    let admin = client.admin();
    let search = async {
        for broker in admin.describe_cluster().await.ok()?.brokers {
            if let Ok(Some(config)) = admin
                .describe_broker_config(broker.id, "logd.debug.build")
                .await
                && config.value.as_deref() == Some("true")
            {
                return Some(broker.id);
            }
        }
        None
    };
    let Ok(Some(broker)) = tokio::time::timeout(TIMEOUT, search).await else {
        return false;
    };
    warn(&format!("broker {broker} of {name}"));
    true
}
