//! The error for unusable connection settings.

/// Never contains a password or a key.
#[derive(Debug)]
pub struct SettingsError {
    pub message: String,
    /// Advice that names logctl's flags, and so is of no use in a broker.
    pub logctl_hint: Option<&'static str>,
}

impl SettingsError {
    pub(super) fn new(message: String) -> Self {
        Self {
            message,
            logctl_hint: None,
        }
    }

    pub(super) fn hint(mut self, hint: &'static str) -> Self {
        self.logctl_hint = Some(hint);
        self
    }
}
