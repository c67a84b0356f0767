//! Builds small B-trees without compiling a sort for each. Not a stable interface.

/// An alternative to [`Iterator::collect`] for `BTreeMap` and `BTreeSet`.
pub trait CollectBTree: Iterator + Sized {
    /// Inserts the items one by one. `collect` sorts them first, which takes ten times as long to compile.
    /// The bound `FromIterator` only lets the item type be inferred.
    fn collect_btree<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectBTree for I {}
