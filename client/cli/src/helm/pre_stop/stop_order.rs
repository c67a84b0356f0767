//! Decides which of the terminating pods stops next. Pure.
//!
//! Invariant: a pod publishes `Leaving` before its final check, and never counts on a peer that has
//! published `Leaving`. Of two pods that need each other, at least one therefore sees the other's
//! intent and stays.

use std::collections::BTreeSet;

/// What a pod's hook publishes on its broker's admin port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopIntent {
    /// The pod is not terminating.
    None,
    /// The pod is waiting to stop, and every broker has been alive since it began to wait.
    Asked,
    /// The pod is waiting to stop, and some broker has been down during the wait.
    Held,
    Leaving,
    /// All pods were deleted at once, which no rollout does.
    Together,
    /// An operator has ended the wait.
    Forced,
}

const INTENT_NAMES: [(StopIntent, &str); 6] = [
    (StopIntent::None, "none"),
    (StopIntent::Asked, "asked"),
    (StopIntent::Held, "held"),
    (StopIntent::Leaving, "leaving"),
    (StopIntent::Together, "together"),
    (StopIntent::Forced, "forced"),
];

impl StopIntent {
    pub fn name(self) -> &'static str {
        INTENT_NAMES[self as usize].1
    }

    pub fn parse(word: &str) -> Option<Self> {
        let found = INTENT_NAMES.iter().find(|(_, known)| *known == word);
        found.map(|(intent, _)| *intent)
    }
}

/// Another broker of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub node_id: i32,
    /// Whether this pod's broker considers it alive.
    pub is_alive: bool,
    /// `None` if its admin port does not respond.
    pub intent: Option<StopIntent>,
    /// Whether it reports that it serves clients and has caught up since its start.
    pub is_ready: bool,
}

/// The peers that can be relied on while this broker is away.
pub fn staying(peers: &[Peer]) -> BTreeSet<i32> {
    let stays = |peer: &&Peer| {
        let intends_to_stay = matches!(
            peer.intent,
            Some(StopIntent::None | StopIntent::Asked | StopIntent::Held)
        );
        peer.is_alive && peer.is_ready && intends_to_stay
    };
    peers
        .iter()
        .filter(stays)
        .map(|peer| peer.node_id)
        .collect()
}

/// The next intent of a pod that continues to wait.
pub fn next_intent(own: StopIntent, peers: &[Peer]) -> StopIntent {
    let has_intent = |intent| move |peer: &Peer| peer.intent == Some(intent);
    let all_alive = own == StopIntent::Asked && peers.iter().all(|peer| peer.is_alive);
    if own == StopIntent::Together
        || peers.iter().any(has_intent(StopIntent::Together))
        || own == StopIntent::Asked && peers.iter().all(has_intent(StopIntent::Asked))
    {
        StopIntent::Together
    } else if all_alive {
        StopIntent::Asked
    } else {
        StopIntent::Held
    }
}

/// Whether no peer still has to see `Together`. A pod that left earlier would make that peer wait
/// for its return.
pub fn all_have_seen(peers: &[Peer]) -> bool {
    let waits = |peer: &Peer| {
        matches!(
            peer.intent,
            Some(StopIntent::Asked | StopIntent::Held | StopIntent::Leaving)
        )
    };
    !peers.iter().any(waits)
}

#[cfg(test)]
mod tests {
    use super::StopIntent::{Asked, Forced, Held, Leaving, Together};
    use super::*;

    fn peers(intents: [Option<StopIntent>; 2]) -> Vec<Peer> {
        let peer = |(node_id, intent): (i32, Option<StopIntent>)| Peer {
            node_id,
            is_alive: intent.is_some(),
            intent,
            is_ready: true,
        };
        (1..).zip(intents).map(peer).collect()
    }

    #[test]
    fn every_intent_has_its_word() {
        for (intent, _) in INTENT_NAMES {
            assert_eq!(StopIntent::parse(intent.name()), Some(intent));
        }
    }

    #[test]
    fn nobody_relies_on_a_peer_that_is_leaving_or_catching_up() {
        for gone in [Some(Leaving), Some(Together), Some(Forced), None] {
            assert_eq!(staying(&peers([Some(Held), gone])), [1].into());
        }
        let mut both = peers([Some(StopIntent::None); 2]);
        (both[0].is_ready, both[1].is_alive) = (false, false);
        assert!(staying(&both).is_empty());
    }

    #[test]
    fn pods_stop_together_only_if_all_were_deleted_while_all_ran() {
        for (own, others, expected) in [
            (Asked, [Some(Asked), Some(Asked)], Together),
            (Held, [Some(Together), None], Together),
            (Together, [None, None], Together),
            (Asked, [Some(Asked), Some(StopIntent::None)], Asked),
            // A rollout, a lost broker, and a rollback.
            (Asked, [Some(Held), None], Held),
            (Asked, [Some(Asked), None], Held),
            // The pod that waited through a peer's restart was deleted by an earlier change.
            (Asked, [Some(Held), Some(Asked)], Asked),
            (Held, [Some(Asked), Some(Asked)], Held),
        ] {
            assert_eq!(
                next_intent(own, &peers(others)),
                expected,
                "{own:?} {others:?}"
            );
        }
        assert!(!all_have_seen(&peers([Some(Together), Some(Asked)])));
        assert!(all_have_seen(&peers([Some(Together), None])));
    }
}
