//! A cluster restore and the backup's dynamic security settings.

use super::fixture::{BACKUP, Bucket, admin, back_up, without_options};
use crate::common::requests::{SET, alter_or_try};
use crate::common::{Broker, free_addresses, until_seen};
use crate::secure_files::is_served;
use logd_proto::rpc::backup::RestoreSelection;
use tonic::Code;

const SCRAM: (&str, &str) = ("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-512");
const LENIENT: [(&str, &str); 3] = [
    SCRAM,
    ("LOGD_AUTH__REQUIRED", "false"),
    ("LOGD_AUTH__ACLS", "log"),
];

async fn back_up_with(bucket: &Bucket, name: &str, value: &str) {
    let source = bucket.broker(&LENIENT).await;
    source.create_with("orders", &[&[1]], &[BACKUP]).await;
    let change = [(name, SET, Some(value))];
    assert_eq!(
        alter_or_try(&mut source.connect().await, (4, ""), &change, false)
            .await
            .0,
        0
    );
    back_up(&source).await;
}

/// The broker that takes the request is lenient, and the other has `settings`.
async fn two_brokers(bucket: &Bucket, settings: &[(&str, &str)]) -> [Broker; 2] {
    let (first, url) = (bucket.broker(&LENIENT).await, bucket.url());
    let settings = [settings, &[("LOGD_REMOTE__URL", &url)]].concat();
    let second = Broker::spawn_with(free_addresses(), &first.rpc.to_string(), &settings);
    second.wait();
    until_seen("both brokers", || first.brokers(), |all| all.len() == 2).await;
    first.until_formed().await;
    [first, second]
}

fn request(dry_run: bool) -> RestoreSelection {
    RestoreSelection {
        dry_run,
        ..RestoreSelection::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_would_weaken_any_broker_is_left_out_with_a_warning() {
    let bucket = Bucket::new();
    back_up_with(&bucket, "logd.auth.required", "false").await;
    let [lenient, strict] = two_brokers(&bucket, &[SCRAM]).await;
    for dry_run in [true, false] {
        let response = admin(&lenient)
            .await
            .restore_with_options(without_options(request(dry_run)))
            .await
            .expect("a restore");
        let warnings = response.into_inner().warnings.concat();
        assert!(
            warnings.contains("logd.auth.required=false is not restored"),
            "{warnings}"
        );
    }
    let has_topic = async || strict.metric("logd_cluster_partitions") > 0.0;
    until_seen("the restored metadata", has_topic, |seen| *seen).await;
    assert!(!is_served(&mut strict.connect().await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_would_close_a_port_of_any_broker_changes_nothing() {
    let bucket = Bucket::new();
    back_up_with(&bucket, "logd.auth.required", "true").await;
    let [lenient, lacking] = two_brokers(&bucket, &[]).await;
    for dry_run in [true, false] {
        let refusal = admin(&lenient)
            .await
            .restore_with_options(without_options(request(dry_run)))
            .await
            .expect_err("a refusal");
        assert_eq!(refusal.code(), Code::FailedPrecondition);
        assert!(
            refusal
                .message()
                .contains("close the port default of broker 2"),
            "{refusal}"
        );
    }
    assert!(is_served(&mut lacking.connect().await).await);

    let own = [("logd.auth.required", SET, Some("false"))];
    assert_eq!(
        alter_or_try(&mut lenient.connect().await, (4, ""), &own, false)
            .await
            .0,
        0
    );
    admin(&lenient)
        .await
        .restore_with_options(without_options(request(false)))
        .await
        .expect("the cluster's own value stays");
}
