//! ApiVersions: what we serve (KIP-35, KIP-511), and whether the client has reached the broker that it wanted (KIP-1242).

use super::{errors, features};
use logd_cluster::ClusterState;
use logd_proto::api::served::advertised_versions;
use logd_proto::messages::{ApiVersionsRequest, ApiVersionsResponse};
use logd_proto::{ErrorCode, message};

/// From this version on a client names its software.
const SOFTWARE_NAME_SINCE: i16 = 3;

const NO_NODE: i32 = -1;

pub fn handle(
    request: &ApiVersionsRequest,
    version: i16,
    view: &ClusterState,
    (cluster_id, node_id): (&str, i32),
) -> ApiVersionsResponse {
    let is_named =
        is_name(&request.client_software_name) && is_name(&request.client_software_version);
    // Versions before 5 have neither id.
    let refusal = match (request.cluster_id.as_deref(), request.node_id) {
        _ if version >= SOFTWARE_NAME_SINCE && !is_named => Some(ErrorCode::InvalidRequest),
        (None, NO_NODE) => None,
        (None, _) | (_, NO_NODE) => Some(ErrorCode::InvalidRequest),
        (Some(cluster), node) if (cluster, node) == (cluster_id, node_id) => None,
        _ => Some(ErrorCode::RebootstrapRequired),
    };
    if let Some(code) = refusal {
        return message!(ApiVersionsResponse {
            error_code: errors::to_wire(code)
        });
    }
    let mut response = message!(ApiVersionsResponse {
        api_keys: advertised_versions()
    });
    features::announce(view, version, &mut response);
    response
}

/// Letters, digits, dots and hyphens, not at the ends (KIP-511).
fn is_name(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
    let outer = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(outer) && text.ends_with(outer) && text.chars().all(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: (&str, i32) = ("cluster", 0);

    #[test]
    fn a_client_that_expected_another_broker_must_bootstrap_again() {
        for (cluster_id, node_id, expected) in [
            (None, -1, ErrorCode::None),
            (Some("cluster"), 0, ErrorCode::None),
            (Some("cluster"), 1, ErrorCode::RebootstrapRequired),
            (Some("other"), 0, ErrorCode::RebootstrapRequired),
            (Some("cluster"), -1, ErrorCode::InvalidRequest),
            (None, 0, ErrorCode::InvalidRequest),
        ] {
            let request = message!(ApiVersionsRequest {
                client_software_name: "a".into(),
                client_software_version: "1".into(),
                cluster_id: cluster_id.map(Into::into),
                node_id,
            });
            let response = handle(&request, 5, &ClusterState::default(), BROKER);
            assert_eq!(response.error_code, expected.code(), "{request:?}");
        }
    }

    fn error_code_for(name: &str, version: i16) -> i16 {
        let request = message!(ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "4.3.1".into()
        });
        handle(&request, version, &ClusterState::default(), BROKER).error_code
    }

    #[test]
    fn software_without_a_proper_name_is_refused_from_version_3_on() {
        assert_eq!(error_code_for("apache-kafka-java", 3), 0);
        assert_eq!(
            error_code_for("-kafka", 3),
            ErrorCode::InvalidRequest.code()
        );
        assert_eq!(error_code_for("", 2), 0);
    }

    #[test]
    fn produce_is_announced_from_version_0() {
        let response = handle(
            &ApiVersionsRequest::default(),
            0,
            &ClusterState::default(),
            BROKER,
        );
        let produce = response.api_keys.iter().find(|k| k.api_key == 0).unwrap();
        assert_eq!(produce.min_version, 0);
    }

    #[test]
    fn no_feature_is_announced_that_the_client_cannot_read() {
        let announced = |version, view: &ClusterState| {
            let request = message!(ApiVersionsRequest {
                client_software_name: "a".into(),
                client_software_version: "1".into()
            });
            let response = handle(&request, version, view, BROKER);
            let supported = response.supported_features.iter().map(|f| f.name.clone());
            let finalized = response.finalized_features.iter().map(|f| f.name.clone());
            let names = supported.chain(finalized);
            names
                .filter(|name| **name == *"transaction.version")
                .count()
        };
        let view = ClusterState::default();
        // Clients before version 4 fail at a feature that begins at 0.
        assert_eq!([3, 4].map(|version| announced(version, &view)), [1, 2]);
    }
}
