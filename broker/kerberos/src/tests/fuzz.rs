//! Fuzz tests of the keytab and token parsers. No input may cause a panic or a large allocation, or authenticate as another principal.

use super::*;

const MEMORY_BYTES_MAX: u64 = 64 << 10;

struct Mutator(u64);

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

impl Mutator {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    fn mutate(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        for _ in 0..=self.below(2) {
            let start = self.below(bytes.len() + 1);
            let (removed, inserted) = match self.below(10) {
                0 => (bytes.len(), vec![]),
                1 => (self.below(8), vec![]),
                2 => (0, bytes[self.below(start + 1)..start].to_vec()),
                3 => (5, vec![0x84, 0x7F, 0xFF, 0xFF, 0xFF]),
                4 => (4, vec![0x80, 0, 0, 0]),
                5 => (1, vec![0]),
                _ => (1, vec![self.below(256) as u8]),
            };
            bytes.splice(start..bytes.len().min(start + removed), inserted);
        }
        bytes
    }
}

/// `case` returns whether its input was accepted. Both results must occur.
fn fuzz(case: impl Fn(&mut Mutator) -> bool) {
    let (mut mutator, mut results) = (Mutator(variable("PROPTEST_RNG_SEED", 1)), [0; 2]);
    for number in 0..variable("LOGD_FUZZ_CASES", 1_500) {
        let memory = allocation_counter::measure(|| results[usize::from(case(&mut mutator))] += 1);
        assert!(
            memory.bytes_max < MEMORY_BYTES_MAX,
            "case {number}: {memory:?}"
        );
    }
    assert!(!results.contains(&0), "{results:?}");
}

#[test]
fn mutated_keytabs() {
    let file = keytab_file(&[("host", 1, 18, 1), ("host", 2, 20, 1), ("other", 1, 23, 1)]);
    fuzz(|mutator| Keytab::parse(&mutator.mutate(file.clone()), &[]).is_ok());
}

#[test]
fn mutated_tokens() {
    let logins = recorded_logins();
    fuzz(|mutator| {
        let ((time, [keytab, mut messages @ ..]), index) =
            (logins[mutator.below(4)].clone(), mutator.below(2));
        messages[index] = mutator.mutate(messages[index].clone());
        let result = log_in(&Keytab::parse(&keytab, &[]).unwrap(), time, &messages);
        result
            .inspect(|client| assert_eq!(client, "app@SHOP.TEST"))
            .is_ok()
    });
}

/// Every user of the realm can encrypt an authenticator of any content.
#[test]
fn mutated_plaintexts() {
    let (keytab, login) = (
        keytab(),
        Login {
            is_mutual: true,
            ..VALID
        },
    );
    fuzz(|mutator| {
        let mut is_mutated = mutator.below(2) == 0;
        let token = login.token_with(&mut |plaintext| {
            is_mutated = !is_mutated;
            if is_mutated {
                mutator.mutate(plaintext)
            } else {
                plaintext
            }
        });
        acceptor().accept(&keytab, &token, NOW, &RANDOM).is_ok()
    });
}

#[test]
fn the_largest_keytab_takes_bounded_memory() {
    let entry = [&[0, 0, 0, 33, 0, 8][..], &[0; 31]].concat();
    let file = [
        vec![5, 2],
        entry.repeat(crate::KEYTAB_BYTES_MAX / entry.len() - 1),
    ]
    .concat();
    let memory = allocation_counter::measure(|| {
        assert!(matches!(
            Keytab::parse(&file, &[]),
            Err(crate::KeytabError::NoAesKey { .. })
        ))
    });
    assert!(memory.bytes_max < 16 << 20, "{memory:?}");
}
