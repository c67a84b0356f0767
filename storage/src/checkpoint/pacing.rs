//! Spreads a checkpoint's writes over time, so that they do not use up a volume's IOPS and delay the WAL.
//!
//! Each written segment costs two device writes, however few its new bytes are. Pacing only starts them ahead of the
//! checkpoint's sync: no durability rule depends on it.

use crate::engine::Engine;
use crate::error::CheckpointError;
use std::time::Duration;

/// The segments whose writeback starts together.
const STEP_SEGMENTS: usize = 8;

/// Up to this many segments are left to the sync without pacing.
const UNPACED_SEGMENTS_MAX: usize = 32;

/// The pauses between steps, for 800 and 200 writes per second.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(80);

/// Waits for the given time. Returns false if the checkpoint must finish at once.
pub(crate) type Pause<'a> = &'a mut dyn FnMut(Duration) -> bool;

/// The pause with which the segments take half of the checkpoint interval, as far as its limits allow.
fn pause_for(segments: usize, interval: Duration) -> Duration {
    let steps = u32::try_from(segments.div_ceil(STEP_SEGMENTS)).unwrap_or(u32::MAX);
    (interval / 2 / steps.max(1)).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Starts the writeback of the written segments in steps. Those that are written again meanwhile get further, faster passes,
/// as long as their number keeps falling.
pub(super) fn spread_writeback(engine: &Engine, pause: Pause<'_>) -> Result<(), CheckpointError> {
    let mut segments = engine.dirty.awaiting_writeback();
    let mut step_pause = pause_for(segments.len(), engine.options.checkpoint_every);
    while segments.len() > UNPACED_SEGMENTS_MAX {
        for step in segments.chunks(STEP_SEGMENTS) {
            let poison = |reason| engine.poison(reason);
            engine
                .dirty
                .start_writeback(step, &engine.scheduler, poison)?;
            if !pause(step_pause) {
                return Ok(());
            }
        }
        let previous = segments.len();
        (segments, step_pause) = (engine.dirty.awaiting_writeback(), PAUSE_MIN);
        if segments.len() > previous / 4 * 3 {
            break;
        }
    }
    Ok(())
}
