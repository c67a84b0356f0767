//! A link does not pair records with another cluster's schemas.

use super::fixture::*;

const SCHEMAS: &str = "_schemas";

fn only(topics: &str) -> LinkSpec {
    LinkSpec {
        topics: topics.into(),
        ..everything()
    }
}

async fn assert_refused(target: &Target, spec: LinkSpec, why: &str) {
    let checked = target.rpc().check(spec.clone()).await.expect("a check");
    let mut blockers = checked.get_ref().findings.iter().filter(|f| f.is_blocker);
    assert!(blockers.any(|f| f.message.contains(why)), "{checked:?}");
    let refused = target.rpc().create(spec).await.expect_err("a refusal");
    assert!(refused.message().contains(why), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_of_a_source_with_other_schemas_need_the_option() {
    let source = source_with(&["t", "u", SCHEMAS], &[]).await;
    let target = Target::start(source.kafka, "", &[]);
    target.broker.create(SCHEMAS, &[&[1]]).await;
    let empty = target.rpc().check(only("t")).await.expect("a check");
    assert!(empty.get_ref().findings.iter().all(|f| !f.is_blocker));
    write(&target.broker, SCHEMAS, batches(1)).await;
    assert_refused(&target, only("t"), "this cluster has others").await;
    let accepted = LinkSpec {
        accept_other_schemas: true,
        ..only("t")
    };
    target.create(accepted).await;
    target.assert_mirrors(&source, "t").await;
    target.rpc().create(only("t")).await.expect("a repetition");

    let alter = async |topics: &str, accept_other_schemas| {
        let request = AlterRequest {
            link: LINK.into(),
            topics: Some(topics.into()),
            accept_other_schemas,
            ..AlterRequest::default()
        };
        target.rpc().alter(request).await
    };
    alter("t|absent", false).await.expect("no topic is added");
    let refused = alter("t|u", false).await.expect_err("a refusal");
    assert!(refused.message().contains("--accept-other-schemas"));
    alter("t|u", true).await.expect("accepted");
    target.assert_mirrors(&source, "u").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrored_schemas_admit_only_their_own_source_and_sources_without_schemas() {
    let source = source_with(&["t", "u", SCHEMAS], &[]).await;
    let other = source_with(&["v"], &[]).await;
    let target = Target::linked(source.kafka, only("t|_schemas")).await;
    target.assert_mirrors(&source, SCHEMAS).await;
    let link = |name: &str, from: &Broker, topics: &str| {
        target.write_file_of(name, from.kafka, "");
        LinkSpec {
            name: name.into(),
            ..only(topics)
        }
    };
    target.create(link("same", &source, "u")).await;
    target.create(link("plain", &other, "v")).await;
    other.create(SCHEMAS, &[&[1]]).await;
    assert_refused(
        &target,
        link("other", &other, "w"),
        "this cluster has others",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_are_not_mirrored_beside_the_records_of_another_registry() {
    let source = source_with(&["t", SCHEMAS], &[]).await;
    let other = source_with(&[SCHEMAS], &[]).await;
    let target = Target::linked(source.kafka, only("t")).await;
    target.write_file_of("other", other.kafka, "");
    let spec = LinkSpec {
        name: "other".into(),
        ..everything()
    };
    assert_refused(&target, spec, "the source of link old").await;
}
