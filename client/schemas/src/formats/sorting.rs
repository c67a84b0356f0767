//! One sort for all normalized forms, because the standard one is slow to compile for each type.

use std::collections::BinaryHeap;

/// The indexes below `count` in the order of their keys. Equal keys keep their order.
pub(super) fn order<'a>(count: usize, key: &dyn Fn(usize) -> (i32, &'a str)) -> Vec<usize> {
    let mut heap = BinaryHeap::with_capacity(count);
    for index in 0..count {
        heap.push((key(index), index));
    }
    let mut indexes = vec![0; count];
    while let Some((_, index)) = heap.pop() {
        indexes[heap.len()] = index;
    }
    indexes
}

pub(super) fn sorted(mut texts: Vec<String>) -> Vec<String> {
    let mut sorted = Vec::with_capacity(texts.len());
    for index in order(texts.len(), &|index| (0, &texts[index])) {
        sorted.push(std::mem::take(&mut texts[index]));
    }
    sorted
}
