//! Registrations across leader changes, restores and a mirror's failover.

use super::client::*;
use crate::common::partition::alter;
use crate::common::{Broker, free_addresses, until_seen};
use crate::secure_cluster::seeds;
use futures_util::future::join_all;
use serde_json::json;

/// Each broker with its registry.
pub async fn cluster() -> Vec<(Broker, Registry)> {
    let places = [(); 3].map(|()| free_addresses());
    let members = places.map(|at| {
        let registry = Registry::on_free_port();
        (
            Broker::spawn_with(at, &seeds(&places), &[registry.setting()]),
            registry,
        )
    });
    for (broker, _) in &members {
        broker.wait();
        until_seen("all brokers", || broker.brokers(), |all| all.len() == 3).await;
        broker.until_formed().await;
    }
    members.into()
}

#[tokio::test]
async fn concurrent_registrations_are_checked_against_each_other_and_survive_their_coordinator() {
    let mut members = cluster().await;
    members[0].1.register("a", &record(&[])).await;
    // Each is compatible with the first version, but with none of the others.
    let rivals = [
        ("int", json!(0)),
        ("string", json!("")),
        ("boolean", json!(true)),
    ]
    .map(|(kind, default)| {
        let fields = json!([{"name": "x", "type": kind, "default": default}]);
        json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()})
    });
    let racing = members.iter().zip(&rivals).map(|((_, registry), schema)| {
        registry.until_answered("POST /subjects/a/versions", schema)
    });
    let mut codes: Vec<_> = join_all(racing).await.iter().map(code_of).collect();
    codes.sort_unstable();
    assert_eq!(codes, [200, 40901, 40901]);

    let coordinator = async || {
        members.iter().position(|(broker, _)| {
            broker
                .get("/metrics")
                .contains("\nlogd_schema_registry_versions 2")
        })
    };
    let coordinator = until_seen("the coordinator", coordinator, Option::is_some).await;
    let (mut killed, its_registry) = members.remove(coordinator.unwrap());
    killed.kill();
    assert_eq!(members[0].1.register("b", &record(&["b"])).await, 3);

    // A refused write leaves nothing behind, and does not stop reads.
    let strict = async || alter(&members[0].0, TOPIC, &[("min.insync.replicas", "3")]).await;
    until_seen("the setting", strict, Result::is_ok)
        .await
        .unwrap();
    let (level, refused) = (json!({"compatibility": "BACKWARD"}), record(&["refused"]));
    until_seen(
        "a refusal",
        || members[0].1.code("PUT /config", &level),
        |code| *code == 50001,
    )
    .await;
    assert_eq!(
        members[1]
            .1
            .code("POST /subjects/c/versions", &refused)
            .await,
        50001
    );
    members[1]
        .1
        .expect(&[("GET /subjects", r#"["a","b"]"#)])
        .await;
    killed.restart();
    assert_eq!(its_registry.register("c", &record(&["c"])).await, 4);

    // Without a quorum, a broker serves the schemas that it has cached, and does not claim that others are missing.
    let cached = its_registry.call("GET /schemas/ids/3").await;
    drop(members);
    assert_eq!(its_registry.call("GET /schemas/ids/3").await, cached);
    until_seen(
        "an error",
        || its_registry.call("GET /schemas/ids/9"),
        |response| code_of(response) > 50_000,
    )
    .await;
}

#[cfg(feature = "tiered")]
#[tokio::test]
async fn each_restore_brings_the_uploaded_schemas_and_skips_the_ids_of_the_others() {
    use crate::tiered::fixture::*;
    let (bucket, registry) = (Bucket::new(), Registry::on_free_port());
    let settings = [registry.setting(), ON_REQUEST[0]];
    let mut broker = bucket.broker(&settings).await;
    registry.register("first", &record(&[])).await;
    for round in 0..2 {
        back_up(&broker).await;
        let kept = registry
            .register("kept", &record(&[&format!("kept{round}?")]))
            .await;
        let schema = registry.call(&format!("GET /schemas/ids/{kept}")).await;
        until_partition(&broker, TOPIC, "an upload without a request", |p| {
            p.remote_end == p.high_watermark
        })
        .await;
        let url = until_status(&broker, "its URL", |_| true).await.url;
        bucket.set_mounted(false);
        let lost = registry.register("lost", &record(&["lost"])).await;
        broker.kill();
        bucket.set_mounted(true);

        broker = bucket.broker(&settings).await;
        registry.expect(&[("GET /subjects", "[]")]).await;
        let restored = restore(&broker, &url, "", "").await.unwrap();
        assert!(restored.warnings.concat().contains("skips their IDs"));
        assert_eq!(
            registry
                .register("new", &record(&[&format!("new{round}?")]))
                .await,
            lost + 10_000
        );
        assert_eq!(
            registry.call(&format!("GET /schemas/ids/{kept}")).await,
            schema
        );
        assert!(
            registry
                .call(&format!("GET /schemas/ids/{lost}"))
                .await
                .to_string()
                .contains("was lost")
        );
        assert_eq!(
            registry.call("GET /logd/status").await["skipped_ids"][round]["first"],
            lost
        );
    }
}

#[cfg(feature = "mirror")]
#[tokio::test]
async fn a_standby_adopts_the_mirrored_schemas_after_its_failover() {
    use crate::mirror::fixture::*;
    let ((source, primary), standby) = (Registry::start(), Registry::on_free_port());
    primary.register("a", &record(&["x"])).await;
    let mut target = Target::start(source.kafka, "", &[standby.setting()]);
    target.create(everything()).await;
    target.assert_mirrors(&source, TOPIC).await;
    standby.expect(&[("GET /schemas/ids/1", "50302")]).await;
    assert_eq!(
        standby
            .call("POST /logd/adopt?execute=true&force=true")
            .await["adopted"],
        false
    );

    target.change(Action::Failover, &[]).await;
    standby.expect(&[("GET /schemas/ids/1", "50301")]).await;
    assert_eq!(
        standby
            .until_answered("POST /logd/adopt?execute=true", &json!({}))
            .await["adopted"],
        true
    );
    assert_eq!(standby.register("a", &record(&["x"])).await, 1);
    assert_eq!(standby.register("b", &record(&["b"])).await, 10_002);
    target.broker.kill_and_restart();
    assert_eq!(standby.register("c", &record(&["c"])).await, 10_003);
}
