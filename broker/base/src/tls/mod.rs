//! TLS: certificates as they are in their files now, who a certificate belongs to, and streams of either kind.
//!
//! Promise: a file that cannot be used stops a start and nothing later: then the certificate from before stays in use,
//! loudly.
//! Not here: file formats and algorithms (`logd_crypto`), authentication (`login`), and authorization (`access`).

mod accept;
mod ahead;
mod certificates;
mod clients;
mod contents;
mod gathering;
mod identity;
mod live;
mod material;
mod peer_check;
mod report;
mod revocable;
mod revocation_file;
mod stream;
mod subject;
mod warnings;

pub use accept::{accept, encrypted, is_about_certificate, speaks_tls};
use ahead::Ahead;
pub use certificates::{Acceptor, Certificates};
pub use contents::TlsError;
pub use identity::broker_names;
pub use live::CertificateReloader;
pub use material::Material;
pub use peer_check::{CertificateDefect, peer_defects};
pub use revocable::Revocable;
pub use stream::Stream;
pub use subject::{Subject, subject};
pub use warnings::pinned_warning;
