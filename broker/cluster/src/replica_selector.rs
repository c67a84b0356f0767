//! Chooses a follower in a consumer's own rack to serve it (KIP-392).
//!
//! Only a follower that is in sync, is connected in both directions and holds the offset is chosen, so that it does not send
//! the consumer back. `LogReader::check_follower` is the follower's side of this rule.

use crate::handle::Cluster;
use logd_replication::partition::Partition;

impl Cluster {
    /// A follower that serves a consumer in `rack` better than this leader does.
    pub fn preferred_read_replica(
        &self,
        partition: &Partition,
        rack: &str,
        listener: &str,
        offset: i64,
    ) -> Option<i32> {
        if !partition.leadership().serving || offset < partition.offsets().log_start {
            return None;
        }
        let view = self.view();
        let own = view.brokers.get(&self.node_id());
        let own_rack = own.and_then(|broker| broker.rack.as_deref());
        if own_rack == Some(rack) {
            return None;
        }
        let (topic, index) = (partition.topic_id(), partition.index());
        let claim = self.leaders.get_shared(&topic, index)?;
        let members = partition.raft().members();
        let followers = members.matched.iter().filter_map(|(disk, matched)| {
            let node = view.node_of(*disk)?;
            let broker = view.brokers.get(&node)?;
            // The follower must have the listener that the client uses.
            broker.listeners.get(listener)?;
            let own_disk = self.metadata.disk();
            let is_connected = self.peers.detector().is_mutually_connected(*disk, own_disk);
            Some(Follower {
                node,
                rack: broker.rack.as_deref(),
                in_sync: is_connected
                    && claim.in_sync.contains(disk)
                    && members.is_caught_up(*disk),
                end_offset: partition.reader().end_of_entry(*matched)?,
                lag: members.lag(*disk),
            })
        });
        choose(rack, own_rack, offset, followers)
    }
}

/// A follower as its leader knows it.
#[derive(Debug, Clone, Copy)]
struct Follower<'a> {
    node: i32,
    rack: Option<&'a str>,
    /// It votes, keeps up, and answered the leader a moment ago.
    in_sync: bool,
    /// The end of its log.
    end_offset: i64,
    /// How many entries it lags behind.
    lag: u64,
}

/// The most up-to-date follower in the consumer's rack; none if the leader itself is there.
fn choose<'a>(
    rack: &str,
    own_rack: Option<&str>,
    offset: i64,
    followers: impl Iterator<Item = Follower<'a>>,
) -> Option<i32> {
    if own_rack == Some(rack) {
        return None;
    }
    let fit = |f: &Follower<'_>| f.rack == Some(rack) && f.in_sync && f.end_offset >= offset;
    let best = followers.filter(fit).min_by_key(|f| (f.lag, f.node));
    best.map(|f| f.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Follower<'static> = Follower {
        node: 2,
        rack: Some("a"),
        in_sync: true,
        end_offset: 100,
        lag: 5,
    };

    fn of(followers: &[Follower<'static>]) -> Option<i32> {
        choose("a", Some("z"), 100, followers.iter().copied())
    }

    #[test]
    fn a_follower_in_the_consumers_rack_is_chosen_and_of_several_the_furthest() {
        assert_eq!(of(&[A]), Some(2));
        let further = Follower {
            node: 3,
            lag: 1,
            ..A
        };
        assert_eq!(of(&[A, further]), Some(3));
    }

    #[test]
    fn nobody_is_sent_to_a_follower_that_lags_or_stands_elsewhere() {
        let late = Follower {
            in_sync: false,
            ..A
        };
        let short = Follower {
            end_offset: 99,
            ..A
        };
        let elsewhere = Follower {
            rack: Some("b"),
            ..A
        };
        let nowhere = Follower { rack: None, ..A };
        assert_eq!(of(&[late, short, elsewhere, nowhere]), None);
    }

    #[test]
    fn a_leader_in_the_consumers_rack_serves_it_itself() {
        assert_eq!(choose("a", Some("a"), 0, [A].into_iter()), None);
    }
}
