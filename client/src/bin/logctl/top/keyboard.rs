//! Reads single keys from the terminal, and restores its mode afterwards.

use std::io::{Read, stdin};

use rustix::process::getpgrp;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};
use tokio::sync::oneshot;

struct RestoreMode(Termios);

impl Drop for RestoreMode {
    fn drop(&mut self) {
        tcsetattr(stdin(), OptionalActions::Now, &self.0).ok();
    }
}

/// Resolves when `q` is pressed, or with `None` if keys cannot be read.
pub(super) async fn quit_key() -> Option<()> {
    // A background process would be stopped for using the terminal.
    tcgetpgrp(stdin())
        .ok()
        .filter(|group| *group == getpgrp())?;
    let mut mode = tcgetattr(stdin()).ok()?;
    let _restore = RestoreMode(mode.clone());
    mode.local_modes
        .remove(LocalModes::ICANON | LocalModes::ECHO);
    mode.special_codes[SpecialCodeIndex::VMIN] = 1;
    tcsetattr(stdin(), OptionalActions::Now, &mode).ok()?;
    let (pressed, wait) = oneshot::channel();
    // The process does not wait for this thread.
    std::thread::spawn(move || {
        let mut keys = stdin().lock().bytes().map_while(Result::ok);
        if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
            pressed.send(()).ok();
        }
    });
    wait.await.ok()
}
