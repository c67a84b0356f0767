//! The difference between two versions of a table by topic ID. Pure.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use logd_proto::Uuid;

/// Each ID whose value differs, in ascending order, with its value before and after. It skips the nodes that the versions
/// share, so it takes time in proportion to the changes if one is derived from the other.
pub(crate) fn differences<'a, V: PartialEq>(
    before: &'a OrdMap<Uuid, V>,
    after: &'a OrdMap<Uuid, V>,
) -> impl Iterator<Item = (Uuid, Option<&'a V>, Option<&'a V>)> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(id, new) => (*id, None, Some(new)),
        DiffItem::Update { old, new } => (*old.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(id, old) => (*id, Some(old), None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Enough for a tree of three levels.
    const IDS: u16 = 600;

    fn id(n: u16) -> Uuid {
        Uuid::from_bytes(u128::from(n).to_be_bytes())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Each edit sets or removes a run of IDs, so that nodes split and merge.
        #[test]
        fn the_differences_are_those_that_lookups_find(
            edits in prop::collection::vec(
                (0..IDS, prop_oneof![1..3_u16, 1..IDS], prop::option::of(0..3_u8)),
                1..12,
            ),
        ) {
            let mut table: OrdMap<Uuid, u8> = OrdMap::new();
            let mut versions = vec![table.clone()];
            for (first, count, value) in edits {
                for key in (first..first + count).map(|n| id(n % IDS)) {
                    let _ = match value {
                        Some(value) => table.insert(key, value),
                        None => table.remove(&key),
                    };
                }
                versions.push(table.clone());
            }
            // A decoded snapshot shares no node with earlier versions.
            versions.push(table.iter().map(|(key, value)| (*key, *value)).collect());
            for (at, before) in versions.iter().enumerate() {
                for after in versions.iter().skip(at + 1).take(3) {
                    let all = (0..IDS).map(id).map(|key| (key, before.get(&key), after.get(&key)));
                    let expected: Vec<_> = all.filter(|(_, old, new)| old != new).collect();
                    prop_assert_eq!(differences(before, after).collect::<Vec<_>>(), expected);
                }
            }
        }
    }
}
