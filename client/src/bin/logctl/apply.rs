//! `logctl apply` and `logctl export`: topics, users, ACLs and quotas in one file.

use std::path::{Path, PathBuf};

use clap::Args;
use logd_client::resources::{self, Action, Change, LoadError, Mode, PlanError};
use logd_client::resources::{Resources, Summary};
use serde::Serialize;
use serde_json::json;

use crate::confirm;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::{Format, Shown, Table};

#[derive(Debug, Args)]
pub struct Options {
    /// TOML file with topics, users, ACLs and quotas, or `-` for stdin
    file: PathBuf,
    /// Show the changes without making them; exits with 6 if there are any
    #[arg(long)]
    diff: bool,
    /// Also delete what the file does not declare, for each of the four kinds that it contains
    #[arg(long)]
    prune: bool,
    /// Skip the confirmation prompt of --prune
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Report {
    /// Whether the listed changes were made.
    applied: bool,
    changes: Vec<Summary>,
}

impl Report {
    fn of(changes: &[Change], applied: bool) -> Report {
        let changes = changes.iter().flat_map(Change::summaries).collect();
        Report { applied, changes }
    }

    fn has(&self, action: impl Fn(Action) -> bool) -> bool {
        self.changes.iter().any(|change| action(change.action))
    }
}

impl Shown for Report {
    fn table(&self) -> String {
        if self.changes.is_empty() {
            return String::new();
        }
        let mut table = Table::new(&["ACTION", "KIND", "NAME", "DETAIL"]);
        for change in &self.changes {
            let action = change.action.name();
            table.row([action, change.kind, &change.name, &change.detail].map(str::to_owned));
        }
        table.render()
    }
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let file = load(&options.file)?;
    if options.prune && !options.diff {
        confirm::must_be_able_to_ask(options.yes, "--prune")?;
    }
    let admin = context.connect().await?.admin();
    let mode = if options.prune {
        Mode::Prune
    } else {
        Mode::Apply
    };
    let plan = match resources::plan(&admin, &file, mode).await {
        Ok(plan) => plan,
        Err(PlanError::Admin(error)) => return Err(error.into()),
        Err(rejected) => {
            let message = format!("{}: {rejected}", options.file.display());
            return Err(Failure::new(Exit::Failed, message).hint("nothing was changed"));
        }
    };
    let preview = Report::of(&plan.changes, false);
    for warning in &plan.warnings {
        context.out.warn(warning);
    }
    if preview.has(|action| action == Action::Rewrite) {
        context.out.warn(
            "passwords can be compared only through a listener that offers SCRAM; those marked `rewrite` may be unchanged",
        );
    }
    if plan.changes.is_empty() {
        context.out.note("the cluster matches the file");
    }
    if options.diff {
        // A reader that stops early, such as `head`, must not turn a difference into success.
        match context.out.show(&preview) {
            Ok(()) | Err(Failure::ClosedPipe) => {}
            Err(failure) => return Err(failure),
        }
        let differs = preview.has(|action| action != Action::Rewrite);
        return Ok(if differs {
            Exit::CheckFailed
        } else {
            Exit::Done
        });
    }
    let must_ask = !options.yes && preview.has(|action| action == Action::Delete);
    if must_ask && !confirm::agreed(&preview.table(), "Apply these changes?")? {
        context.out.note("nothing was changed");
        return Ok(Exit::Failed);
    }
    for (done, change) in plan.changes.iter().enumerate() {
        if let Err(error) = resources::execute(&admin, change).await {
            // The error matters more than a closed stdout.
            let completed = Report::of(&plan.changes[..done], true);
            context.out.show(&completed).ok();
            context
                .out
                .warn("stopped before the remaining changes; run the command again to continue");
            return Err(error.into());
        }
    }
    context.out.show(&Report::of(&plan.changes, true))?;
    Ok(Exit::Done)
}

fn load(path: &Path) -> Result<Resources, Failure> {
    let loaded = match path == Path::new("-") {
        true => Resources::read(std::io::stdin().lock(), Path::new("")),
        false => Resources::load(path),
    };
    loaded.map_err(|error| match error {
        LoadError::Read(error) => Failure::io(&path.display().to_string(), &error),
        invalid => Failure::usage(format!("{}: {invalid}", path.display())),
    })
}

pub async fn export(context: &Context) -> Result<Exit, Failure> {
    let export = resources::export(&context.connect().await?.admin()).await?;
    for warning in &export.warnings {
        context.out.warn(warning);
    }
    match context.out.format {
        Format::Table => context.out.data(export.toml.as_bytes())?,
        Format::Json => {
            let report = json!({ "toml": export.toml, "warnings": export.warnings });
            context.out.show_json(&report)?;
        }
    }
    Ok(Exit::Done)
}
