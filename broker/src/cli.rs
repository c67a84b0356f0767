//! The command line. Flags override settings, and `logd config` shows and checks them.

pub mod banner;
mod documented;
pub mod file_modes;
pub mod healthcheck;

use crate::cluster::{DataDir, StaleCopy};
use crate::config::live::{Applies, ConfigSnapshot, SETTINGS};
use crate::config::start::{
    Config, LoadedConfig, Mistakes, Origin, Overrides, is_kafka_variable, load_with_errors,
    mistakes,
};
use anyhow::Context as _;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

/// A partitioned, replicated log broker that speaks the Kafka protocol.
///
/// Without a command, runs the broker. Configuration, in increasing precedence: defaults, --config FILE,
/// LOGD_SECTION__KEY environment variables, flags. `logd config print --docs` describes every setting.
#[derive(Debug, Parser)]
#[command(name = "logd", version)]
pub struct Cli {
    #[command(flatten)]
    pub settings: Flags,
    #[command(subcommand)]
    pub command: Option<Command>,
}

impl Cli {
    /// As this process was called. Help is as wide as the terminal; programs that read it get whole lines.
    pub fn of_process(version: &'static str) -> Cli {
        let mut command = Cli::command().version(version);
        if !std::io::stdout().is_terminal() {
            command = command.term_width(0);
        }
        let parsed = Cli::from_arg_matches(&command.get_matches());
        parsed.unwrap_or_else(|error| error.exit())
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print or validate the configuration without starting the broker.
    Config {
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Check whether the broker with this configuration is ready; exits with 1 if not.
    Healthcheck,
    /// Force recovery of the cluster metadata from this broker, after a majority of the metadata
    /// quorum is permanently lost.
    ///
    /// Run it on a stopped broker, with that broker's configuration. It shows the local metadata and
    /// the reachable brokers, and changes nothing without --accept-data-loss. At its next start, the
    /// broker becomes the controller. Brokers that return later adopt its metadata and keep their
    /// partitions.
    RecoverMetadata {
        /// Accept the loss of all metadata that only the other voters had
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Let a data directory that was refused as an older copy join its cluster.
    ///
    /// Run it on the stopped broker, with that broker's configuration, and only if this copy is all that
    /// is left of some partitions. Otherwise start the broker with an empty data directory. It changes
    /// nothing without --accept-data-loss.
    AcceptStaleDisk {
        /// Accept the loss of records that the broker acknowledged after the copy was taken
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Confirm that the ACLs, quotas and super users name certificates as Kafka does.
    ///
    /// Run it with the broker's configuration, if `config check` or the start lists entries that may use
    /// the names of logd 0.1.0, and you have corrected or reviewed them. The broker may be running. Once
    /// it has started, the cluster's other brokers need no confirmation of their own.
    AcceptPrincipals,
    /// Replay the metadata log of the data directory, and print the result as JSON.
    ///
    /// For tests. The format is internal, and includes password hashes and secrets.
    #[command(hide = true)]
    DumpMetadata,
}

#[derive(Debug, Subcommand)]
pub enum ConfigAction {
    /// Print every setting as TOML.
    Print {
        /// Also show the source of each value, and whether changing it needs a restart
        #[arg(long)]
        effective: bool,
        /// Print a configuration template: every setting with its description, defaults commented out
        #[arg(long, conflicts_with = "effective")]
        docs: bool,
    },
    /// Validate the configuration and report all errors.
    Check,
}

#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// Configuration file (TOML).
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    #[arg(long, value_name = "FILE", global = true, help = meaning("compat.server_properties"))]
    pub server_properties: Option<String>,
    #[arg(long, value_name = "DIR", global = true, help = meaning("node.data_dir"))]
    pub data_dir: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("kafka.addr"))]
    pub kafka_addr: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("admin.addr"))]
    pub admin_addr: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("rpc.addr"))]
    pub rpc_addr: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("rpc.advertise"))]
    pub rpc_advertise: Option<String>,
    #[arg(long, value_name = "MODE", global = true, help = meaning("rpc.tls"))]
    pub rpc_tls: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("kafka.advertise"))]
    pub advertise: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("zookeeper.listen"))]
    pub zookeeper_listen: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("s3.listen"))]
    pub s3_listen: Option<String>,
    #[arg(long, value_name = "FILE", global = true, help = meaning("s3.key_file"))]
    pub s3_key_file: Option<String>,
    #[arg(long, value_name = "HOST:PORT", global = true, help = meaning("schema_registry.listen"))]
    pub schema_registry_listen: Option<String>,
    #[arg(long, value_name = "HOST:PORT,...", global = true,
        help = format!("{}; comma-separated, or repeat the flag", meaning("node.seeds")))]
    pub seed: Vec<String>,
    #[arg(long, global = true, help = meaning("node.insecure"))]
    pub insecure: bool,
    /// Run as a witness, which votes on the cluster metadata and holds no partitions (node.role)
    #[arg(long, global = true)]
    pub witness: bool,
}

/// What the settings' own page says of a key, so that a flag is never explained in other words.
fn meaning(key: &str) -> String {
    let row = SETTINGS.iter().find(|row| row.key == key);
    let meaning = row.map_or("", |row| row.meaning.trim_end_matches('.'));
    format!("{meaning} ({key})")
}

impl Flags {
    fn overrides(&self) -> Overrides {
        let insecure = self.insecure.then(|| "true".to_owned());
        let role = self.witness.then(|| "witness".to_owned());
        let seeds = (!self.seed.is_empty()).then(|| self.seed.join(","));
        let given = [
            (
                "compat.server_properties",
                "--server-properties",
                &self.server_properties,
            ),
            ("node.data_dir", "--data-dir", &self.data_dir),
            ("kafka.addr", "--kafka-addr", &self.kafka_addr),
            ("admin.addr", "--admin-addr", &self.admin_addr),
            ("rpc.addr", "--rpc-addr", &self.rpc_addr),
            ("rpc.advertise", "--rpc-advertise", &self.rpc_advertise),
            ("rpc.tls", "--rpc-tls", &self.rpc_tls),
            ("kafka.advertise", "--advertise", &self.advertise),
            (
                "zookeeper.listen",
                "--zookeeper-listen",
                &self.zookeeper_listen,
            ),
            ("s3.listen", "--s3-listen", &self.s3_listen),
            ("s3.key_file", "--s3-key-file", &self.s3_key_file),
            (
                "schema_registry.listen",
                "--schema-registry-listen",
                &self.schema_registry_listen,
            ),
            ("node.seeds", "--seed", &seeds),
            ("node.insecure", "--insecure", &insecure),
            ("node.role", "--witness", &role),
        ];
        given
            .into_iter()
            .filter_map(|(key, flag, value)| Some((key, flag, value.clone()?)))
            .collect()
    }

    /// # Errors
    /// Everything that is wrong with how the settings are written, where, and what to do.
    pub fn load(&self) -> anyhow::Result<LoadedConfig> {
        let (loaded, wrong) = self.lay()?;
        all_right(wrong)?;
        Ok(loaded)
    }

    /// # Errors
    /// As [`Flags::load`]; also values that cannot work, or that do not work together.
    pub fn resolve(&self) -> anyhow::Result<Config> {
        let (loaded, mut wrong) = self.lay()?;
        if loaded.is_whole {
            wrong.extend(mistakes(&loaded.raw).iter().map(|m| loaded.placed(m)));
        }
        all_right(wrong)?;
        let mut config = loaded.resolve().context(UNUSABLE)?;
        config.rpc.by_flag = self.rpc_tls.is_some();
        let unguarded = config.check_open_ports().into_iter();
        all_right(unguarded.map(|port| port.reason).collect())?;
        config.limits.requests_in_flight_is_set =
            loaded.origins.get("limits.requests_in_flight") != Some(&Origin::Default);
        config.notes.extend(loaded.without_effect);
        if let Some(first) = loaded.services.first() {
            let more = match loaded.services.len() - 1 {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            config.notes.push(format!(
                "ignoring environment variables that Kubernetes sets for a Service: {first}{more}"
            ));
        }
        Ok(config)
    }

    /// The settings as far as they can be read, and what is wrong with the rest.
    fn lay(&self) -> anyhow::Result<(LoadedConfig, Vec<String>)> {
        let ours = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            (name.starts_with("LOGD_") || is_kafka_variable(&name)).then_some((name, value))
        });
        let (mut env, mut wrong) = (Vec::new(), Vec::new());
        for (name, value) in ours {
            match value.into_string() {
                Ok(value) => env.push((name, value)),
                // An error only if Kafka's variables apply.
                Err(value) if is_kafka_variable(&name) => {
                    env.push((name, value.to_string_lossy().into_owned()));
                }
                Err(_) => wrong.push(format!("environment {name}: its value is not UTF-8 text")),
            }
        }
        let (loaded, misread) =
            load_with_errors(self.config.as_deref(), env.into_iter(), self.overrides());
        wrong.extend(misread.iter().map(ToString::to_string));
        Ok((loaded, wrong))
    }
}

const UNUSABLE: &str = "the settings cannot be used";

fn all_right(wrong: Vec<String>) -> anyhow::Result<()> {
    if wrong.is_empty() {
        return Ok(());
    }
    Err(Mistakes(wrong)).context(UNUSABLE)
}

/// The settings as TOML, each with its origin, and whether a change of it needs a restart, if `effective`.
///
/// # Errors
/// Never in practice: settings encode.
pub fn print(loaded: &LoadedConfig, effective: bool) -> anyhow::Result<String> {
    let text = toml::to_string(&loaded.raw)?;
    if !effective {
        return Ok(text);
    }
    let mut section = String::new();
    // Kafka's names have dots, and stand in quotes.
    let with_origin = |line: &str| {
        if let Some(name) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']')) {
            section = name.to_owned();
        }
        if let ("[[kafka.listeners]]", Some(origin)) = (line, loaded.origins.get("kafka.listeners"))
        {
            return format!("{line:<48} # {origin}; needs a restart\n");
        }
        let key = line
            .split_once(" = ")
            .map(|(key, _)| format!("{section}.{}", key.trim_matches('"')));
        let Some((key, origin)) = key.and_then(|k| loaded.origins.get_key_value(&k)) else {
            return format!("{line}\n");
        };
        let row = SETTINGS.iter().find(|row| row.key == key);
        let applies = row.map_or("", |row| match row.applies {
            Applies::AtOnce => "; can be set while it runs",
            Applies::AtRestart => "; needs a restart",
        });
        format!("{line:<48} # {origin}{applies}\n")
    };
    Ok(text.lines().map(with_origin).collect())
}

/// The settings as TOML that explains each.
///
/// # Errors
/// Never in practice: settings encode.
pub fn print_with_docs(loaded: &LoadedConfig) -> anyhow::Result<String> {
    documented::print(loaded)
}

/// What `config check` says.
///
/// # Errors
/// Everything that is wrong.
pub fn check(flags: &Flags) -> anyhow::Result<String> {
    let mut config = flags.resolve()?;
    let tls_warnings = crate::node::check_certificates(&config).context(UNUSABLE)?;
    config.warnings.extend(tls_warnings);
    let login_warnings = crate::node::check_authentication(&config).context(UNUSABLE)?;
    config.warnings.extend(login_warnings);
    if let Some(path) = &config.admin.token_file {
        let unreadable = |why| {
            Mistakes(vec![format!(
                "`admin.token_file`: {}: {why}",
                path.display()
            )])
        };
        crate::admin::read_token(path)
            .map_err(unreadable)
            .context(UNUSABLE)?;
    }
    config.notes.extend(file_modes::notes(&config));
    let enforced = crate::node::with_stored_settings(&config).unwrap_or_else(|why| {
        config.warnings.push(format!(
            "the dynamic settings in the data directory were not checked, and could close a port; run this as the broker's user: {why}"
        ));
        ConfigSnapshot::resolve(&config, None, Arc::default()).0.config
    });
    let mut wrong: Vec<_> = enforced
        .closed_ports()
        .iter()
        .map(ToString::to_string)
        .collect();
    for setting in enforced.ineffective_settings {
        match setting.is_forced {
            true => wrong.push(setting.message),
            false => config.warnings.push(setting.message),
        }
    }
    // An unreadable directory has had its warning.
    let refused = StaleCopy::read(&DataDir::local(&config.node.data_dir));
    wrong.extend(refused.ok().flatten().map(|copy| copy.to_string()));
    all_right(wrong)?;
    let origins = flags.load()?.origins;
    crate::node::load_resources(&config).context(UNUSABLE)?;
    let changed = origins.values().filter(|o| **o != Origin::Default).count();
    let warnings = config.warnings.iter().map(|w| format!("warning: {w}\n"));
    let notes = config.notes.iter().map(|n| format!("note: {n}\n"));
    let mut said: String = warnings.chain(notes).collect();
    said.push_str(&format!(
        "the settings are fine ({changed} not at their default)\n"
    ));
    Ok(said)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::load;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_flag_is_explained_in_the_words_of_the_setting() {
        let help = Cli::command().term_width(0).render_help().to_string();
        let insecure = SETTINGS
            .iter()
            .find(|row| row.key == "node.insecure")
            .unwrap();
        let said = insecure.meaning.trim_end_matches('.');
        assert!(help.contains(&format!("{said} (node.insecure)")), "{help}");
    }

    #[test]
    fn a_configured_request_limit_also_applies_to_produce_requests() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (limits, extra) in [
            ("", 1_024),
            ("requests_in_flight = 5", 0),
            ("requests_in_flight = 1\nproduce_requests_in_flight = 9", 9),
        ] {
            std::fs::write(&file, format!("[limits]\n{limits}")).unwrap();
            let cli = Cli::parse_from(["logd", "--config", file.path().to_str().unwrap()]);
            let config = cli.settings.resolve().unwrap();
            let reloaded = config.changed(&config.written).unwrap();
            assert_eq!(
                reloaded.limits.produce_requests_in_flight(),
                extra,
                "{limits}"
            );
        }
    }

    #[test]
    fn seeds_come_one_by_one_or_separated_by_commas() {
        let one_by_one = ["logd", "--seed", "a:1", "--seed", "b:1", "--seed", "c:1"];
        for line in [&one_by_one[..], &["logd", "--seed", "a:1,b:1,c:1"]] {
            let given = Cli::parse_from(line).settings.overrides();
            let loaded = load(None, std::iter::empty(), given).unwrap();
            assert_eq!(loaded.raw.node.seeds, ["a:1", "b:1", "c:1"], "{line:?}");
        }
    }

    #[test]
    fn effective_settings_say_where_each_value_comes_from() {
        let cli = Cli::parse_from([
            "logd",
            "config",
            "print",
            "--effective",
            "--kafka-addr",
            "127.0.0.1:1",
        ]);
        let loaded = load(None, std::iter::empty(), cli.settings.overrides()).unwrap();
        let text = print(&loaded, true).unwrap();
        let line = text
            .lines()
            .find(|l| l.starts_with("addr = \"127.0.0.1:1\""))
            .unwrap();
        assert!(
            line.ends_with("# flag --kafka-addr; needs a restart"),
            "{line}"
        );
        assert!(text.contains("# default; can be set while it runs"));
    }

    #[test]
    fn the_check_fails_if_a_login_is_required_and_impossible() {
        let (file, data) = (
            tempfile::NamedTempFile::new().unwrap(),
            tempfile::tempdir().unwrap(),
        );
        let passes = |lines: &str| {
            let text = format!("node.data_dir = {:?}\n[auth]\n{lines}\n", data.path());
            std::fs::write(file.path(), text).unwrap();
            let line = [
                "logd".as_ref(),
                "--config".as_ref(),
                file.path().as_os_str(),
            ];
            check(&Cli::parse_from(line).settings).is_ok()
        };
        assert!(!passes("required = true"));
        assert!(passes("") && passes("required = false"));
        assert!(passes("required = true\nmechanisms = [\"SCRAM-SHA-256\"]"));
    }

    #[test]
    fn what_is_printed_can_be_read_back() {
        let loaded = load(None, std::iter::empty(), vec![]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), print(&loaded, true).unwrap()).unwrap();
        assert_eq!(
            load(Some(file.path()), std::iter::empty(), vec![])
                .unwrap()
                .raw,
            loaded.raw
        );
    }
}
