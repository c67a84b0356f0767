//! The cluster's feature level, as Kafka's clients and `kafka-features.sh` see it: the feature `logd.level`, and with it
//! those of Kafka's that clients may rely on.
//!
//! Not here: when the level rises by itself (`cluster`).

use super::{RequestContext, Services, errors};
use logd_base::access::{Operation, Resource};
use logd_cluster::{
    AboveLevel, Alteration, BUILD, Cluster, ClusterState, ConfigChange, FeatureLevel,
};
use logd_proto::collect::CollectBTree;
use logd_proto::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use logd_proto::messages::update_features_request::FeatureUpdateKey;
use logd_proto::messages::update_features_response::UpdatableFeatureResult;
use logd_proto::messages::{ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse};
use logd_proto::{ErrorCode, StrBytes, message};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const NAME: &str = "logd.level";

/// Producers get a new epoch with each transaction, and add partitions by writing to them (KIP-890).
const TRANSACTION_VERSION: &str = "transaction.version";

/// Tools such as Kafbat UI read Kafka's release from it, and offer less if it is missing. Level 30 is 4.3-IV0.
const METADATA_VERSION: &str = "metadata.version";

/// Kafka's features, each with its only version.
const KAFKA_FEATURES: [(&str, i16); 4] = [
    (METADATA_VERSION, 30),
    (TRANSACTION_VERSION, 2),
    ("group.version", 1),
    ("share.version", 2),
];

/// Clients of older versions cannot read a feature whose lowest level is 0.
const LEVEL_0_SINCE: i16 = 4;

/// The setting with which operators cap the level.
const LEVEL_MAX_SETTING: &str = "logd.node.feature_level_max";

/// From this version on there are no results for single features.
const NO_RESULTS_SINCE: i16 = 2;

/// The longest that a response waits for the level to rise.
const RAISE_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Levels in the protocol's numbers.
fn number(level: FeatureLevel) -> i16 {
    i16::try_from(level.number()).unwrap_or(i16::MAX)
}

/// Adds what this build understands, and the level that the cluster is at.
pub(super) fn announce(view: &ClusterState, version: i16, response: &mut ApiVersionsResponse) {
    response.supported_features = vec![message!(SupportedFeatureKey {
        name: NAME.into(),
        min_version: number(FeatureLevel::FIRST),
        max_version: number(BUILD)
    })];
    let level = number(view.features);
    response.finalized_features = vec![message!(FinalizedFeatureKey {
        name: NAME.into(),
        min_version_level: level,
        max_version_level: level
    })];
    for (name, finalized) in KAFKA_FEATURES {
        // Kafka has no metadata.version 0.
        let min_version = match name {
            METADATA_VERSION => finalized,
            _ => 0,
        };
        if min_version > 0 || version >= LEVEL_0_SINCE {
            response
                .supported_features
                .push(message!(SupportedFeatureKey {
                    name: name.into(),
                    min_version,
                    max_version: finalized
                }));
        }
        response
            .finalized_features
            .push(message!(FinalizedFeatureKey {
                name: name.into(),
                min_version_level: finalized,
                max_version_level: finalized
            }));
    }
    response.finalized_features_epoch = i64::try_from(view.applied).unwrap_or(i64::MAX);
}

pub(super) async fn update(
    services: Arc<Services>,
    context: RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    if !services.may(&context, Operation::Alter, Resource::CLUSTER) {
        let (error_code, error_message) = errors::denied_on_cluster(Operation::Alter);
        return message!(UpdateFeaturesResponse {
            error_code,
            error_message
        });
    }
    let request_timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut results = Vec::with_capacity(request.feature_updates.len());
    for requested in &request.feature_updates {
        let done = match validate_update(&services.cluster.view(), requested) {
            Ok(Some(level)) if !request.validate_only => {
                let risen = raise_level(&services.cluster, level, request_timeout).await;
                if risen.is_ok() {
                    context.audit_change(&format!("let the feature level rise to {level}"));
                }
                risen
            }
            decided => decided.map(drop),
        };
        results.push((requested.feature.clone(), done.err()));
    }
    build_response(context.version, results)
}

type ApiError = (ErrorCode, String);

/// The level that the cluster is to rise to, if it is not there yet.
fn validate_update(
    view: &ClusterState,
    requested: &FeatureUpdateKey,
) -> Result<Option<FeatureLevel>, ApiError> {
    let refused = |why: String| Err((ErrorCode::InvalidUpdateVersion, why));
    if let Some((name, finalized)) = KAFKA_FEATURES
        .into_iter()
        .find(|(name, _)| **name == *requested.feature)
    {
        return match requested.max_version_level == finalized {
            true => Ok(None),
            false => refused(format!("{name} is always {finalized}")),
        };
    }
    if *requested.feature != *NAME {
        let feature = requested.feature.as_str();
        return refused(format!(
            "there is no feature {feature:?} here, only {NAME}, which rises by itself"
        ));
    }
    let level = u32::try_from(requested.max_version_level).unwrap_or(0);
    let (level, now) = (FeatureLevel::new(level), view.features);
    if level < now || requested.max_version_level < 1 {
        return refused(format!(
            "the cluster is at level {now}, which cannot be lowered: older releases could not read the data \
             written since"
        ));
    }
    let older = view.brokers.values().filter(|b| b.features < level);
    let older: BTreeMap<_, _> = older.map(|b| (b.id, b.features)).collect_btree();
    if !older.is_empty() {
        let above = AboveLevel {
            needed: level,
            level: now,
            older,
        };
        return refused(above.to_string());
    }
    Ok((level > now).then_some(level))
}

/// Raises the operators' cap to `level` and waits for the cluster to reach it. All brokers support
/// the level, so only the cap can be holding it back.
async fn raise_level(
    cluster: &Cluster,
    level: FeatureLevel,
    request_timeout: Duration,
) -> Result<(), ApiError> {
    let level_max = (
        LEVEL_MAX_SETTING.to_owned(),
        ConfigChange::Set(level.to_string()),
    );
    let alteration = Alteration {
        replace: false,
        changes: BTreeMap::from([level_max]),
    };
    let failed = |why: String| (ErrorCode::FeatureUpdateFailed, why);
    let set = cluster.configs.alter_brokers(None, alteration, false).await;
    set.map_err(|error| failed(error.to_string()))?;
    let mut view = cluster.watch();
    let risen = view.wait_for(|state| state.features >= level);
    match tokio::time::timeout(request_timeout.min(RAISE_TIMEOUT_MAX), risen).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(failed(format!(
            "the level may rise to {level}, and has not yet"
        ))),
    }
}

fn build_response(
    version: i16,
    results: Vec<(StrBytes, Option<ApiError>)>,
) -> UpdateFeaturesResponse {
    let coded = |refused: Option<ApiError>| match refused {
        Some((code, why)) => (errors::to_wire(code), Some(StrBytes::from(why))),
        None => (0, None),
    };
    // Clients of all versions check the top-level error first.
    let refused = results.iter().find_map(|(_, refused)| refused.clone());
    let (error_code, error_message) = coded(refused);
    let single = results.into_iter().filter(|_| version < NO_RESULTS_SINCE);
    let single = single.map(|(feature, refused)| {
        let (error_code, error_message) = coded(refused);
        message!(UpdatableFeatureResult {
            feature,
            error_code,
            error_message
        })
    });
    message!(UpdateFeaturesResponse {
        error_code,
        error_message,
        results: single.collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feature_update(feature: &str, level: i16) -> FeatureUpdateKey {
        message!(FeatureUpdateKey {
            feature: feature.to_owned().into(),
            max_version_level: level
        })
    }

    #[test]
    fn the_level_rises_and_never_falls_and_is_the_only_feature() {
        let mut view = ClusterState::default();
        view.features = FeatureLevel::new(3);
        let decided = |level| validate_update(&view, &feature_update(NAME, level));
        assert_eq!(decided(4), Ok(Some(FeatureLevel::new(4))));
        assert_eq!(decided(3), Ok(None));
        for level in [2, 0, -1] {
            assert_eq!(
                decided(level).unwrap_err().0,
                ErrorCode::InvalidUpdateVersion
            );
        }
        assert_eq!(
            validate_update(&view, &feature_update(TRANSACTION_VERSION, 2)),
            Ok(None)
        );
        assert!(validate_update(&view, &feature_update(TRANSACTION_VERSION, 1)).is_err());
        let (_, why) = validate_update(&view, &feature_update("kraft.version", 1)).unwrap_err();
        assert!(why.contains("logd.level"), "{why}");
    }

    #[test]
    fn the_metadata_version_is_announced_and_cannot_be_changed() {
        let announced = |view: &ClusterState| {
            let mut response = ApiVersionsResponse::default();
            announce(view, 3, &mut response);
            let supported = response.supported_features.iter();
            let supported = supported.map(|f| (&f.name, f.min_version, f.max_version));
            let finalized = response.finalized_features.iter();
            let finalized = finalized.map(|f| (&f.name, f.min_version_level, f.max_version_level));
            let all = supported.chain(finalized);
            let ranges = all.filter(|(name, ..)| name.as_str() == METADATA_VERSION);
            Vec::from_iter(ranges.map(|(_, min, max)| (min, max)))
        };
        let view = ClusterState::default();
        assert_eq!(announced(&view), [(30, 30); 2]);
        let is_accepted =
            |level| validate_update(&view, &feature_update(METADATA_VERSION, level)).is_ok();
        assert_eq!([29, 30, 31].map(is_accepted), [false, true, false]);
    }

    #[test]
    fn an_error_is_reported_at_the_top_level_in_every_version() {
        let refused = (ErrorCode::InvalidUpdateVersion, "not so".to_owned());
        for version in 0..=2 {
            let results = vec![("a".into(), None), ("b".into(), Some(refused.clone()))];
            let response = build_response(version, results);
            assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code());
            let single: Vec<i16> = response.results.iter().map(|r| r.error_code).collect();
            let expected: &[i16] = if version < 2 { &[0, 95] } else { &[] };
            assert_eq!(single, expected, "version {version}");
        }
    }
}
