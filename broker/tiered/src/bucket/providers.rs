//! Builds the clients of `object_store`.
//!
//! Each of its builders falls back to the cloud's metadata service if it has no keys. So keys are required here, unless the
//! operator has asked for the instance's identity.

use super::url::{BucketUrl, Provider};
use logd_base::config::start::RemoteConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

type BuildResult<T> = Result<T, Box<dyn std::error::Error>>;

/// Callers repeat a failed step themselves, and an operator should see the cause soon.
const RETRIES: usize = 3;
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The text of `remote.credentials_file`; `None` if no keys are needed.
pub fn read_credentials(url: &BucketUrl, config: &RemoteConfig) -> Result<Option<String>, String> {
    match (&config.credentials_file, config.uses_instance_identity) {
        _ if url.provider == Provider::FileSystem => Ok(None),
        (None, true) => Ok(None),
        (Some(path), false) => logd_text::read_text(path)
            .map(Some)
            .map_err(|error| format!("remote.credentials_file {}: {error}", path.display())),
        _ => Err(format!(
            "{url} needs either remote.credentials_file, or remote.credentials=instance for the cloud's identity"
        )),
    }
}

/// `timeout` applies to each request, and `read_timeout` to each wait for a part of its response.
pub fn build(
    url: &BucketUrl,
    config: &RemoteConfig,
    credentials: Option<&str>,
    timeout: Duration,
    read_timeout: Duration,
) -> BuildResult<Arc<dyn ObjectStore>> {
    if url.provider != Provider::S3
        && (config.virtual_hosted || config.encryption.is_some() || config.kms_key_id.is_some())
    {
        return Err("remote.virtual_hosted, remote.encryption and remote.kms_key_id apply only to s3:// buckets".into());
    }
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let options = || {
        client_options(config).map(|options| {
            options
                .with_timeout(timeout)
                .with_read_timeout(read_timeout)
        })
    };
    Ok(match url.provider {
        Provider::FileSystem => Arc::new(
            LocalFileSystem::new()
                .with_fsync(true)
                .with_automatic_cleanup(true),
        ),
        Provider::S3 => {
            let builder = s3(&url.bucket, config, credentials)?;
            Arc::new(
                builder
                    .with_client_options(options()?)
                    .with_retry(retry)
                    .build()?,
            )
        }
        Provider::Gcs => {
            let builder = gcs(config, credentials).with_bucket_name(&url.bucket);
            let built = builder
                .with_client_options(options()?)
                .with_retry(retry)
                .build();
            Arc::new(built.map_err(|error| match credentials {
                Some(_) => error.to_string(),
                None => format!(
                    "{error}. Workload Identity Federation files (external_account) are not supported: use the metadata service, \
                     or a service account's key in remote.credentials_file"
                ),
            })?)
        }
        Provider::Azure => {
            let builder = azure(config, credentials)?.with_container_name(&url.bucket);
            Arc::new(
                builder
                    .with_client_options(options()?)
                    .with_retry(retry)
                    .build()?,
            )
        }
    })
}

fn client_options(config: &RemoteConfig) -> BuildResult<ClientOptions> {
    // reqwest uses the process's provider. That of a program which embeds the broker stays.
    drop(Arc::unwrap_or_clone(logd_crypto::provider()).install_default());
    let is_plaintext = match config.endpoint.as_deref().map(reqwest::Url::parse) {
        None => false,
        Some(Ok(url)) if url.username().is_empty() && matches!(url.scheme(), "http" | "https") => {
            url.scheme() == "http"
        }
        Some(_) => {
            return Err("remote.endpoint must look like https://HOST or http://HOST:PORT".into());
        }
    };
    // A minimal container has no certificates, and loading none is an error.
    let needs_system_roots =
        config.uses_instance_identity || (!is_plaintext && config.ca_file.is_none());
    let options = ClientOptions::new()
        .with_allow_http(is_plaintext)
        .with_no_system_certificates(!needs_system_roots);
    let Some(path) = &config.ca_file else {
        return Ok(options);
    };
    let file = format!("remote.ca_file {}", path.display());
    let pem = logd_text::Text::open(path).map_err(|error| format!("{file}: {error}"))?;
    match Certificate::from_pem_bundle(pem.lossy().as_bytes()) {
        Ok(roots) if !roots.is_empty() => Ok(roots
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate)),
        _ => Err(format!("{file} has no PEM certificate").into()),
    }
}

fn s3(
    bucket: &str,
    config: &RemoteConfig,
    credentials: Option<&str>,
) -> BuildResult<AmazonS3Builder> {
    let mut builder = match credentials.map(KeyFile::parse).transpose()? {
        None => {
            check_aws_identity(&variable)?;
            match variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
                Some(endpoint) => AmazonS3Builder::from_env()
                    .with_metadata_endpoint(endpoint.trim_end_matches('/')),
                None => AmazonS3Builder::from_env(),
            }
        }
        Some(keys) => {
            let builder = AmazonS3Builder::new()
                .with_access_key_id(keys.require("aws_access_key_id")?)
                .with_secret_access_key(keys.require("aws_secret_access_key")?);
            match keys.0.contains_key("aws_session_token") {
                true => builder.with_token(keys.require("aws_session_token")?),
                false => builder,
            }
        }
    };
    if let Some(endpoint) = &config.endpoint {
        let endpoint = match config.virtual_hosted {
            true => virtual_host(endpoint, bucket)?,
            false => endpoint.clone(),
        };
        // AWS_ENDPOINT_URL_S3 would take precedence over the first.
        builder = builder
            .with_endpoint(&endpoint)
            .with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    if config.virtual_hosted {
        builder = builder.with_virtual_hosted_style_request(true);
    }
    if let Some(encryption) = &config.encryption {
        builder = builder.with_config("aws_server_side_encryption".parse()?, encryption);
    }
    if let Some(key) = &config.kms_key_id {
        if !matches!(
            config.encryption.as_deref(),
            Some("aws:kms" | "aws:kms:dsse")
        ) {
            return Err("remote.kms_key_id needs remote.encryption=aws:kms or aws:kms:dsse".into());
        }
        builder = builder.with_config("aws_sse_kms_key_id".parse()?, key);
    }
    if let Some(region) = &config.region {
        builder = builder.with_region(region);
    }
    // Buckets with Object Lock require a checksum. This one is computed for the signature anyway.
    Ok(builder
        .with_bucket_name(bucket)
        .with_checksum_algorithm(Checksum::SHA256))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Fails if AWS's SDKs would take another identity than `object_store`, which ignores some of their variables.
fn check_aws_identity(variable: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
    let is_set = |name: &str| variable(name).is_some();
    let unsupported = |name: &str, remedy: &str| {
        Err(format!(
            "remote.credentials=instance does not support {name}: {remedy}"
        ))
    };
    if is_set("AWS_ACCESS_KEY_ID")
        || is_set("AWS_WEB_IDENTITY_TOKEN_FILE") && is_set("AWS_ROLE_ARN")
    {
        return Ok(());
    }
    let profiles = [
        "AWS_PROFILE",
        "AWS_DEFAULT_PROFILE",
        "AWS_SHARED_CREDENTIALS_FILE",
    ];
    if let Some(name) = profiles
        .into_iter()
        .find(|name| variable(name).is_some_and(|value| value != "/dev/null"))
    {
        return unsupported(
            name,
            "unset it, or put the profile's keys into remote.credentials_file",
        );
    }
    if is_set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(());
    }
    if is_set("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        return match is_set("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            true => Ok(()),
            false => unsupported(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI without a token file",
                "set AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
        };
    }
    match variable("AWS_EC2_METADATA_DISABLED") {
        Some(value) if value.eq_ignore_ascii_case("true") => Err(
            "AWS_EC2_METADATA_DISABLED forbids the instance's role, and the environment has no other identity: unset it, or use remote.credentials_file".into(),
        ),
        _ => Ok(()),
    }
}

/// `object_store` takes a virtual-hosted endpoint as it is, but a restore opens other buckets with the same settings.
fn virtual_host(endpoint: &str, bucket: &str) -> BuildResult<String> {
    let url = reqwest::Url::parse(endpoint).ok();
    url.as_ref()
        .and_then(reqwest::Url::domain)
        .ok_or("remote.virtual_hosted needs a remote.endpoint like https://NAME")?;
    Ok(endpoint
        .trim_end_matches('/')
        .replacen("://", &format!("://{bucket}."), 1))
}

fn gcs(config: &RemoteConfig, credentials: Option<&str>) -> GoogleCloudStorageBuilder {
    let builder = match credentials {
        None => GoogleCloudStorageBuilder::from_env(),
        Some(key) => GoogleCloudStorageBuilder::new().with_service_account_key(key),
    };
    match &config.endpoint {
        Some(endpoint) => builder.with_base_url(endpoint.trim_end_matches('/')),
        None => builder,
    }
}

fn azure(config: &RemoteConfig, credentials: Option<&str>) -> BuildResult<MicrosoftAzureBuilder> {
    let builder = match credentials.map(KeyFile::parse).transpose()? {
        None => {
            let builder = MicrosoftAzureBuilder::from_env();
            let value = |key| builder.get_config_value(&key);
            if value(AzureConfigKey::AccountName).is_some()
                || value(AzureConfigKey::UseEmulator).is_some_and(|v| v != "false")
            {
                builder
            } else {
                // The Azure CLI's name for it.
                builder.with_account(variable("AZURE_STORAGE_ACCOUNT").ok_or(
                    "an Azure identity names no storage account: set AZURE_STORAGE_ACCOUNT_NAME",
                )?)
            }
        }
        Some(keys) => MicrosoftAzureBuilder::new()
            .with_account(keys.require("account_name")?)
            .with_access_key(keys.require("account_key")?),
    };
    Ok(match &config.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint.trim_end_matches('/').into()),
        None => builder,
    })
}

/// `NAME=VALUE` lines, as in an AWS credentials file with one profile or in a shell's environment file.
/// Errors repeat nothing of the file.
struct KeyFile<'a>(BTreeMap<String, &'a str>);

impl<'a> KeyFile<'a> {
    fn parse(text: &'a str) -> Result<Self, String> {
        let mut values = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let Some((name, value)) = line.trim_start_matches("export ").split_once('=') else {
                continue;
            };
            let value = value.trim().trim_matches(['"', '\'']);
            if !line.starts_with(['#', ';'])
                && !value.is_empty()
                && values.insert(name.trim().to_lowercase(), value).is_some()
            {
                return Err(format!(
                    "line {number} of remote.credentials_file repeats a name: keep only one profile"
                ));
            }
        }
        Ok(Self(values))
    }

    fn require(&self, name: &str) -> Result<&'a str, String> {
        match self.0.get(name) {
            Some(value) if !value.contains(char::is_control) => Ok(value),
            _ => Err(format!("remote.credentials_file needs a line {name}=VALUE")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builders send no request.
    #[test]
    fn addressing_and_encryption_reach_the_s3_client() {
        let keys = Some("aws_access_key_id=a\naws_secret_access_key=b");
        let config = RemoteConfig {
            endpoint: Some("http://localhost:1/".into()),
            virtual_hosted: true,
            encryption: Some("aws:kms".into()),
            kms_key_id: Some("key".into()),
            ..crate::tests::config()
        };
        let builder = s3("logs", &config, keys).unwrap();
        for (name, value) in [
            ("endpoint", "http://logs.localhost:1"),
            ("aws_endpoint_url_s3", "http://logs.localhost:1"),
            ("virtual_hosted_style_request", "true"),
            ("aws_server_side_encryption", "aws:kms"),
            ("aws_sse_kms_key_id", "key"),
        ] {
            assert_eq!(
                builder.get_config_value(&name.parse().unwrap()).unwrap(),
                value
            );
        }
        let builds = |url: &str, config| {
            build(
                &url.parse().unwrap(),
                &config,
                keys,
                Duration::ZERO,
                Duration::ZERO,
            )
            .is_ok()
        };
        assert!(builds("s3://logs", config.clone()));
        assert!(!builds(
            "s3://logs",
            RemoteConfig {
                encryption: None,
                ..config.clone()
            }
        ));
        assert!(!builds(
            "s3://logs",
            RemoteConfig {
                endpoint: Some("http://127.0.0.1:1".into()),
                ..config.clone()
            }
        ));
        assert!(!builds("file:///logs", config));
    }

    #[test]
    fn an_aws_identity_that_would_be_ignored_is_refused() {
        for (names, refused_for) in [
            ("", None),
            ("PROFILE", Some("AWS_PROFILE")),
            ("PROFILE ACCESS_KEY_ID EC2_METADATA_DISABLED", None),
            ("PROFILE WEB_IDENTITY_TOKEN_FILE ROLE_ARN", None),
            (
                "SHARED_CREDENTIALS_FILE ROLE_ARN",
                Some("AWS_SHARED_CREDENTIALS_FILE"),
            ),
            (
                "CONTAINER_CREDENTIALS_FULL_URI CONTAINER_AUTHORIZATION_TOKEN",
                Some("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
            ),
            (
                "CONTAINER_CREDENTIALS_FULL_URI CONTAINER_AUTHORIZATION_TOKEN_FILE",
                None,
            ),
            (
                "CONTAINER_CREDENTIALS_RELATIVE_URI EC2_METADATA_DISABLED",
                None,
            ),
            ("EC2_METADATA_DISABLED", Some("AWS_EC2_METADATA_DISABLED")),
        ] {
            let variable = |name: &str| {
                names
                    .split(' ')
                    .any(|set| name == format!("AWS_{set}"))
                    .then(|| "true".to_owned())
            };
            let error = check_aws_identity(&variable).err();
            assert_eq!(error.is_some(), refused_for.is_some(), "{names}: {error:?}");
            assert!(
                error
                    .unwrap_or_default()
                    .contains(refused_for.unwrap_or_default())
            );
        }
    }

    #[test]
    fn keys_are_read_from_profiles_and_environment_files() {
        for text in [
            "[default]\r\naws_secret_access_key = a+b=\r\n",
            "# a=b\n# a=c\nexport AWS_SECRET_ACCESS_KEY=\"a+b=\"",
        ] {
            assert_eq!(
                KeyFile::parse(text)
                    .unwrap()
                    .require("aws_secret_access_key"),
                Ok("a+b=")
            );
        }
        assert!(KeyFile::parse("[a]\nkey=1\n[b]\nkey=2").is_err());
        assert!(KeyFile::parse("key=").unwrap().require("key").is_err());
    }
}
