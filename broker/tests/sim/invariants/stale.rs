//! A leader that is cut off from the others acknowledges nothing that came after it was, and no leader
//! answers a read without what was acknowledged before.

use super::{Invariant, Seen};

#[derive(Default)]
pub struct Stale;

impl Invariant for Stale {
    fn name(&self) -> &'static str {
        "a stale leader answers nothing"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), String> {
        match *seen {
            Seen::Acked {
                broker,
                partition,
                batch,
                cut_off: true,
                ..
            } => Err(format!(
                "broker {broker}, cut off, acknowledged {batch:?} of p{partition}"
            )),
            Seen::LeaderRead {
                broker,
                partition,
                high_watermark,
                acked_end,
            } if high_watermark < acked_end => Err(format!(
                "broker {broker} served p{partition} up to {high_watermark}, after {acked_end} was acknowledged"
            )),
            _ => Ok(()),
        }
    }
}
