//! SCRAM (RFC 5802, RFC 7677): what both sides of a login say and compute. Nobody sends the password, and who reads
//! the broker's keys cannot log in with them.
//!
//! Promise: names and passwords are taken byte by byte, as Kafka takes them: no normal form is made of them.
//! Invariant: pure. Nonces and salts come from the caller, who must draw them anew each time.
//! Not here: where keys are kept, and how messages travel.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac, pbkdf2};
use std::fmt;
use std::num::NonZeroU32;

/// What a user may have keys for, and a client may choose from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

/// Rounds of a password's hash: fewer are too quick to guess, and Kafka takes no more.
pub const ITERATIONS: std::ops::RangeInclusive<u32> = 4_096..=16_384;

/// What a client accepts from a broker, which could keep it busy otherwise.
const ITERATIONS_BELIEVED_MAX: u32 = 1_000_000;

impl Mechanism {
    /// All of them, the best first.
    pub const ALL: [Mechanism; 2] = [Mechanism::Sha512, Mechanism::Sha256];

    /// The name that a client logs in by.
    pub const fn name(self) -> &'static str {
        match self {
            Mechanism::Sha256 => "SCRAM-SHA-256",
            Mechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// By its name, in capitals as it is defined.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// By its number in Kafka's requests about users.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.code() == code)
    }

    /// Its number in Kafka's requests about users.
    pub const fn code(self) -> i8 {
        self as i8
    }

    const fn hmac(self) -> hmac::Algorithm {
        match self {
            Mechanism::Sha256 => hmac::HMAC_SHA256,
            Mechanism::Sha512 => hmac::HMAC_SHA512,
        }
    }

    const fn digest(self) -> &'static digest::Algorithm {
        match self {
            Mechanism::Sha256 => &digest::SHA256,
            Mechanism::Sha512 => &digest::SHA512,
        }
    }

    const fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Mechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Mechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    fn sign(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        let key = hmac::Key::new(self.hmac(), key);
        hmac::sign(&key, text).as_ref().to_vec()
    }

    fn hash(self, text: &[u8]) -> Vec<u8> {
        digest::digest(self.digest(), text).as_ref().to_vec()
    }
}

/// A password after its rounds. As good as the password itself, so it is shown nowhere.
pub struct SaltedPassword(Vec<u8>);

impl SaltedPassword {
    /// Takes long on purpose.
    pub fn of(mechanism: Mechanism, password: &[u8], salt: &[u8], iterations: NonZeroU32) -> Self {
        let mut salted = vec![0; mechanism.digest().output_len()];
        pbkdf2::derive(mechanism.pbkdf2(), iterations, salt, password, &mut salted);
        Self(salted)
    }

    /// As a request brings it; `None` if it has another length than the mechanism's.
    pub fn from_bytes(mechanism: Mechanism, bytes: &[u8]) -> Option<Self> {
        (bytes.len() == mechanism.digest().output_len()).then(|| Self(bytes.to_vec()))
    }

    /// For a request.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SaltedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaltedPassword")
    }
}

/// What a broker keeps of a user: enough to check a login, too little to make one.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    /// Sent to whoever logs in.
    pub salt: Vec<u8>,
    /// Sent to whoever logs in.
    pub iterations: u32,
    /// The hash of the client's key.
    pub stored: Vec<u8>,
    /// Proves to a client that the broker knows the user.
    pub server: Vec<u8>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl Keys {
    /// The keys that belong to a salted password.
    pub fn new(
        mechanism: Mechanism,
        salted: &SaltedPassword,
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        let client = mechanism.sign(&salted.0, b"Client Key");
        Self {
            salt,
            iterations,
            stored: mechanism.hash(&client),
            server: mechanism.sign(&salted.0, b"Server Key"),
        }
    }
}

/// Why a login fails. The other side is told less.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// It is no message of this mechanism.
    #[error("the message {0} is not one of SCRAM")]
    Malformed(&'static str),
    /// Channel binding, or a delegation token.
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    /// It answers another challenge than the one it got.
    #[error("the nonce is not the one that was sent")]
    Nonce,
    /// The password is wrong, or there is no such user.
    #[error("the proof is wrong")]
    Proof,
    /// Whoever answers does not know the user: not the broker that it pretends to be.
    #[error("the broker does not prove that it knows the user")]
    Server,
    /// What the broker says instead of a proof.
    #[error("the broker refuses the login: {0}")]
    Refused(String),
}

fn attribute(part: Option<&str>, name: char) -> Option<&str> {
    part?.strip_prefix(name)?.strip_prefix('=')
}

/// A name as it stands in a message: a comma would end it.
fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// `None` if an equals sign stands for nothing.
fn unescaped(name: &str) -> Option<String> {
    let plain = name.replace("=2C", ",");
    let rest = plain.replace("=3D", "");
    (!rest.contains('=')).then(|| plain.replace("=3D", "="))
}

/// A client's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFirst {
    /// Who wants to log in.
    pub user: String,
    nonce: String,
    /// The message without its head, as the proof covers it.
    bare: String,
    /// The head, which the last message repeats.
    head: String,
}

impl ClientFirst {
    /// # Errors
    /// If it is no such message, or wants what is not supported.
    pub fn parse(message: &[u8]) -> Result<Self, ScramError> {
        const WRONG: ScramError = ScramError::Malformed("that begins the login");
        let text = std::str::from_utf8(message).map_err(|_| WRONG)?;
        let mut parts = text.splitn(3, ',');
        let (binding, other, bare) = (parts.next(), parts.next(), parts.next().ok_or(WRONG)?);
        match binding {
            Some("n" | "y") => {}
            Some(b) if b.starts_with("p=") => {
                return Err(ScramError::Unsupported("channel binding"));
            }
            _ => return Err(WRONG),
        }
        let mut attributes = bare.split(',');
        let user = attribute(attributes.next(), 'n').and_then(unescaped);
        let nonce = attribute(attributes.next(), 'r').filter(|nonce| !nonce.is_empty());
        let (user, nonce) = user.zip(nonce).ok_or(WRONG)?;
        // Read as a plain login it would look for a user that is named like the token.
        if attributes.any(|extension| extension == "tokenauth=true") {
            return Err(ScramError::Unsupported(
                "logging in with a delegation token",
            ));
        }
        let acts_as = attribute(other, 'a').and_then(unescaped);
        match other {
            Some("") => {}
            Some(_) if acts_as.as_deref() == Some(&*user) => {}
            _ => return Err(ScramError::Unsupported("acting as another user")),
        }
        let head = text.strip_suffix(bare).unwrap_or_default();
        Ok(Self {
            nonce: nonce.to_owned(),
            bare: bare.to_owned(),
            head: head.to_owned(),
            user,
        })
    }
}

/// A broker that has sent its challenge and waits for the proof.
#[derive(Debug)]
pub struct Challenge {
    mechanism: Mechanism,
    keys: Keys,
    nonce: String,
    /// The part of it that came from the client.
    client_nonce: String,
    head: String,
    /// What the proof covers so far.
    said: String,
}

impl Challenge {
    /// What to answer to a first message, and what to keep. `nonce`: printable, without commas.
    pub fn new(
        mechanism: Mechanism,
        first: &ClientFirst,
        keys: Keys,
        nonce: &str,
    ) -> (Self, String) {
        let nonce = format!("{}{nonce}", first.nonce);
        let salt = BASE64.encode(&keys.salt);
        let answer = format!("r={nonce},s={salt},i={}", keys.iterations);
        let challenge = Self {
            mechanism,
            said: format!("{},{answer}", first.bare),
            head: first.head.clone(),
            client_nonce: first.nonce.clone(),
            keys,
            nonce,
        };
        (challenge, answer)
    }

    /// Checks the client's proof, and returns the broker's own.
    ///
    /// # Errors
    /// If it is not the proof of somebody who knows the password.
    pub fn check(&self, message: &[u8]) -> Result<String, ScramError> {
        const WRONG: ScramError = ScramError::Malformed("that ends the login");
        let text = std::str::from_utf8(message).map_err(|_| WRONG)?;
        let (unproven, proof) = text.rsplit_once(",p=").ok_or(WRONG)?;
        let mut attributes = unproven.split(',');
        let head = attribute(attributes.next(), 'c').and_then(|head| BASE64.decode(head).ok());
        let nonce = attribute(attributes.next(), 'r').ok_or(WRONG)?;
        if head.as_deref() != Some(self.head.as_bytes()) {
            return Err(WRONG);
        }
        // librdkafka before 2.6.1 puts its own part in front once more. The proof covers it, and the rest is as it should be.
        let repeated = nonce.strip_suffix(&self.nonce);
        if repeated != Some("") && repeated != Some(&*self.client_nonce) {
            return Err(ScramError::Nonce);
        }
        let proof = BASE64.decode(proof).map_err(|_| WRONG)?;
        let said = format!("{},{unproven}", self.said);
        let signature = self.mechanism.sign(&self.keys.stored, said.as_bytes());
        let client = xor(&proof, &signature).ok_or(ScramError::Proof)?;
        if !same(&self.mechanism.hash(&client), &self.keys.stored) {
            return Err(ScramError::Proof);
        }
        let proof = self.mechanism.sign(&self.keys.server, said.as_bytes());
        Ok(format!("v={}", BASE64.encode(proof)))
    }
}

fn xor(a: &[u8], b: &[u8]) -> Option<Vec<u8>> {
    (a.len() == b.len()).then(|| a.iter().zip(b).map(|(a, b)| a ^ b).collect())
}

/// Takes as long for what is wrong at its first byte as for what is wrong at its last.
fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |other, (a, b)| other | (a ^ b)) == 0
}

/// A client that has said who it is.
pub struct Login {
    mechanism: Mechanism,
    password: Vec<u8>,
    nonce: String,
    bare: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

/// A client that has sent its proof and waits for the broker's.
#[derive(Debug)]
pub struct Proven {
    expected: String,
}

const HEAD: &str = "n,,";

impl Login {
    /// Begins a login, and returns the first message. `nonce`: printable, without commas.
    pub fn new(mechanism: Mechanism, user: &str, password: &[u8], nonce: &str) -> (Self, String) {
        let bare = format!("n={},r={nonce}", escaped(user));
        let first = format!("{HEAD}{bare}");
        let login = Self {
            mechanism,
            password: password.to_vec(),
            nonce: nonce.to_owned(),
            bare,
        };
        (login, first)
    }

    /// Answers the broker's challenge.
    ///
    /// # Errors
    /// If it is no challenge, or not an answer to the first message.
    pub fn prove(self, challenge: &[u8]) -> Result<(Proven, String), ScramError> {
        const WRONG: ScramError = ScramError::Malformed("with the challenge");
        let text = std::str::from_utf8(challenge).map_err(|_| WRONG)?;
        if let Some(why) = text.strip_prefix("e=") {
            return Err(ScramError::Refused(why.to_owned()));
        }
        let mut attributes = text.split(',');
        let nonce = attribute(attributes.next(), 'r').ok_or(WRONG)?;
        let salt = attribute(attributes.next(), 's').and_then(|salt| BASE64.decode(salt).ok());
        let iterations = attribute(attributes.next(), 'i').and_then(|i| i.parse().ok());
        let iterations = iterations.filter(|i: &NonZeroU32| i.get() <= ITERATIONS_BELIEVED_MAX);
        let (salt, iterations) = salt.zip(iterations).ok_or(WRONG)?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramError::Nonce);
        }
        let salted = SaltedPassword::of(self.mechanism, &self.password, &salt, iterations);
        let client = self.mechanism.sign(&salted.0, b"Client Key");
        let keys = Keys::new(self.mechanism, &salted, salt, iterations.get());
        let unproven = format!("c={},r={nonce}", BASE64.encode(HEAD));
        let said = format!("{},{text},{unproven}", self.bare);
        let signature = self.mechanism.sign(&keys.stored, said.as_bytes());
        let proof = xor(&client, &signature).ok_or(WRONG)?;
        let expected = self.mechanism.sign(&keys.server, said.as_bytes());
        let expected = format!("v={}", BASE64.encode(expected));
        Ok((
            Proven { expected },
            format!("{unproven},p={}", BASE64.encode(proof)),
        ))
    }
}

impl Proven {
    /// Checks that whoever answers is the broker.
    ///
    /// # Errors
    /// If it does not know the user's keys.
    pub fn check(&self, answer: &[u8]) -> Result<(), ScramError> {
        match answer.strip_prefix(b"e=") {
            Some(why) => Err(ScramError::Refused(String::from_utf8_lossy(why).into())),
            None if same(answer, self.expected.as_bytes()) => Ok(()),
            None => Err(ScramError::Server),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUNDS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

    fn keys(mechanism: Mechanism, password: &str, salt: &[u8]) -> Keys {
        let salted = SaltedPassword::of(mechanism, password.as_bytes(), salt, ROUNDS);
        Keys::new(mechanism, &salted, salt.to_vec(), ROUNDS.get())
    }

    #[test]
    fn the_example_of_rfc_7677_comes_out_byte_by_byte() {
        let (login, first) =
            Login::new(Mechanism::Sha256, "user", b"pencil", "rOprNGfwEbeRWgbNEkqO");
        assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let keys = keys(Mechanism::Sha256, "pencil", &salt);
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let (challenge, asked) = Challenge::new(Mechanism::Sha256, &first, keys, nonce);
        assert_eq!(
            asked,
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let (proven, last) = login.prove(asked.as_bytes()).unwrap();
        assert_eq!(
            last,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let answer = challenge.check(last.as_bytes()).unwrap();
        assert_eq!(answer, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(proven.check(answer.as_bytes()), Ok(()));
    }

    /// Logs in with one password where another was set.
    fn logs_in(mechanism: Mechanism, user: &str, set: &str, typed: &str) -> Result<(), ScramError> {
        let (login, first) = Login::new(mechanism, user, typed.as_bytes(), "client");
        let first = ClientFirst::parse(first.as_bytes())?;
        assert_eq!(first.user, user);
        let keys = keys(mechanism, set, b"salt");
        let (challenge, asked) = Challenge::new(mechanism, &first, keys, "server");
        let (proven, last) = login.prove(asked.as_bytes())?;
        proven.check(challenge.check(last.as_bytes())?.as_bytes())
    }

    #[test]
    fn names_and_passwords_may_be_anything() {
        for mechanism in Mechanism::ALL {
            for text in ["ann", "a,b=c", "=2C", "Jörg ☃", "a\0b", "\u{1b}[31m"] {
                assert_eq!(logs_in(mechanism, text, text, text), Ok(()), "{text:?}");
            }
            assert_eq!(logs_in(mechanism, "ann", "a", "b"), Err(ScramError::Proof));
        }
    }

    #[test]
    fn a_proof_counts_for_its_own_challenge_only() {
        let keys = keys(Mechanism::Sha256, "p", b"salt");
        let (login, first) = Login::new(Mechanism::Sha256, "u", b"p", "client");
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        let (_, asked) = Challenge::new(Mechanism::Sha256, &first, keys.clone(), "one");
        let (other, _) = Challenge::new(Mechanism::Sha256, &first, keys, "two");
        let (_, last) = login.prove(asked.as_bytes()).unwrap();
        assert_eq!(other.check(last.as_bytes()), Err(ScramError::Nonce));
    }

    #[test]
    fn old_clients_of_librdkafka_may_repeat_their_part_of_the_nonce_and_nothing_else() {
        let (mechanism, password) = (Mechanism::Sha256, b"p");
        let keys = keys(mechanism, "p", b"salt");
        let salted = SaltedPassword::of(mechanism, password, b"salt", ROUNDS);
        let client = mechanism.sign(&salted.0, b"Client Key");
        let first = ClientFirst::parse(b"n,,n=u,r=client").unwrap();
        let (challenge, asked) = Challenge::new(mechanism, &first, keys.clone(), "server");
        let checked = |nonce: &str| {
            let unproven = format!("c=biws,r={nonce}");
            let said = format!("n=u,r=client,{asked},{unproven}");
            let signature = mechanism.sign(&keys.stored, said.as_bytes());
            let proof = BASE64.encode(xor(&client, &signature).unwrap());
            let last = format!("{unproven},p={proof}");
            challenge.check(last.as_bytes()).map(drop)
        };
        assert_eq!(checked("clientserver"), Ok(()));
        assert_eq!(checked("clientclientserver"), Ok(()));
        for wrong in ["server", "xclientserver", "clientserverx", "client", ""] {
            assert_eq!(checked(wrong), Err(ScramError::Nonce), "{wrong:?}");
        }
    }

    #[test]
    fn what_is_not_supported_is_refused_and_not_misread() {
        let parsed = |text: &str| ClientFirst::parse(text.as_bytes());
        assert!(matches!(
            parsed("p=tls-unique,,n=u,r=x"),
            Err(ScramError::Unsupported(_))
        ));
        assert!(matches!(
            parsed("n,a=root,n=u,r=x"),
            Err(ScramError::Unsupported(_))
        ));
        assert!(matches!(
            parsed("n,,n=u,r=x,tokenauth=true"),
            Err(ScramError::Unsupported(_))
        ));
        assert!(parsed("n,a=u,n=u,r=x").is_ok() && parsed("y,,n=u,r=x,e=1").is_ok());
        for wrong in [
            "",
            "n",
            "n,,",
            "n,,n=u",
            "n,,n=u,r=",
            "n,,n=a=b,r=x",
            "x,,n=u,r=x",
            "\u{0}\u{0}",
        ] {
            assert!(
                matches!(parsed(wrong), Err(ScramError::Malformed(_))),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn nothing_that_could_log_in_is_shown() {
        let keys = keys(Mechanism::Sha512, "secret", b"salt");
        assert_eq!(format!("{keys:?}"), "Keys { iterations: 4096, .. }");
        let (login, _) = Login::new(Mechanism::Sha512, "u", b"secret", "n");
        assert!(!format!("{login:?}").contains("115"), "{login:?}");
    }
}
