use super::*;
use crate::definition::{LATEST, SchemaDefinition};
use crate::error::Result;
use crate::messages::{
    Deletion, IndexKey, Operation, Registration, Request, Response, Scan, SchemaVersion,
    SettingsChange,
};
use crate::settings::{Compatibility, Settings};
use crate::spellings::{Equality, Fingerprints, SpellingCache, SubjectListing};
use bytes::Bytes;
use logd_coordinator::Encoded;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::HashMap;

#[derive(Clone, Copy, Default)]
struct Search {
    /// The schema whose other spelling is wanted.
    id: i32,
    with_deleted: bool,
    /// A coordinator of 0.1.5 sends no checksum.
    is_old_coordinator: bool,
}

/// Every third schema has the same other spelling.
fn spelling(id: i32) -> Fingerprints {
    vec![(Equality::Reprinted, (id % 3).to_string())]
}

/// A coordinator whose log is a list.
#[derive(Default)]
struct Registry {
    state: RegistryState,
    origin: LogOrigin,
    log: Vec<Encoded>,
}

impl Registry {
    fn append(&mut self, records: impl IntoIterator<Item = Encoded>) {
        for (key, value) in records {
            self.state.apply(&key, value.as_ref());
            self.log.push((key, value));
        }
    }

    fn append_json(&mut self, key: &str, value: Value) {
        self.append([(
            key.to_owned().into(),
            (!value.is_null()).then(|| value.to_string().into()),
        )]);
    }

    fn call(&mut self, subject: Option<&str>, operation: Operation) -> Result<Response> {
        let decision = decide(&self.state, &self.origin, &Request::new(subject, operation));
        self.append(decision.writes.concat());
        decision.response.into_result()
    }

    fn checked(&self, subject: &str, text: &str) -> Box<Registration> {
        Box::new(Registration {
            definition: json!({"schema": text}).to_string(),
            fingerprint: text.to_lowercase(),
            checked_settings: self.state.settings(Some(subject)),
            checked_latest: self
                .state
                .latest(subject, false)
                .map(SchemaVersion::without_value),
            ..Registration::default()
        })
    }

    fn register(&mut self, subject: &str, text: &str) -> SchemaVersion {
        let registration = Operation::Register(self.checked(subject, text));
        self.call(Some(subject), registration)
            .unwrap()
            .into_version()
            .unwrap()
    }

    fn delete(
        &mut self,
        subject: &str,
        version: Option<i32>,
        is_permanent: bool,
    ) -> Result<Response> {
        self.call(
            Some(subject),
            Operation::Delete(Deletion {
                version,
                is_permanent,
            }),
        )
    }

    fn set_level(&mut self, subject: Option<&str>, level: Compatibility) {
        let values = Some(Settings {
            compatibility: Some(level.into()),
            ..Settings::default()
        });
        self.call(
            subject,
            Operation::Alter(SettingsChange {
                values,
                ..SettingsChange::default()
            }),
        )
        .unwrap();
    }

    /// Searches the subject `a` as a broker does. Returns the candidates, and how many versions were listed for them.
    fn search(&mut self, cache: &SpellingCache, search: Search) -> (Vec<SchemaVersion>, usize) {
        let (mut from, mut listed) = (cache.last_indexed("a"), 0);
        loop {
            let mut listing = SubjectListing::new("a", from.take());
            let page = self
                .call(Some("a"), Operation::Scan(listing.scan()))
                .unwrap();
            listed += page.versions.len();
            listing.versions = page.versions;
            listing.checksum = page.subject_checksum.filter(|_| !search.is_old_coordinator);
            if let Some(found) =
                cache.candidates(&listing, &spelling(search.id), search.with_deleted)
            {
                return (found, listed);
            }
        }
    }

    fn reload(&mut self, log: Vec<Encoded>) {
        (self.state, self.log) = Default::default();
        self.append(log);
    }

    /// Compacts the log, tombstones included, and checks that the state stays the same.
    fn compact(&mut self) {
        let contents = |state: &RegistryState| {
            (
                state.select(None, &|_| true),
                state.usage(),
                state.settings_count(),
            )
        };
        let before = contents(&self.state);
        let mut kept: Vec<Encoded> = Vec::new();
        for (key, value) in self.log.drain(..) {
            kept.retain(|(other, _)| *other != key);
            kept.extend(value.map(|value| (key, Some(value))));
        }
        self.reload(kept);
        assert_eq!(contents(&self.state), before);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_id_gets_two_schemas_across_deletions_compactions_and_losses(
        steps in prop::collection::vec((0..14u8, 0..2usize, 0..12i32), 0..60)
    ) {
        let (mut registry, mut issued) = (Registry::default(), HashMap::new());
        // Compaction and a finished backup both end the part of the log that a loss can take.
        let mut safe = 0;
        for (action, subject, number) in steps {
            let subject = ["a", "b"][subject];
            match action {
                0..5 => {
                    let id = registry.register(subject, &number.to_string()).id;
                    prop_assert_eq!(*issued.entry(id).or_insert(number), number);
                }
                5..10 => {
                    let version = [None, None, Some(LATEST), Some(1), Some(2), Some(3)][number as usize / 2];
                    drop(registry.delete(subject, version, action > 7));
                }
                10 => registry.set_level(Some(subject), Compatibility::Full),
                11 => {
                    registry.compact();
                    safe = registry.log.len();
                }
                _ => {
                    let kept = registry.log.len().saturating_sub(number as usize).max(safe);
                    registry.reload(registry.log[..kept].to_vec());
                    registry.origin.generation += 1;
                    if action == 13 {
                        // A restore, whose first backup has the counter.
                        registry.origin.name.push('x');
                        registry.append(pending_id_record(&registry.state, &registry.origin));
                        safe = registry.log.len();
                    }
                }
            }
        }
    }

    #[test]
    fn a_subjects_index_has_the_candidates_of_a_whole_listing(
        steps in prop::collection::vec((0..9u8, 1..9i32, any::<[bool; 3]>()), 0..60)
    ) {
        let (mut registry, cache) = (Registry::default(), SpellingCache::default());
        for (action, number, [with_deleted, is_old_coordinator, parses]) in steps {
            match action {
                0..4 => drop(registry.register("a", &number.to_string())),
                4 | 5 => drop(registry.delete("a", Some(number), action == 5)),
                6 => drop(registry.delete("a", None, with_deleted)),
                7 => {
                    // An import, which may fill a gap.
                    let key = json!({"keytype": "SCHEMA", "subject": "a", "version": number, "magic": 1});
                    registry.append_json(&key.to_string(), json!({"id": 100 + registry.log.len(), "schema": "x"}));
                }
                _ => {
                    let kept = registry.log.len().saturating_sub(number as usize);
                    registry.reload(registry.log[..kept].to_vec());
                }
            }
            let all = registry.state.select(Some("a"), &|v| with_deleted || !v.is_deleted);
            let mut expected = Vec::from_iter(all.iter().map(SchemaVersion::without_value));
            cache.narrow(&mut expected, &spelling(number));
            let (found, _) = registry.search(&cache, Search { id: number, with_deleted, is_old_coordinator });
            prop_assert_eq!(&found, &expected);
            if parses {
                for version in &found {
                    cache.insert(version, &spelling(version.id));
                }
            }
        }
    }

    #[test]
    fn damaged_records_cause_no_panic_and_take_bounded_memory(
        damage in prop::collection::vec((any::<usize>(), any::<usize>(), prop::sample::select(b"\"{}[],:-019ne\\\xff".to_vec())), 1..30)
    ) {
        let mut registry = Registry::default();
        registry.register("a", "1");
        registry.append_json(OLD_KEY, json!({"id": 7, "schema": "x", "md5": "AAAA", "references": [{"name": "n", "subject": "a", "version": 1}]}));
        registry.set_level(None, Compatibility::Full);
        registry.delete("old", None, false).unwrap();
        let memory = allocation_counter::measure(|| {
            for (record, position, byte) in damage {
                let (key, value) = &registry.log[record % registry.log.len()];
                let mut bytes = [&key[..], value.as_deref().unwrap_or_default()].concat();
                let position = position % bytes.len();
                bytes[position] = byte;
                let value = bytes.split_off(key.len());
                registry.append([(bytes.into(), Some(value.into()))]);
            }
            for is_permanent in [false, true] {
                drop(registry.delete("old", None, is_permanent));
            }
        });
        prop_assert!(memory.bytes_max < 1 << 20);
        prop_assert_eq!(registry.state.usage().versions, registry.state.all(None).count());
    }
}

const OLD_KEY: &str = r#"{"subject":"old","version":1,"magic":0,"keytype":"SCHEMA"}"#;

#[test]
fn records_keep_their_format() {
    let mut registry = Registry::default();
    registry.register("a", "X");
    registry.set_level(None, Compatibility::Full);
    registry.delete("a", None, false).unwrap();
    let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let lines: Vec<_> = registry
        .log
        .iter()
        .map(|(key, value)| text(key) + " " + &text(value.as_ref().unwrap()))
        .collect();
    assert_eq!(
        lines,
        [
            r#"{"keytype":"NOOP","subject":"__logd_ids","magic":0} {"generation":0,"highestId":1,"origin":"","skipped":[]}"#,
            r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"deleted":false,"id":1,"logdFingerprint":"x","schema":"X","subject":"a","version":1}"#,
            r#"{"keytype":"CONFIG","subject":null,"magic":0} {"compatibilityLevel":"FULL"}"#,
            r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0} {"subject":"a","version":1}"#,
        ]
    );
}

#[test]
fn hashes_keep_their_format() {
    let record = json!({
        "schema": "T", "references": [{"name": "n", "subject": "s", "version": 2}],
        "metadata": {"properties": {"k": "v"}, "tags": {}, "sensitive": null},
    });
    let definition = SchemaDefinition::from_json(&record).unwrap();
    assert_eq!(
        definition.fingerprint("T"),
        "uEoASyDEezQ8jGWJoiIlHhKEwl3vtv8TgB8R6ZJibss="
    );
    assert_eq!(definition.guid(), "7cf4683d-31b2-d8d8-e457-70eee61a1e5d");
}

#[test]
fn another_registrys_record_keeps_its_fields_and_stays_deleted_whatever_its_keys_spelling() {
    let mut registry = Registry::default();
    registry.append_json(OLD_KEY, json!({"id": 70, "schema": "x", "owner": "shop"}));
    registry.delete("old", Some(1), false).unwrap();
    registry.compact();
    assert_eq!(
        registry.state.version("old", 1).unwrap().record().unwrap()["owner"],
        "shop"
    );
    registry.delete("old", Some(1), true).unwrap();
    registry.compact();
    assert_eq!(registry.register("old", "y").id, 10_071);
}

#[test]
fn empty_logs_of_clusters_with_copied_records_begin_far_apart() {
    let [primary, standby] = ["primary", "standby"].map(|name| {
        let mut registry = Registry::default();
        (registry.origin.name, registry.origin.has_copied_records) = (name.into(), true);
        let first = registry.register("a", "x").id;
        assert_eq!(registry.register("a", "y").id, first + 1);
        first
    });
    assert!(primary.min(standby) > 100_000_000 && primary.abs_diff(standby) >= 10_000);
}

#[test]
fn a_record_has_at_most_one_mebibyte() {
    for (bytes, expected) in [(1_000_000, None), (1 << 20, Some(42209))] {
        let mut registry = Registry::default();
        let mut checked = registry.checked("a", &"x".repeat(bytes));
        checked.fingerprint.clear();
        let result = registry.call(Some("a"), Operation::Register(checked));
        assert_eq!(result.err().map(|error| error.code), expected);
    }
}

#[test]
fn an_id_has_the_same_text_in_all_subjects() {
    let mut registry = Registry::default();
    let [first, second] = [
        registry.register("a", "text"),
        registry.register("b", "TEXT"),
    ];
    assert_eq!(
        (first.id, first.definition()),
        (second.id, second.definition())
    );
}

#[test]
fn a_registration_is_outdated_by_a_change_of_what_it_was_checked_against() {
    type Change = fn(&mut Registry);
    let changes: [(Change, bool); 5] = [
        (|r| drop(r.register("a", "other")), true),
        (|r| drop(r.delete("a", Some(1), false)), true),
        (|r| drop(r.delete("base", None, false)), true),
        (|r| r.set_level(None, Compatibility::Full), true),
        (|r| drop(r.register("base", "other")), false),
    ];
    for (change, is_outdated) in changes {
        let mut registry = Registry::default();
        registry.register("a", "first");
        let mut checked = registry.checked("a", "second");
        checked.checked_references = vec![registry.register("base", "base").without_value()];
        change(&mut registry);
        let end = registry.log.len();
        let response = registry
            .call(Some("a"), Operation::Register(checked))
            .unwrap();
        assert_eq!(
            (response.is_outdated, registry.log.len() == end),
            (is_outdated, is_outdated)
        );
    }
}

#[test]
fn an_unreadable_value_counts_until_its_key_is_written_again() {
    let mut registry = Registry::default();
    registry.append_json(OLD_KEY, json!({"schema": "without an ID"}));
    assert_eq!(registry.state.corrupt_records().count(), 1);
    registry.append_json(OLD_KEY, Value::Null);
    assert_eq!(registry.state.corrupt_records().count(), 0);
}

#[test]
fn a_search_lists_only_the_new_versions_of_a_growing_subject() {
    let (mut registry, cache) = (Registry::default(), SpellingCache::default());
    for number in 0..50 {
        let new = registry.register("a", &number.to_string()).without_value();
        let (found, listed) = registry.search(&cache, Search::default());
        assert!(listed <= 2, "{listed}");
        cache.insert(&new, &Fingerprints::new());
        assert_eq!(found, [new]);
    }
}

#[test]
fn a_large_registry_is_scanned_in_pages_and_registers_with_the_same_work() {
    let (mut registry, mut allocations) = (Registry::default(), Vec::new());
    for number in 0..2_100 {
        allocations.push(
            allocation_counter::measure(|| drop(registry.register("a", &number.to_string())))
                .count_total,
        );
    }
    assert!(allocations[2_099] < allocations[99] * 3 / 2);
    registry.register("b", "0");
    for (index, latest_only, expected) in [
        (None, false, vec![2_000, 101]),
        (None, true, vec![0, 2]),
        (Some(IndexKey::Id(1)), false, vec![2]),
    ] {
        let (mut scan, mut pages) = (
            Scan {
                index,
                latest_only,
                ..Scan::default()
            },
            Vec::new(),
        );
        while pages.is_empty() || scan.from.is_some() {
            let page = registry.call(None, Operation::Scan(scan.clone())).unwrap();
            pages.push(page.versions.len());
            scan.from = page.next;
        }
        assert_eq!(pages, expected);
    }
}
