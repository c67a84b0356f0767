//! `[remote]`: the bucket for tiered storage and backups.

use crate::config::convert::{millis, optional};
use crate::config::described::Kind;
use crate::config::error::ConfigError;
use crate::config::setting::{INT_MAX, YEAR_MS, settings};
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [remote] RawRemote => RemoteConfig {};

    /// Bucket and prefix for tiered storage and backups: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX,
    /// az://CONTAINER/PREFIX or file:///DIRECTORY. The same on all brokers and witnesses; empty: disabled.
    url: String = "" => (url: Option<String> = optional);

    /// URL of the storage service; empty: the provider's public endpoint.
    endpoint: String = "" => (endpoint: Option<String> = optional);

    /// Region of an S3 bucket; empty: us-east-1, or AWS_REGION with instance credentials.
    region: String = "" => (region: Option<String> = optional);

    /// S3: put the bucket's name before the endpoint's host name, instead of into the path.
    virtual_hosted: bool = false;

    /// S3: server-side encryption of new objects: AES256, aws:kms or aws:kms:dsse; empty: the
    /// bucket's default.
    encryption: String = "" => (encryption: Option<String> = encryption_type);

    /// S3: the KMS key for remote.encryption; empty: the account's default key.
    kms_key_id: String = "" => (kms_key_id: Option<String> = optional);

    /// PEM file with the endpoint's certificate authorities; empty: the system's.
    ca_file: String = "" => (ca_file: Option<PathBuf> = optional);

    /// file: only remote.credentials_file. instance: the provider's environment variables, web
    /// identity or instance role, which may contact the cloud's metadata service.
    credentials: String = "file" => (uses_instance_identity: bool = is_instance);

    /// S3: aws_access_key_id, aws_secret_access_key and optionally aws_session_token, as
    /// NAME=VALUE lines. Azure: account_name and account_key. GCS: a service account's JSON key.
    /// Changes are picked up without a restart.
    credentials_file: String = "" => (credentials_file: Option<PathBuf> = optional);

    /// Longest time that records wait for their upload. A restore can lose this much.
    upload_interval_ms: i64 = 600_000, range 100..=YEAR_MS, dynamic;

    /// Size of an object. A partition uploads as soon as this much is waiting.
    object_bytes: usize = 64 << 20, range 16 << 10..=256 << 20;

    /// Download objects and compare their checksums before their records leave the brokers, and when a
    /// restore copies them. false: check only that they exist and are not truncated, which saves the traffic.
    verify_before_delete: bool = true, dynamic;

    /// Deleted records and topics stay in the bucket this long.
    delete_delay_ms: i64 = 86_400_000, range 1_000..=YEAR_MS, dynamic;

    /// Memory for downloaded records, including responses that are not sent yet.
    cache_bytes: usize = 256 << 20, range 8 << 20..=1 << 40, kind Kind::Long;

    /// Limit on this broker's uploads; 0: unlimited.
    upload_bytes_per_second: u64 = 0, alias "remote.log.manager.copy.max.bytes.per.second", dynamic;

    /// Limit on this broker's downloads for consumers; 0: unlimited.
    fetch_bytes_per_second: u64 = 0, alias "remote.log.manager.fetch.max.bytes.per.second", dynamic;

    /// How long a Fetch without records waits for a download, if its own maximum wait is shorter.
    fetch_max_wait_ms: u64 = 500, range 1..=INT_MAX, alias "remote.fetch.max.wait.ms",
        kind Kind::Int, dynamic => (fetch_max_wait: Duration = millis);

    /// How long a ListOffsets request waits for the bucket.
    list_offsets_timeout_ms: u64 = 30_000, min 1, alias "remote.list.offsets.request.timeout.ms",
        dynamic => (list_offsets_timeout: Duration = millis);
}

fn is_instance(text: &str) -> Result<bool, ConfigError> {
    match text {
        "file" => Ok(false),
        "instance" => Ok(true),
        // The text is not repeated: it may be a key.
        _ => Err(ConfigError::invalid(
            "remote.credentials",
            "...",
            "file or instance",
        )),
    }
}

fn encryption_type(text: &str) -> Result<Option<String>, ConfigError> {
    match text {
        "" => Ok(None),
        "AES256" | "aws:kms" | "aws:kms:dsse" => Ok(Some(text.to_owned())),
        _ => Err(ConfigError::invalid(
            "remote.encryption",
            text,
            "AES256, aws:kms or aws:kms:dsse",
        )),
    }
}
