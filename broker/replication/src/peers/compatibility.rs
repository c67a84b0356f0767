//! Checks that two brokers are compatible in their inter-broker protocol, the cluster's feature
//! level, and the lineage of their metadata. The code is pure.
//!
//! The check is symmetric: either broker may be the older one, and either may make the call.

use logd_proto::rpc::peer::{Identity, Lineage};
use std::cmp::Ordering;

/// The lowest feature level that a peer's build must support: that of release 0.1.5.
pub const BASELINE_LEVEL: u32 = 18;

/// Why two brokers are incompatible. Both log it, so it says which number belongs to which side.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Incompatibility {
    #[error(
        "it speaks version {theirs} of the protocol between brokers, version {needed} is needed: start a newer binary \
         there"
    )]
    TheirProtocol { theirs: u32, needed: u32 },
    #[error(
        "it needs version {needed} of the protocol between brokers, and this side speaks \
         version {ours}: a newer binary is needed on this side"
    )]
    OurProtocol { ours: u32, needed: u32 },
    #[error(
        "its build understands feature level {theirs}, the cluster is at level {level}: a downgrade is not possible; \
         start the newer binary there"
    )]
    TheirBuild { theirs: u32, level: u32 },
    #[error(
        "the build on this side understands feature level {ours}, its cluster is at level {level}: a downgrade is not \
         possible; start the newer binary"
    )]
    OurBuild { ours: u32, level: u32 },
    #[error(
        "its build understands feature level {theirs}, and a rolling upgrade needs level {BASELINE_LEVEL} (release \
         0.1.5): stop all brokers, then start the new build on each"
    )]
    BelowBaseline { theirs: u32 },
    #[error(
        "its metadata is of generation {theirs}, that of this side of generation {ours}: the metadata group was \
         recovered by force without it; a restart there takes it in again"
    )]
    TheirMetadata { theirs: u32, ours: u32 },
    #[error(
        "its metadata is of generation {theirs}, that of this side of generation {ours}: the metadata group was \
         recovered by force without this side; a restart on this side takes it in again"
    )]
    OurMetadata { theirs: u32, ours: u32 },
    #[error(
        "the metadata group was recovered by force twice, apart from each other, and both are of generation \
         {generation}: they are no longer one cluster. Stop the broker whose metadata is to go \
         on, run `logd recover-metadata --accept-data-loss` there while the other one runs, and \
         start it: the other one follows"
    )]
    Diverged { generation: u32 },
}

/// # Errors
/// If one of the two is too old for the other. A number that is absent counts as 1, as the oldest
/// builds do not send it.
pub fn check_compatibility(us: &Identity, them: &Identity) -> Result<(), Incompatibility> {
    let at_least_one = |number: u32| number.max(1);
    let (theirs, needed) = (
        at_least_one(them.protocol_version),
        at_least_one(us.protocol_version_min),
    );
    if theirs < needed {
        return Err(Incompatibility::TheirProtocol { theirs, needed });
    }
    let (ours, needed) = (
        at_least_one(us.protocol_version),
        at_least_one(them.protocol_version_min),
    );
    if ours < needed {
        return Err(Incompatibility::OurProtocol { ours, needed });
    }
    let (theirs, level) = (at_least_one(them.feature_version), us.feature_level);
    if theirs < level {
        return Err(Incompatibility::TheirBuild { theirs, level });
    }
    let (ours, level) = (at_least_one(us.feature_version), them.feature_level);
    if ours < level {
        return Err(Incompatibility::OurBuild { ours, level });
    }
    if theirs < BASELINE_LEVEL {
        return Err(Incompatibility::BelowBaseline { theirs });
    }
    match us.cluster_id.is_empty() || them.cluster_id.is_empty() {
        // A broker that belongs to no cluster yet has no metadata.
        true => Ok(()),
        false => check_lineage(&lineage_of(us), &lineage_of(them)),
    }
}

/// The lineage of a broker's metadata. It is absent if the metadata was never recovered by force.
pub(super) fn lineage_of(of: &Identity) -> Lineage {
    of.lineage.unwrap_or_default()
}

fn check_lineage(us: &Lineage, them: &Lineage) -> Result<(), Incompatibility> {
    let (ours, theirs) = (us.generation, them.generation);
    match theirs.cmp(&ours) {
        Ordering::Less => Err(Incompatibility::TheirMetadata { theirs, ours }),
        Ordering::Greater => Err(Incompatibility::OurMetadata { theirs, ours }),
        Ordering::Equal if us != them => Err(Incompatibility::Diverged { generation: ours }),
        Ordering::Equal => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Speaks these versions, understands features up to `build`, and its cluster is at `level`.
    fn broker(speaks: std::ops::RangeInclusive<u32>, build: u32, level: u32) -> Identity {
        Identity {
            protocol_version: *speaks.end(),
            protocol_version_min: *speaks.start(),
            feature_version: build,
            feature_level: level,
            ..Identity::default()
        }
    }

    #[test]
    fn an_unsupported_protocol_version_is_detected_on_both_sides() {
        let (old, new, newest) = (
            broker(1..=1, 18, 0),
            broker(1..=2, 18, 0),
            broker(2..=3, 18, 0),
        );
        assert_eq!(check_compatibility(&old, &new), Ok(()));
        assert_eq!(check_compatibility(&newest, &new), Ok(()));
        let (theirs, ours, needed) = (1, 1, 2);
        let at_least_one = Err(Incompatibility::TheirProtocol { theirs, needed });
        assert_eq!(check_compatibility(&newest, &old), at_least_one);
        assert_eq!(
            check_compatibility(&old, &newest),
            Err(Incompatibility::OurProtocol { ours, needed })
        );
    }

    #[test]
    fn a_build_below_the_clusters_level_is_detected_on_both_sides() {
        let (member, old) = (broker(1..=1, 20, 19), broker(1..=1, 18, 0));
        let (theirs, ours, level) = (18, 18, 19);
        let at_least_one = Err(Incompatibility::TheirBuild { theirs, level });
        assert_eq!(check_compatibility(&member, &old), at_least_one);
        assert_eq!(
            check_compatibility(&old, &member),
            Err(Incompatibility::OurBuild { ours, level })
        );
        assert_eq!(
            check_compatibility(&broker(1..=1, 19, 0), &member),
            Ok(()),
            "a newer level is not in use"
        );
    }

    fn with_metadata(generation: u32, survivor: u64) -> Identity {
        Identity {
            cluster_id: "c".into(),
            lineage: Some(Lineage {
                generation,
                survivor,
                term: 1_000,
            }),
            ..broker(1..=1, 18, 0)
        }
    }

    #[test]
    fn metadata_from_before_a_forced_recovery_is_detected_on_both_sides() {
        let first = Identity {
            cluster_id: "c".into(),
            ..broker(1..=1, 18, 0)
        };
        let (once, twice) = (with_metadata(1, 7), with_metadata(2, 8));
        assert_eq!(check_compatibility(&first, &first), Ok(()));
        assert_eq!(check_compatibility(&twice, &twice), Ok(()));
        for (older, newer, numbers) in [(&first, &once, (0, 1)), (&once, &twice, (1, 2))] {
            let (theirs, ours) = numbers;
            let at_least_one = Err(Incompatibility::TheirMetadata { theirs, ours });
            assert_eq!(check_compatibility(newer, older), at_least_one);
            let (ours, theirs) = numbers;
            assert_eq!(
                check_compatibility(older, newer),
                Err(Incompatibility::OurMetadata { theirs, ours })
            );
        }
        let empty = broker(1..=1, 18, 0);
        assert_eq!(
            check_compatibility(&once, &empty),
            Ok(()),
            "it has no metadata yet"
        );
    }

    #[test]
    fn independent_recoveries_are_reported_as_diverged() {
        let apart = Err(Incompatibility::Diverged { generation: 1 });
        let (one, other) = (with_metadata(1, 7), with_metadata(1, 8));
        assert_eq!(check_compatibility(&one, &other), apart);
        assert_eq!(check_compatibility(&other, &one), apart);
    }

    #[test]
    fn a_build_below_the_baseline_is_refused_at_any_level() {
        for (build, level) in [(17, 17), (17, 1), (0, 0)] {
            let old = broker(1..=1, build, level);
            let why = check_compatibility(&broker(1..=1, 18, level), &old).unwrap_err();
            assert!(why.to_string().contains("stop all brokers"), "{why}");
        }
        let held = broker(1..=1, 18, 17);
        assert_eq!(check_compatibility(&held, &held), Ok(()));
    }

    #[test]
    fn a_refusal_says_both_numbers_and_what_to_do() {
        let why = check_compatibility(&broker(1..=1, 3, 3), &broker(1..=1, 2, 2)).unwrap_err();
        assert_eq!(
            why.to_string(),
            "its build understands feature level 2, the cluster is at level 3: a downgrade is not possible; start the \
             newer binary there"
        );
    }
}
