//! Whether a link may overwrite a group's offset. Pure.

use logd_cluster::COPIED_OFFSET_EPOCH;

/// Who committed an offset in this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetOwner {
    Link,
    Group,
    /// In a topic that was mirrored before links marked their commits, a link's commit looks like that of a client without leader epochs.
    Unknown,
}

impl OffsetOwner {
    /// `marks_offsets` is the topic's.
    pub fn of(leader_epoch: i32, marks_offsets: bool) -> Self {
        match leader_epoch {
            COPIED_OFFSET_EPOCH => Self::Link,
            ..0 if !marks_offsets => Self::Unknown,
            _ => Self::Group,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetAction {
    Copy,
    Keep,
    /// The group has either moved, or was rewound on the source and would skip records here.
    Undecided,
}

/// One partition's offset of a group that has no members here.
#[derive(Debug, Clone, Copy, Default)]
pub struct OffsetFacts {
    /// Clamped to the mirrored data.
    pub source: i64,
    pub unclamped: i64,
    /// The unclamped offset is beyond the source's own log, so the clamped one grows without any commit.
    pub is_beyond_source: bool,
    pub local: Option<(i64, OffsetOwner)>,
    /// `source` in the previous round, if this controller has seen it.
    pub previous: Option<i64>,
    pub is_promoted: bool,
    pub is_active_on_source: bool,
    /// Members on the source have committed in this topic since the previous round. An idle one proves nothing.
    pub has_moved_back: bool,
    pub had_members_here: bool,
}

impl OffsetFacts {
    pub fn action(&self) -> OffsetAction {
        use OffsetAction::{Copy, Keep, Undecided};
        let has_news = self.is_active_on_source
            || self
                .previous
                .is_some_and(|previous| previous != self.source);
        let copies = match self.local {
            _ if self.has_moved_back && !self.is_promoted => true,
            // After the promotion, an operator must be able to delete the group.
            None => !self.is_promoted || has_news,
            Some((_, OffsetOwner::Group)) => false,
            Some(_) if self.is_beyond_source && self.had_members_here => false,
            Some((_, OffsetOwner::Link)) => true,
            Some((local, _)) if self.is_promoted => has_news && local < self.source,
            Some((local, _)) if local == self.source || Some(local) == self.previous => true,
            Some(_) if self.had_members_here => false,
            Some(_) if self.is_active_on_source && !self.is_beyond_source => true,
            Some((local, _)) if local > self.source.max(self.unclamped) => return Undecided,
            Some((local, _)) => {
                local < self.source && !self.is_beyond_source && self.previous != Some(self.source)
            }
        };
        if copies { Copy } else { Keep }
    }
}

#[cfg(test)]
mod tests {
    use super::OffsetAction::{Copy, Keep, Undecided};
    use super::OffsetOwner::{Group, Link, Unknown};
    use super::*;

    #[test]
    fn a_link_overwrites_only_its_own_offsets() {
        // The source has offset 50.
        let check = |local, previous, flags: &str, expected| {
            let facts = OffsetFacts {
                source: 50,
                unclamped: 50,
                has_moved_back: flags.contains("back"),
                local,
                previous,
                is_beyond_source: flags.contains("beyond"),
                is_promoted: flags.contains("promoted"),
                is_active_on_source: flags.contains("active"),
                had_members_here: flags.contains("moved"),
            };
            assert_eq!(facts.action(), expected, "{facts:?}");
        };
        check(None, None, "", Copy);
        check(None, None, "promoted", Keep);
        check(Some((70, Link)), None, "", Copy);
        check(Some((40, Link)), None, "promoted", Copy);
        check(Some((40, Link)), Some(40), "beyond moved", Keep);
        check(Some((70, Group)), Some(70), "", Keep);
        check(Some((30, Group)), Some(40), "", Keep);
        check(Some((70, Group)), None, "active moved", Keep);
        check(Some((70, Group)), Some(40), "active moved back", Copy);
        check(Some((30, Group)), None, "active promoted", Keep);
        check(Some((70, Unknown)), Some(70), "", Copy);
        check(Some((70, Unknown)), None, "", Undecided);
        check(Some((70, Unknown)), None, "moved", Keep);
        check(Some((30, Unknown)), None, "", Copy);
        check(Some((30, Unknown)), Some(50), "", Keep);
        check(Some((30, Unknown)), None, "beyond", Keep);
        check(Some((40, Unknown)), Some(40), "promoted", Copy);
        check(Some((70, Unknown)), Some(40), "active promoted", Keep);
        check(Some((0, Unknown)), Some(50), "promoted", Keep);
    }
}
