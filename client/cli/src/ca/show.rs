//! `logctl ca show`: an authority's certificates.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Shown, Table};
use serde::Serialize;

use super::authority::Authority;
use super::holder::{Holder, Said};
use super::issue::folders;
use super::{AUTHORITY, CERTIFICATE, read};

const DAY_SECONDS: i64 = 24 * 60 * 60;

#[derive(Debug, Serialize)]
struct Issued {
    name: String,
    kind: &'static str,
    /// Hosts and addresses.
    names: Vec<String>,
    valid_until_ms: i64,
    /// Below nothing when it has expired.
    days_left: i64,
    file: PathBuf,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct List(Vec<Issued>);

impl Shown for List {
    fn table(&self) -> String {
        let mut table = Table::new(&["NAME", "KIND", "NAMES", "VALID UNTIL", ">DAYS LEFT"]);
        for issued in &self.0 {
            let until = Timestamp::from_millisecond(issued.valid_until_ms);
            let until = until.map(|until| until.strftime("%Y-%m-%d").to_string());
            table.row([
                issued.name.clone(),
                issued.kind.to_owned(),
                issued.names.join(","),
                until.unwrap_or_default(),
                issued.days_left.to_string(),
            ]);
        }
        table.render()
    }
}

pub fn run(context: &Context, at: &Path) -> Result<Exit, Failure> {
    let hint = "create a certificate authority with `logctl ca init`";
    let mut shown = vec![of(at.join(AUTHORITY)).map_err(|failure| failure.hint(hint))?];
    for folder in folders(at)? {
        shown.push(of(folder.join(CERTIFICATE))?);
    }
    context.out.show(&List(shown))?;
    Ok(Exit::Done)
}

/// With `-o json`, describes the certificates that a command wrote, in the format of `ca show`.
pub fn report_written(context: &Context, files: Vec<PathBuf>) -> Result<(), Failure> {
    let certificates: Result<Vec<Issued>, Failure> = files.into_iter().map(of).collect();
    context.out.show_json(&certificates?)
}

/// For how many days a certificate is still valid.
pub fn days_left(expiration: i64) -> i64 {
    days(expiration - Timestamp::now().as_second())
}

/// The last hour counts as a day, and so does the first without.
fn days(seconds: i64) -> i64 {
    match seconds {
        ..=0 => seconds.div_euclid(DAY_SECONDS),
        _ => (seconds - 1) / DAY_SECONDS + 1,
    }
}

fn of(file: PathBuf) -> Result<Issued, Failure> {
    // A CA's file may begin with other CAs.
    let folder = file.parent().filter(|_| file.ends_with(AUTHORITY));
    let text = match folder.and_then(|folder| Authority::open(folder).ok()) {
        Some(authority) => authority.own_block,
        None => read(&file)?,
    };
    let said = Said::read(text.as_bytes());
    let said = said.map_err(|why| {
        let message = format!("{}: {why}", file.display());
        Failure::new(Exit::Failed, message)
    })?;
    let kind = match &said.holder {
        _ if said.is_authority => "authority",
        Some(Holder::Broker(_)) => "broker",
        _ => "user",
    };
    let days_left = days_left(said.until);
    Ok(Issued {
        name: said
            .holder
            .map_or(said.common_name, |holder| holder.name().to_owned()),
        kind,
        names: said.names,
        valid_until_ms: said.until.saturating_mul(1000),
        days_left,
        file,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_above_nothing_while_a_certificate_is_valid() {
        let hour = 60 * 60;
        assert_eq!([1, hour, 24 * hour, 25 * hour].map(days), [1, 1, 1, 2]);
        assert_eq!([-1, -hour, -25 * hour].map(days), [-1, -1, -2]);
    }
}
