//! Collects the effects of a step.

use crate::event::{Effect, Producer, Reply, Token};
use crate::record::Record;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    effects: Vec<Effect>,
    last_token: Token,
}

impl Outbox {
    pub fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Tokens increase in the order of the writes.
    pub fn token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }

    pub fn reply(&mut self, reply: Reply) {
        self.effects.push(Effect::Reply(reply));
    }

    pub fn persist(&mut self, token: Token, records: Vec<Record>, staged_by: Option<Producer>) {
        self.effects.push(Effect::Persist {
            token,
            records,
            staged_by,
        });
    }

    pub fn log(&mut self, line: String) {
        self.effects.push(Effect::Log(line));
    }
}
