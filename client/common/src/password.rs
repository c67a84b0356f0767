//! Reads passwords from files and from the terminal.
//!
//! Typed characters are not echoed, and the terminal's mode is restored afterwards, also after
//! Ctrl-C.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;

use logd_crypto::Secret;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::failure::{Exit, Failure};

/// The longest line that is read from the terminal.
const TYPED_BYTES_MAX: usize = 4096;

/// Reads a file's first line, without the line ending.
pub fn from_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let name = path.display();
    let line = Secret::read(path)
        .map_err(|error| Failure::io(&format!("password file {name}"), &error))?;
    match line.expose().as_bytes() {
        [] => Err(Failure::usage(format!(
            "password file {name}: its first line is empty"
        ))),
        line => Ok(line.to_vec()),
    }
}

/// Prompts for a password on the terminal, even if stdin is redirected. `alternative` is the option
/// for scripts.
pub fn prompt(user: &str, alternative: &str) -> Result<Vec<u8>, Failure> {
    let terminal = OpenOptions::new().read(true).write(true).open("/dev/tty");
    let terminal = terminal.map_err(|_| {
        let message = format!("there is no terminal to ask for the password of {user:?}");
        Failure::usage(message).hint(format!("provide the password with {alternative}"))
    })?;
    let typed = read_without_echo(terminal, &format!("Password of {}: ", user.escape_debug()));
    let typed = typed.map_err(|error| Failure::io("cannot ask for the password", &error))?;
    let interrupted = || Failure::new(Exit::Interrupted, "interrupted");
    let password = typed.ok_or_else(interrupted)?;
    match password.is_empty() {
        true => Err(Failure::usage("no password was typed")),
        false => Ok(password),
    }
}

/// Reads one line without echo, or `None` after Ctrl-C. Ctrl-C ends the line instead of the
/// process, which would leave echo turned off.
fn read_without_echo(mut terminal: File, question: &str) -> io::Result<Option<Vec<u8>>> {
    let before = tcgetattr(&terminal)?;
    let interrupt = before.special_codes[SpecialCodeIndex::VINTR];
    tcsetattr(&terminal, OptionalActions::Flush, &without_echo(&before))?;
    let mut line = vec![0; TYPED_BYTES_MAX];
    let typed = write!(terminal, "{question}").and_then(|()| terminal.read(&mut line));
    tcsetattr(&terminal, OptionalActions::Now, &before)?;
    writeln!(terminal)?;
    line.truncate(typed?);
    let end = line.pop_if(|byte| *byte == b'\n' || *byte == interrupt);
    Ok((end != Some(interrupt)).then_some(line))
}

fn without_echo(before: &Termios) -> Termios {
    let mut mode = before.clone();
    mode.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    mode.special_codes[SpecialCodeIndex::VEOL] = before.special_codes[SpecialCodeIndex::VINTR];
    mode
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_first_line_is_the_password() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("password");
        for (text, password) in [
            ("secret", Some("secret")),
            (" two words \r\nmore\n", Some(" two words ")),
            ("\u{feff}secret\r\n", Some("secret")),
            ("\nsecret\n", None),
            ("", None),
        ] {
            std::fs::write(&file, text).unwrap();
            let read = from_file(&file).ok();
            assert_eq!(read.as_deref(), password.map(str::as_bytes), "{text:?}");
        }
    }
}
