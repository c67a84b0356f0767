//! The broker settings in the environment of `dev up`, saved for later starts from any shell.

use std::collections::BTreeMap;
use std::process::Command;
use std::{env, fs, io};

use logctl_common::failure::Failure;
use logctl_common::output;
use logctl_common::output::OutputWriter;

use super::layout::ClusterDir;
use crate::ca;

type Variables = BTreeMap<String, String>;

fn saved(home: &ClusterDir) -> Result<Variables, Failure> {
    let path = home.settings();
    let parsed = fs::read(&path)
        .and_then(|bytes| serde_json::from_slice::<Variables>(&bytes).map_err(io::Error::from));
    match parsed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Variables::new()),
        parsed => {
            parsed.map_err(|error| Failure::io(&format!("cannot read {}", path.display()), &error))
        }
    }
}

/// The environment overrides a saved setting, and an empty value removes it.
fn merged(mut saved: Variables, environment: impl Iterator<Item = (String, String)>) -> Variables {
    saved.extend(environment.filter(|(name, _)| name.starts_with("LOGD_") && name.contains("__")));
    saved.retain(|_, value| !value.is_empty());
    saved
}

fn environment() -> impl Iterator<Item = (String, String)> {
    env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
}

pub fn apply(home: &ClusterDir, broker: &mut Command) -> Result<(), Failure> {
    let saved = saved(home)?;
    for name in saved.keys() {
        broker.env_remove(name);
    }
    broker.envs(merged(saved, environment()));
    Ok(())
}

/// Prints the names of the saved settings that are not set in this shell's environment.
pub fn announce(home: &ClusterDir, out: OutputWriter) -> Result<(), Failure> {
    let names = saved(home)?.into_keys();
    let names: Vec<_> = names.filter(|name| env::var_os(name).is_none()).collect();
    if !names.is_empty() {
        out.note(&format!(
            "using {} from {}",
            names.join(", "),
            home.settings().display()
        ));
    }
    Ok(())
}

/// Only the owner can read the file, because a setting can be a secret.
pub fn save(home: &ClusterDir) -> Result<(), Failure> {
    let before = saved(home)?;
    let now = merged(before.clone(), environment());
    if now == before {
        return Ok(());
    }
    ca::write_key(&home.settings(), &(output::json(&now)? + "\n"), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_overrides_and_removes_saved_settings() {
        let parse = |text: &str| -> Variables {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            pairs
                .map(|(name, value)| (name.into(), value.into()))
                .collect()
        };
        let saved = parse("LOGD_A__A=1 LOGD_B__B=1 LOGD_C__C=1");
        let shell = parse("LOGD_B__B=2 LOGD_C__C= LOGD_LOCK=x OTHER__KEY=x");
        assert_eq!(
            merged(saved, shell.into_iter()),
            parse("LOGD_A__A=1 LOGD_B__B=2")
        );
    }
}
