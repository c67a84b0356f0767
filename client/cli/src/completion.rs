//! `logctl completion`: prints a shell completion script, generated from this binary's own command
//! line.
//!
//! Names of topics and groups are not completed, because the shell would have to query the brokers
//! on every keystroke.

use clap::{Args, CommandFactory, ValueEnum};
use clap_complete::aot;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::Printable;
use serde::Serialize;

use crate::cli::Cli;

/// Shells that are tested.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

const INSTALL_HELP: &str = "\
To enable completion in every new shell, add this line to its startup file:
  ~/.bashrc                   source <(logctl completion bash)
  ~/.zshrc, after compinit    source <(logctl completion zsh)
  ~/.config/fish/config.fish  logctl completion fish | source";

#[derive(Debug, Args)]
#[command(after_help = INSTALL_HELP)]
pub struct Options {
    /// Shell to generate the script for
    shell: Shell,
}

#[derive(Debug, Serialize)]
struct CompletionScript {
    script: String,
}

impl Printable for CompletionScript {
    fn table(&self) -> String {
        self.script.clone()
    }
}

pub fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let shell = match options.shell {
        Shell::Bash => aot::Shell::Bash,
        Shell::Zsh => aot::Shell::Zsh,
        Shell::Fish => aot::Shell::Fish,
    };
    let mut script = Vec::new();
    aot::generate(shell, &mut Cli::command(), "logctl", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    context.out.show(&CompletionScript { script })?;
    Ok(Exit::Done)
}
