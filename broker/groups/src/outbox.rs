//! Collects the effects of a step.

use crate::event::{Effect, Millis, Producer, Reply, WriteToken};
use crate::record::Record;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    effects: Vec<Effect>,
    last_token: WriteToken,
    /// How far the system clock is ahead of the monotonic one in this step.
    pub clock_offset: Millis,
}

impl Outbox {
    pub fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The system time at the monotonic time `now`: what records store, and what their times are compared with.
    pub fn timestamp(&self, now: Millis) -> Millis {
        now.saturating_add(self.clock_offset)
    }

    /// Tokens increase in the order of the writes.
    pub fn token(&mut self) -> WriteToken {
        self.last_token += 1;
        self.last_token
    }

    pub fn reply(&mut self, reply: Reply) {
        self.effects.push(Effect::Reply(reply));
    }

    pub fn persist(&mut self, token: WriteToken, records: Vec<Record>, producer: Option<Producer>) {
        self.effects.push(Effect::Persist {
            token,
            records,
            producer,
        });
    }

    pub fn log(&mut self, line: String) {
        self.effects.push(Effect::Log(line));
    }
}
