//! Who somebody is: a type and a name, such as `User:ann`.

use std::fmt;
use std::sync::Arc;

/// The name of whoever has not said who they are.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The ACLs of this principal are for everybody.
pub(super) const EVERYBODY: &str = "User:*";

const USER: &str = "User:";

/// No login or certificate yields a principal of this type.
const BROKER: &str = "Broker:";

/// Case counts, in the type as in the name. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Principal {
    text: Arc<str>,
}

impl Principal {
    pub fn anonymous() -> Self {
        Self {
            text: ANONYMOUS.into(),
        }
    }

    /// The principal of a user, or of a certificate's subject.
    pub fn user(name: &str) -> Self {
        Self {
            text: format!("{USER}{name}").into(),
        }
    }

    /// The principal of one of the broker's own services, which is a super user.
    pub fn broker_service(service: &str) -> Self {
        Self {
            text: format!("{BROKER}{service}").into(),
        }
    }

    pub fn is_broker_service(&self) -> bool {
        self.text.starts_with(BROKER)
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The user's name alone.
    pub fn name(&self) -> &str {
        self.text.strip_prefix(USER).unwrap_or(&self.text)
    }

    pub fn is_anonymous(&self) -> bool {
        *self.text == *ANONYMOUS
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Whether a text names a principal: a type that this version knows, a colon, and a name.
pub(super) fn is_principal(text: &str) -> bool {
    text.strip_prefix(USER).is_some_and(|name| !name.is_empty())
}
