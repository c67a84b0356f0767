//! Captures the log lines and the panics of the brokers on this thread. tokio would hide the panic of a task.

use super::trace::Trace;
use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber, level_filters::LevelFilter};

thread_local! {
    /// An error is a panic.
    static LINES: RefCell<Vec<Result<String, String>>> = const { RefCell::new(Vec::new()) };
}

pub struct CapturedLog {
    pub rebuilt_replicas: u64,
}

impl CapturedLog {
    pub fn start() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            let level = match std::env::var("LOGD_SIM_TRACE").as_deref() {
                Ok("debug") => LevelFilter::DEBUG,
                _ => LevelFilter::INFO,
            };
            tracing::subscriber::set_global_default(LineSubscriber(level))
                .expect("no other subscriber");
            let print = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                LINES.with_borrow_mut(|lines| lines.push(Err(format!("a panic: {panic}"))));
                print(panic);
            }));
        });
        LINES.take();
        Self {
            rebuilt_replicas: 0,
        }
    }

    /// Attributes the new lines to `broker`.
    pub fn drain(&mut self, broker: usize, trace: &mut Trace) -> Result<(), String> {
        for line in LINES.take() {
            let line = line?;
            self.rebuilt_replicas += u64::from(line.starts_with(" replica rebuilt"));
            trace.log(format_args!("{broker} logs:{line}"));
        }
        Ok(())
    }
}

struct LineSubscriber(LevelFilter);

impl Subscriber for LineSubscriber {
    fn enabled(&self, of: &Metadata<'_>) -> bool {
        of.is_event() && of.target().starts_with("logd") && *of.level() <= self.0
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.0)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // Writing to a string does not fail.
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                // Real time does not follow from the seed.
                "seconds" => Ok(()),
                name => write!(line, " {name}={value:?}"),
            };
        });
        LINES.with_borrow_mut(|lines| lines.push(Ok(line)));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
