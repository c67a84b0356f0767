//! The table and the configuration file have the same keys.

use super::*;
use crate::config::start::{Raw, texts};
use std::collections::BTreeSet;

#[test]
fn each_key_of_the_file_has_a_row_and_each_row_is_a_key_of_the_file() {
    let keys: BTreeSet<String> = texts(&Raw::default()).into_keys().collect();
    let rows: BTreeSet<String> = TABLE.iter().map(|row| row.key.to_owned()).collect();
    assert_eq!(rows, keys);
    assert_eq!(rows.len(), TABLE.len(), "no key has two rows");
}

#[test]
fn no_name_stands_for_two_keys_and_our_own_names_are_the_keys() {
    let names: BTreeSet<&str> = TABLE.iter().map(|row| row.name).collect();
    assert_eq!(names.len(), TABLE.len());
    for row in TABLE {
        let own = row.name.strip_prefix("logd.");
        assert!(own.is_none_or(|key| key == row.key), "{}", row.name);
    }
}
