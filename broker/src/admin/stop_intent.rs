//! `/stopz`: whether this broker is about to be stopped, for the `preStop` hooks of other pods. It is internal.
//!
//! Promise: anybody can read the intent, only this machine can set it, and it changes nothing in the broker.
//! Invariant: a stop that an operator has forced stays forced.
//! Not here: what the intents mean, and when a pod may stop (docs/internals/rollouts.md).

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use logd_network::http::Client;
use parking_lot::Mutex;
use std::sync::Arc;
use tracing::info;

const NONE: &str = "none";
const FORCED: &str = "forced";
const INTENTS: [&str; 5] = ["asked", "held", "leaving", "together", FORCED];

/// A reason is a sentence or two.
const REASON_CHARS_MAX: usize = 1000;

#[derive(Debug, Clone, Default)]
pub(super) struct StopIntent(Arc<Mutex<StopIntentState>>);

#[derive(Debug, Default)]
struct StopIntentState {
    intent: Option<&'static str>,
    reason: String,
}

impl StopIntent {
    /// `body` has an intent, and may have a reason in a second line. A hook's own output is lost, so a new reason is logged.
    fn set(&self, body: &str) -> Result<(), (StatusCode, String)> {
        let (word, reason) = body.split_once('\n').unwrap_or((body, ""));
        let Some(intent) = INTENTS.into_iter().find(|known| *known == word) else {
            let why = format!("the intent must be one of {}\n", INTENTS.join(", "));
            return Err((StatusCode::BAD_REQUEST, why));
        };
        let mut stated = self.0.lock();
        match stated.intent {
            Some(FORCED) => return Ok(()),
            None if intent == FORCED => {
                let why = "this broker has not been asked to stop\n".to_owned();
                return Err((StatusCode::CONFLICT, why));
            }
            _ => stated.intent = Some(intent),
        }
        let printable = reason.chars().filter(|letter| !letter.is_control());
        let reason: String = printable.take(REASON_CHARS_MAX).collect();
        if !reason.is_empty() && reason != stated.reason {
            info!(reason, "this pod is terminating");
            stated.reason = reason;
        }
        Ok(())
    }

    fn word(&self) -> &'static str {
        self.0.lock().intent.unwrap_or(NONE)
    }
}

fn line(intent: &StopIntent) -> String {
    format!("{}\n", intent.word())
}

pub(super) async fn read(State(intent): State<StopIntent>) -> String {
    line(&intent)
}

pub(super) async fn write(
    State(intent): State<StopIntent>,
    Extension(client): Extension<Client>,
    body: String,
) -> Result<String, (StatusCode, String)> {
    if !client.address.ip().to_canonical().is_loopback() {
        let why = "the intent can be set only on loopback\n".to_owned();
        return Err((StatusCode::FORBIDDEN, why));
    }
    intent.set(&body)?;
    Ok(line(&intent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_this_machine_sets_the_intent_and_a_forced_stop_stays_forced() {
        let stated = StopIntent::default();
        for (from, body, refusal, intent) in [
            ("10.0.0.6:1", "asked", Some(403), NONE),
            ("127.0.0.1:1", "soon", Some(400), NONE),
            ("127.0.0.1:1", "forced", Some(409), NONE),
            ("[::ffff:127.0.0.1]:1", "held\nit waits", None, "held"),
            ("[::1]:1", "forced", None, FORCED),
            ("127.0.0.1:1", "held", None, FORCED),
        ] {
            let client = Client {
                address: from.parse().unwrap(),
                encrypted: false,
                certificate: None,
            };
            let written = write(State(stated.clone()), Extension(client), body.into()).await;
            let status = written.err().map(|(status, _)| status.as_u16());
            assert_eq!((status, stated.word()), (refusal, intent));
        }
    }
}
