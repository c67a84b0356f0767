//! The S3 endpoint of a local cluster: the brokers' key file, an access key, and the environment for clients.

use std::fs::{self, File};
use std::io::Read;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use logctl_common::failure::Failure;
use tonic::Code;

use super::layout::{ADMIN, ClusterDir, loopback_address};
use super::secure;
use super::state::LocalCluster;
use crate::ca;
use crate::object::connect::DEFAULT_REGION;
use crate::operator::{OperatorClient, RpcError};
use crate::security::shell_quoted;
use crate::user::key;

/// The user of the access key in an unsecured cluster.
const USER: &str = "dev";

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A broker's environment. Creates the key file if the cluster has none.
pub fn settings(home: &ClusterDir, port: u16) -> Result<[(&'static str, String); 2], Failure> {
    let file = home.s3_key_file();
    if !file.exists() {
        let mut secret = [0; 32];
        let read = File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut secret));
        read.map_err(|error| Failure::io("/dev/urandom", &error))?;
        ca::write_key(&file, &(BASE64_STANDARD.encode(secret) + "\n"), false)?;
    }
    Ok([
        ("LOGD_S3__LISTEN", loopback_address(port)),
        ("LOGD_S3__KEY_FILE", secure::absolute(&file)?),
    ])
}

/// Returns the shell command that sets up S3 clients, and saves it. `None` if the cluster has no S3 ports.
pub async fn environment(
    home: &ClusterDir,
    cluster: &LocalCluster,
    timeout: Duration,
) -> Result<Option<String>, Failure> {
    let Some(endpoints) = cluster.s3() else {
        return Ok(None);
    };
    let (id, secret) = access_key(home, cluster, timeout).await?;
    let endpoint = endpoints.split(',').next().unwrap_or_default();
    let mut command = format!(
        "export AWS_ENDPOINT_URL={endpoint} AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret} \
         AWS_REGION={DEFAULT_REGION} AWS_DEFAULT_REGION={DEFAULT_REGION}"
    );
    if cluster.secure {
        let authority = secure::absolute(&home.pki().join(ca::CA_CERTIFICATE))?;
        command += &format!(" AWS_CA_BUNDLE={}", shell_quoted(&authority));
    }
    ca::write_key(&home.s3_environment(), &format!("{command}\n"), true)?;
    Ok(Some(command))
}

/// The saved key if the cluster still has it, otherwise a new one.
async fn access_key(
    home: &ClusterDir,
    cluster: &LocalCluster,
    timeout: Duration,
) -> Result<(String, String), Failure> {
    let saved = fs::read_to_string(home.s3_environment()).unwrap_or_default();
    let value = |name| {
        saved
            .split_whitespace()
            .find_map(|word| word.strip_prefix(name))
    };
    let saved = value("AWS_ACCESS_KEY_ID=").zip(value("AWS_SECRET_ACCESS_KEY="));
    let user = match cluster.secure {
        true => format!("CN={ADMIN}"),
        false => USER.to_owned(),
    };
    let addresses = cluster
        .nodes
        .iter()
        .map(|node| loopback_address(node.ports.rpc));
    let started = Instant::now();
    let mut operator =
        OperatorClient::with_addresses(addresses.collect(), timeout, secure::tls(home, cluster)?);
    loop {
        let attempt = async {
            let known = key::list(&mut operator, Some(&user)).await?;
            match saved.filter(|(id, _)| known.iter().any(|key| key.access_key_id == *id)) {
                Some((id, secret)) => Ok((id.to_owned(), secret.to_owned())),
                None => {
                    let (key, secret) = key::create(&mut operator, &user).await?;
                    Ok::<_, RpcError>((key.access_key_id, secret))
                }
            }
        };
        match attempt.await {
            Err(RpcError {
                code: Some(Code::Unavailable),
                ..
            }) if started.elapsed() < timeout => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(refused) => {
                let hint = format!("the brokers are running; see `{}`", home.command("logs"));
                return Err(Failure::from(refused).hint(hint));
            }
            Ok(key) => return Ok(key),
        }
    }
}
