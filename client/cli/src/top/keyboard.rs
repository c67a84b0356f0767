//! Reads single keys from the terminal, and restores its mode afterwards.

use std::io::{Read, stdin};

use rustix::process::{Signal, getpgrp};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

struct RestoreMode(Termios);

impl Drop for RestoreMode {
    fn drop(&mut self) {
        tcsetattr(stdin(), OptionalActions::Now, &self.0).ok();
    }
}

/// Resolves when `q` or Ctrl-\ is pressed, or with `None` if keys cannot be read.
pub(super) async fn quit_key() -> Option<()> {
    // A background process would be stopped for using the terminal.
    tcgetpgrp(stdin())
        .ok()
        .filter(|group| *group == getpgrp())?;
    // By default, SIGQUIT would end the process without restoring the mode.
    let mut quit = signal(SignalKind::quit()).ok()?;
    let mut resumed = signal(SignalKind::from_raw(Signal::CONT.as_raw())).ok()?;
    let mut mode = tcgetattr(stdin()).ok()?;
    let _restore = RestoreMode(mode.clone());
    mode.local_modes
        .remove(LocalModes::ICANON | LocalModes::ECHO);
    mode.special_codes[SpecialCodeIndex::VMIN] = 1;
    tcsetattr(stdin(), OptionalActions::Now, &mode).ok()?;
    let (pressed, mut wait) = oneshot::channel();
    // The process does not wait for this thread.
    std::thread::spawn(move || {
        let mut keys = stdin().lock().bytes().map_while(Result::ok);
        if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
            pressed.send(()).ok();
        }
    });
    loop {
        tokio::select! {
            pressed = &mut wait => return pressed.ok(),
            received = quit.recv() => return received,
            // The shell has set its own mode after Ctrl-Z.
            Some(()) = resumed.recv() => tcsetattr(stdin(), OptionalActions::Now, &mode).ok()?,
        }
    }
}
