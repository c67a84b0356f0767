//! Finds the groups that have state of a topic, so that its deletion does not visit the others. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ids of a shard's groups, by the 16 bytes of a topic's id.
#[derive(Debug, Default)]
pub struct TopicIndex {
    /// No set is empty.
    groups: BTreeMap<[u8; 16], BTreeSet<Arc<str>>>,
}

impl TopicIndex {
    /// Records whether the group has state of the topic.
    pub fn set(&mut self, topic: [u8; 16], group: &Arc<str>, has_state: bool) {
        let groups = self.groups.entry(topic).or_default();
        if has_state {
            groups.insert(group.clone());
        } else {
            groups.remove(group);
        }
        if groups.is_empty() {
            self.groups.remove(&topic);
        }
    }

    /// The groups that have state of any of these topics, each with the topics that concern it.
    pub fn groups_of(
        &self,
        topics: impl IntoIterator<Item = [u8; 16]>,
    ) -> BTreeMap<Arc<str>, BTreeSet<[u8; 16]>> {
        let mut found: BTreeMap<Arc<str>, BTreeSet<[u8; 16]>> = BTreeMap::new();
        for topic in topics {
            for group in self.groups.get(&topic).into_iter().flatten() {
                found.entry(group.clone()).or_default().insert(topic);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_found_until_its_state_is_gone() {
        let (mut index, group) = (TopicIndex::default(), Arc::<str>::from("g"));
        let (first, second, unused) = ([1; 16], [2; 16], [3; 16]);
        index.set(first, &group, true);
        index.set(second, &group, true);
        assert_eq!(
            index.groups_of([first, unused]),
            BTreeMap::from([(group.clone(), BTreeSet::from([first]))])
        );
        for topic in [first, second, unused] {
            index.set(topic, &group, false);
        }
        assert!(index.groups.is_empty());
    }
}
