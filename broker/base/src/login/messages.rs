//! Parses the client messages of PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628).

use super::error::Rejection;

/// A secret to verify. Deliberately not `Debug`.
pub(super) enum Credentials {
    Password { user: String, password: Vec<u8> },
    Token(String),
}

pub(super) struct ClientMessage {
    /// The user that the client wants to act as; empty for the authenticated one.
    pub authorization_id: String,
    pub credentials: Credentials,
}

/// `[authzid] NUL user NUL password`
pub(super) fn plain(message: &[u8]) -> Result<ClientMessage, Rejection> {
    let malformed = || Rejection::Malformed("PLAIN");
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| malformed());
    let parts: Vec<&[u8]> = message.splitn(4, |byte| *byte == 0).collect();
    match parts[..] {
        [authorization_id, user @ [_, ..], password @ [_, ..]] => Ok(ClientMessage {
            authorization_id: text(authorization_id)?,
            credentials: Credentials::Password {
                user: text(user)?,
                password: password.to_vec(),
            },
        }),
        _ => Err(malformed()),
    }
}

/// `n,[a=authzid], 0x01 *(key=value 0x01) 0x01`. Extensions, the keys other than `auth`, are ignored.
pub(super) fn oauth_bearer(message: &[u8]) -> Result<ClientMessage, Rejection> {
    let parse = || {
        let text = std::str::from_utf8(message).ok()?;
        let (header, pairs) = text.strip_suffix("\x01\x01")?.split_once(",\x01")?;
        let authorization_id = match header.strip_prefix("n,")? {
            "" => "",
            named => named.strip_prefix("a=")?,
        };
        let mut pairs = pairs.split('\x01');
        let auth = pairs.find_map(|pair| pair.strip_prefix("auth="))?;
        let (scheme, token) = auth.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then(|| ClientMessage {
                authorization_id: authorization_id.replace("=2C", ",").replace("=3D", "="),
                credentials: Credentials::Token(token.trim().to_owned()),
            })
    };
    parse().ok_or(Rejection::Malformed("OAUTHBEARER"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(message: Result<ClientMessage, Rejection>) -> Option<String> {
        let message = message.ok()?;
        let credentials = match message.credentials {
            Credentials::Password { user, password } => {
                format!("{user}|{}", String::from_utf8_lossy(&password))
            }
            Credentials::Token(token) => token,
        };
        Some(format!("{}|{credentials}", message.authorization_id))
    }

    #[test]
    fn plain_has_exactly_three_fields() {
        for (message, expected) in [
            ("\0ann\0pä ss", Some("|ann|pä ss")),
            ("bob\0ann\0p", Some("bob|ann|p")),
            ("ann\0p", None),
            ("\0\0p", None),
            ("\0ann\0", None),
            ("\0ann\0p\0", None),
            ("", None),
        ] {
            let parsed = fields(plain(message.as_bytes()));
            assert_eq!(parsed.as_deref(), expected, "{message:?}");
        }
    }

    #[test]
    fn oauth_bearer_needs_a_bearer_token_and_ignores_extensions() {
        for (message, expected) in [
            ("n,,\x01auth=Bearer a.b.c\x01\x01", Some("|a.b.c")),
            ("n,a=x=2Cy=3D,\x01auth=bearer  t\x01\x01", Some("x,y=|t")),
            ("n,,\x01host=h\x01auth=Bearer t\x01k=v\x01\x01", Some("|t")),
            ("n,,\x01auth=Basic t\x01\x01", None),
            ("n,,\x01auth=Bearer t\x01", None),
            ("p=tls-unique,,\x01auth=Bearer t\x01\x01", None),
            ("n,,\x01\x01", None),
            ("\x01", None),
        ] {
            let parsed = fields(oauth_bearer(message.as_bytes()));
            assert_eq!(parsed.as_deref(), expected, "{message:?}");
        }
    }
}
