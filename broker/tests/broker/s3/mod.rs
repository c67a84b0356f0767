//! The S3 endpoint, over HTTP, on the real object store.

mod bad_input;
mod client;
mod conventions;
mod lifecycle;
mod multipart;
mod objects;
mod secured;

use crate::common::{Broker, free_addresses, free_port, grpc, until_seen};
use client::{Key, S3};
use logd_proto::rpc::s3::CreateAccessKeyRequest;
use logd_proto::rpc::s3::s3_admin_client::S3AdminClient;
use std::net::SocketAddr;
use tempfile::NamedTempFile;
use tonic::Status;
use tonic::transport::Channel;

const MASTER_SECRET: &str = "a secret of at least thirty-two bytes";

fn key_file(secret: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), secret).expect("written");
    file
}

fn settings(address: SocketAddr, key_file: &NamedTempFile) -> Vec<(&'static str, String)> {
    vec![
        ("LOGD_S3__LISTEN", address.to_string()),
        ("LOGD_S3__KEY_FILE", key_file.path().display().to_string()),
    ]
}

/// The same bytes in every run, without a period that chunks of a power of two could hide.
fn data(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut data = period.repeat(length / period.len() + 1);
    data.truncate(length);
    data
}

async fn operator(member: &Broker) -> S3AdminClient<Channel> {
    let connected = S3AdminClient::connect(grpc::endpoint(member.rpc)).await;
    connected.expect("it accepts")
}

async fn try_create_key(operator: &mut S3AdminClient<Channel>, user: &str) -> Result<Key, Status> {
    let request = CreateAccessKeyRequest { user: user.into() };
    let created = operator.create_access_key(request).await?.into_inner();
    Ok(Key {
        id: created.key.expect("a key").access_key_id,
        secret: created.secret_access_key,
    })
}

/// Waits until the broker serves.
async fn create_key(operator: &mut S3AdminClient<Channel>, user: &str) -> Key {
    let create = async || try_create_key(operator, user).await;
    let created = until_seen("a key", create, Result::is_ok).await;
    created.expect("a key")
}

/// Waits until the store's topics have leaders. An attempt that timed out may have succeeded.
async fn create_bucket(s3: &S3, path: &str) {
    let create = async || s3.put(path, "").outcome().await;
    let exists = |outcome: &String| outcome == "200" || outcome.starts_with("409");
    until_seen("a bucket", create, exists).await;
}

/// An unsecured broker with the bucket `box`.
struct OneBroker {
    member: Broker,
    /// Signs with a key.
    s3: S3,
    key_file: NamedTempFile,
}

impl OneBroker {
    async fn start(more: &[(&'static str, &str)]) -> Self {
        let (address, key_file) = (free_port(), key_file(MASTER_SECRET));
        let mut settings = settings(address, &key_file);
        settings.extend(more.iter().map(|(name, value)| (*name, (*value).into())));
        let member = Broker::spawn_with(free_addresses(), "", &settings);
        member.wait();
        let s3 = S3 {
            address,
            key: Some(create_key(&mut operator(&member).await, "ann").await),
            tls: None,
        };
        create_bucket(&s3, "/box").await;
        Self {
            member,
            s3,
            key_file,
        }
    }
}
