//! `logd`: settings, a node, and the signals that end it.

use anyhow::Context as _;
use logd::cli::banner;
use logd::cli::file_modes;
use logd::cli::healthcheck::{self, Verdict};
use logd::cli::{Cli, Command, ConfigAction, check, print, print_with_docs};
use logd::config::start::{Config, LoadError, Mistakes};
use logd::node::decommissioned;
use logd::node::logging;
use logd::node::open_files;
use logd::node::systemd;
use logd::node::{
    Node, StartError, accept_principals, accept_stale_disk, recover_metadata, stored_metadata,
};
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The exit code after a signal while starting or stopping: what a shell says for "ended by
/// SIGTERM".
const CUT_SHORT: u8 = 143;

const CANNOT_RESTART: &str = "the decommissioned broker cannot restart";

/// The commit is embedded here and not in the library, which a new commit must not recompile.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), logd_build_info::commit!());
    let level = logd::cluster::BUILD.number();
    format!("{version} (commit {commit}, feature level {level})")
});

fn main() -> ExitCode {
    file_modes::restrict_umask();
    let cli = Cli::of_process(&VERSION);
    let checks = matches!(
        cli.command,
        Some(Command::Config {
            action: ConfigAction::Check
        })
    );
    match run(cli) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            for why in reasons(&error) {
                eprintln!("  because: {why}");
            }
            if let Some(hint) = hint(&error, checks) {
                eprintln!("  hint: {hint}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Every mistake in the settings. For other errors every cause that the text before it does not
/// contain.
fn reasons(error: &anyhow::Error) -> Vec<String> {
    if let Some(Mistakes(all)) = error.downcast_ref::<Mistakes>() {
        return all.clone();
    }
    let (mut said, mut reasons) = (error.to_string(), Vec::new());
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !said.contains(&cause) {
            reasons.push(cause.clone());
            said = cause;
        }
    }
    reasons
}

/// What to do, where the error itself does not say it. `checks`: this is `logd config check`.
fn hint(error: &anyhow::Error, checks: bool) -> Option<&'static str> {
    let start = error.downcast_ref::<StartError>();
    if start.is_some_and(StartError::is_busy) {
        return Some(
            "another process, perhaps another broker, is using it: stop that process, or choose a \
             different data directory and ports (--data-dir, --kafka-addr, --admin-addr, \
             --rpc-addr)",
        );
    }
    let settings = error.is::<Mistakes>() || error.is::<LoadError>();
    settings.then_some(match checks {
        true => "see `logd --help` for how to configure the broker",
        false => {
            "see `logd --help` for how to configure the broker; `logd config check` validates the \
             configuration without starting it"
        }
    })
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    match &cli.command {
        Some(Command::Config {
            action: ConfigAction::Print { effective, docs },
        }) => {
            let loaded = cli.settings.load()?;
            say(&match docs {
                true => print_with_docs(&loaded)?,
                false => print(&loaded, *effective)?,
            })
        }
        Some(Command::Config {
            action: ConfigAction::Check,
        }) => say(&check(&cli.settings)?),
        Some(Command::Healthcheck) => {
            let verdict = healthcheck::ask(cli.settings.resolve()?.admin.addr);
            // The exit code is the verdict's.
            let _ = say(&format!("{verdict}\n"))?;
            Ok(ExitCode::from(u8::from(verdict != Verdict::Ready)))
        }
        Some(Command::RecoverMetadata { accept_data_loss }) => {
            let config = cli.settings.resolve()?;
            runtime()?.block_on(recover(&config, *accept_data_loss))
        }
        Some(Command::AcceptStaleDisk { accept_data_loss }) => {
            accept_stale(&cli.settings.resolve()?, *accept_data_loss)
        }
        Some(Command::DumpMetadata) => say(&stored_metadata(&cli.settings.resolve()?)?),
        Some(Command::AcceptPrincipals) => {
            accept_principals(&cli.settings.resolve()?)?;
            say("done: this data directory's principals will not be checked again\n")
        }
        None => {
            let mut config = cli.settings.resolve()?;
            logging::start(&config)?;
            logging::report_panics();
            open_files::fit(&mut config, open_files::raise_limit());
            file_modes::restrict_existing(&config).context("logd cannot start")?;
            runtime()?.block_on(serve(config))
        }
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(logd::raft::blocking_threads_max())
        .enable_all()
        .build()
        .context("the runtime cannot start")
}

fn say(text: &str) -> anyhow::Result<ExitCode> {
    std::io::stdout()
        .write_all(text.as_bytes())
        .context("the output cannot be written")?;
    Ok(ExitCode::SUCCESS)
}

/// The exit code if the operator has not accepted the loss: as for an incomplete command line.
const NOT_ACCEPTED: u8 = 2;

async fn recover(config: &Config, accepted: bool) -> anyhow::Result<ExitCode> {
    let tell = |plan: &str| {
        // If nobody reads the plan, what is said afterwards is enough.
        let _ = say(plan);
    };
    let done = recover_metadata(config, accepted, &tell).await;
    let Some(lineage) = done.context("the metadata cannot be recovered by force")? else {
        let given: Vec<String> = std::env::args().collect();
        eprintln!(
            "nothing was changed. Make sure that the unreachable brokers are stopped or \
             permanently lost, then run: {} --accept-data-loss",
            given.join(" ")
        );
        return Ok(ExitCode::from(NOT_ACCEPTED));
    };
    let generation = lineage.generation;
    say(&format!(
        "done: this broker is now the metadata quorum's only voter, in generation {generation}. Start this \
         broker, then all other survivors: any of them may have a partition's newest records. Only then recover \
         partitions that have lost their majority with `logctl partition recover`\n"
    ))
}

fn accept_stale(config: &Config, is_accepted: bool) -> anyhow::Result<ExitCode> {
    let reason = accept_stale_disk(config, is_accepted)?;
    if is_accepted {
        return say(
            "done: start the broker. If another broker knows of a still later start and refuses it, repeat this command\n",
        );
    }
    eprintln!(
        "nothing was changed: {reason}. If it joins, records that the broker acknowledged after the copy was taken can \
         be lost on all replicas. Start all other brokers first, and then repeat this command with --accept-data-loss"
    );
    Ok(ExitCode::from(NOT_ACCEPTED))
}

/// Serves until a signal, or until the broker fails.
async fn serve(config: Config) -> anyhow::Result<ExitCode> {
    for warning in &config.warnings {
        warn!("{warning}");
    }
    for note in &config.notes {
        info!("{note}");
    }
    let (mut term, mut int) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let (deadline, data_dir) = (config.node.shutdown_timeout, config.node.data_dir.clone());
    let web = if config.admin.tls { "https" } else { "http" };
    let stays_idle = config.node.deployed_hosts_file.is_some();
    if decommissioned::is_idle() {
        return tokio::select! {
            Err(error) = decommissioned::idle(&config) => Err(error).context("logd cannot start"),
            _ = term.recv() => Ok(ExitCode::SUCCESS),
            _ = int.recv() => Ok(ExitCode::SUCCESS),
        };
    }
    decommissioned::discard_marked_data(&data_dir)
        .context("the data directory of a decommissioned broker cannot be emptied")?;
    let node = tokio::select! {
        started = Node::start_after_predecessor(config.clone()) => match started {
            Err(error) if stays_idle && error.is_decommissioned() => {
                return Err(decommissioned::rejoin_or_become_idle(&config)).context(CANNOT_RESTART);
            }
            started => started.context("logd cannot start")?,
        },
        // Nothing is served yet, so there is nothing to finish; nor is a recovery waited for.
        _ = term.recv() => return cut_short("signal while starting"),
        _ = int.recv() => return cut_short("signal while starting"),
    };
    let facts = banner::Facts {
        bound: node.bound(),
        console_url: node.console_url(),
        data_dir: &data_dir,
        cluster_id: node.cluster_id(),
        node_id: node.node_id(),
    };
    // A broker whose output nobody reads is still a broker.
    let _ = say(&banner::text_with(&facts, web));
    systemd::ready();
    let mut is_removed = false;
    tokio::select! {
        _ = term.recv() => info!("SIGTERM: stopping; a second one exits at once"),
        _ = int.recv() => info!("SIGINT: stopping; a second one exits at once"),
        () = node.removed() => {
            info!("this broker has been decommissioned: stopping; its data directory is not needed any more");
            is_removed = true;
        }
        why = node.failed() => {
            error!(why, "the broker can no longer acknowledge writes and exits");
            // At once: a thread that hangs in a read of that disk must not keep the process.
            std::process::exit(1);
        }
    }
    // Beyond this it exits by itself.
    let at_most = deadline + Duration::from_secs(5);
    systemd::stopping(at_most + Duration::from_secs(5));
    tokio::select! {
        () = node.stop(deadline) => match is_removed && stays_idle {
            true => Err(decommissioned::become_idle()).context(CANNOT_RESTART),
            false => Ok(ExitCode::SUCCESS),
        },
        _ = term.recv() => cut_short("second signal"),
        _ = int.recv() => cut_short("second signal"),
        () = tokio::time::sleep(at_most) => {
            error!(seconds = deadline.as_secs(), "stopping took too long; the next start recovers");
            std::process::exit(1)
        }
    }
}

/// Exits at once. Threads of the disk may be in the middle of a write, so this is like a crash, and
/// as safe.
fn cut_short(why: &str) -> anyhow::Result<ExitCode> {
    warn!("{why}: exiting at once; the next start recovers");
    std::process::exit(i32::from(CUT_SHORT))
}
