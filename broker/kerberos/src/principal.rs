//! The name of a Kerberos client or service.

use std::fmt;

const COMPONENTS_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 1_024;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal {
    pub components: Vec<String>,
    pub realm: String,
}

impl Principal {
    /// Returns `None` if a component is missing, or if the name is too long or not UTF-8.
    pub(crate) fn new<'a>(
        realm: &[u8],
        components: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> Option<Self> {
        let mut bytes_left = NAME_BYTES_MAX;
        let mut text = |bytes: &[u8]| {
            bytes_left = bytes_left.checked_sub(bytes.len())?;
            String::from_utf8(bytes.to_vec()).ok()
        };
        let realm = text(realm)?;
        let components = components
            .take(COMPONENTS_MAX + 1)
            .map(|bytes| text(bytes?));
        let components: Vec<String> = components.collect::<Option<_>>()?;
        (1..=COMPONENTS_MAX)
            .contains(&components.len())
            .then_some(Self { components, realm })
    }

    /// Whether this is the service `NAME/HOST`, or `NAME/HOST@REALM`.
    pub(crate) fn has_name(&self, text: &str) -> bool {
        let (name, realm) = text.rsplit_once('@').unwrap_or((text, &self.realm));
        realm == self.realm && name.eq_ignore_ascii_case(&self.components.join("/"))
    }

    /// Host names have no case, and some KDCs keep the client's spelling.
    pub(crate) fn is_same_service(&self, other: &Self) -> bool {
        let mut pairs = self.components.iter().zip(&other.components);
        self.realm == other.realm
            && self.components.len() == other.components.len()
            && pairs.all(|(a, b)| a.eq_ignore_ascii_case(b))
    }
}

/// Control characters are escaped, because names come from the network.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}@{}",
            self.components.join("/").escape_debug(),
            self.realm.escape_debug()
        )
    }
}
