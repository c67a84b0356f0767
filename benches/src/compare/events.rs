//! JSON events of a web shop, which compress about as well as real ones: by a factor of three to five.
//!
//! Names and enumerations repeat, while identifiers, times and amounts are random.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// Enough that no event repeats within a batch of 1 MB.
const EVENTS: usize = 8_192;
const POOL_BYTES_MAX: usize = 32 << 20;
/// Holds the id and an empty last field.
pub const EVENT_BYTES_MIN: usize = 40;

const TYPES: &[&str] = &["page_view", "page_view", "add_to_cart", "checkout"];
const COUNTRIES: &[&str] = &["US", "US", "DE", "GB", "FR", "IN", "BR", "JP"];
const DEVICES: &[&str] = &["mobile", "mobile", "desktop"];
const AGENTS: &[&str] = &[
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 Chrome/126.0.0.0 Safari/537.36 ",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Mobile/15E148 ",
    "Mozilla/5.0 (Linux; Android 14; Pixel 8) AppleWebKit/537.36 Chrome/126.0.0.0 Mobile ",
];

/// The same events on every call. Each has `size` bytes, and begins with an id as long as a payload's stamp.
pub fn pool(size: usize) -> Vec<Vec<u8>> {
    let mut rng = SmallRng::seed_from_u64(0);
    (0..EVENTS.min(POOL_BYTES_MAX / size))
        .map(|number| event(number, size, &mut rng).into_bytes())
        .collect()
}

fn event(number: usize, size: usize, rng: &mut SmallRng) -> String {
    const LAST_FIELD: &str = r#""agent":""#;
    const END: &str = r#""}"#;
    let mut text = format!(r#"{{"id":"{:015x}","#, rng.random_range(0..1_u64 << 60));
    // A large event repeats the fields under numbered names.
    'fields: for repetition in 0.. {
        for (name, value) in fields(number, rng) {
            let field = match repetition {
                0 => format!(r#""{name}":{value},"#),
                _ => format!(r#""{name}_{repetition}":{value},"#),
            };
            let reserved = if repetition == 0 { 0 } else { AGENTS[0].len() };
            if text.len() + field.len() + reserved + LAST_FIELD.len() + END.len() > size {
                break 'fields;
            }
            text += &field;
        }
    }
    text += LAST_FIELD;
    let agent = choose(AGENTS, rng).chars().cycle();
    text.extend(agent.take(size - text.len() - END.len()));
    text + END
}

fn fields(number: usize, rng: &mut SmallRng) -> [(&'static str, String); 10] {
    let quoted = |text: &str| format!(r#""{text}""#);
    let (second, millisecond) = (number / 1_000, number % 1_000);
    let time = format!("2026-03-14T09:26:{second:02}.{millisecond:03}Z");
    let path = format!("/products/{}", rng.random_range(0..2_000));
    [
        ("time", quoted(&time)),
        ("type", quoted(choose(TYPES, rng))),
        ("user_id", rng.random_range(0..1_000_000).to_string()),
        ("path", quoted(&path)),
        ("country", quoted(choose(COUNTRIES, rng))),
        ("device", quoted(choose(DEVICES, rng))),
        (
            "trace_id",
            quoted(&format!("{:032x}", rng.random::<u128>())),
        ),
        ("schema_version", "3".into()),
        ("status", "200".into()),
        ("duration_ms", rng.random_range(1..400).to_string()),
    ]
}

fn choose(values: &[&'static str], rng: &mut SmallRng) -> &'static str {
    values[rng.random_range(0..values.len())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::payload::STAMP_BYTES;
    use logd_proto::record_batch::{BatchBuilder, Compression};

    #[test]
    fn events_are_json_of_the_requested_size() {
        for size in [EVENT_BYTES_MIN, 100, 300, 1_024] {
            for event in &pool(size)[..100] {
                assert_eq!(event.len(), size);
                assert_eq!(&event[STAMP_BYTES - 2..STAMP_BYTES], b"\",");
                serde_json::from_slice::<serde_json::Value>(event).unwrap();
            }
        }
    }

    #[test]
    fn a_batch_of_16_kib_compresses_like_real_events() {
        let events = pool(300);
        for codec in &Compression::ALL[1..] {
            let mut batch = BatchBuilder::new().compression(*codec);
            for event in &events[..52] {
                batch.push(0, None, Some(event), &[]).unwrap();
            }
            let ratio = batch.bytes() as f64 / batch.build().unwrap().len() as f64;
            assert!((2.8..6.0).contains(&ratio), "{codec:?}: {ratio}");
        }
    }
}
