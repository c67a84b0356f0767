//! `logctl apply` and `logctl export`: topics, users, ACLs, quotas and subjects in one file.

mod replication;
mod subject_export;
mod subjects;

use std::path::{Path, PathBuf};

use clap::Args;
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Format, Printable, Table, count};
use logctl_common::registry::RegistryOptions;
use logd_client_tools::resources::{self, Action, Change, LoadError, Mode, PlanError, Problem};
use logd_client_tools::resources::{Resources, Summary};
use logd_client_tools::topics::REMAPPING;
use replication::FactorChange;
use serde::Serialize;
use serde_json::json;
use subjects::{SubjectChange, SubjectPlanner};

use crate::operator::{OperatorClient, RpcOptions};
use crate::schema::client::RegistryClient;

#[derive(Debug, Args)]
pub struct Options {
    /// TOML file with topics, users, ACLs, quotas and subjects, or `-` for stdin
    file: PathBuf,
    /// Show the changes without making them; exits with 6 if there are any
    #[arg(long)]
    diff: bool,
    /// Also delete what the file does not declare, for each kind that it contains, but never a subject or a version
    #[arg(long)]
    prune: bool,
    /// Skip the confirmation prompt for deletions, a lower replication factor, and more partitions in a compacted topic
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    rpc: RpcOptions,
    #[command(flatten, next_help_heading = REGISTRY_HEADING)]
    registry: RegistryOptions,
}

#[derive(Debug, Args)]
pub struct ExportOptions {
    /// Also export subjects, and write their schemas to files in this directory
    #[arg(long, value_name = "DIRECTORY")]
    subjects: Option<PathBuf>,
    /// Omit the retention and cleanup policy that topics inherit from the brokers
    #[arg(long)]
    overrides_only: bool,
    #[command(flatten, next_help_heading = REGISTRY_HEADING)]
    registry: RegistryOptions,
}

const REGISTRY_HEADING: &str = "Registry of the subjects, if not the brokers' own";

enum Step<'a> {
    Resource(&'a Change),
    ReplicationFactor(FactorChange),
    Subject(SubjectChange, Summary),
}

#[derive(Debug, Serialize)]
struct ApplyReport {
    /// Whether the listed changes were made.
    applied: bool,
    changes: Vec<Summary>,
    /// The changes of the step that failed. They may still have been made, or some of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed: Vec<Summary>,
    /// The changes after that step.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_attempted: Vec<Summary>,
}

fn summaries(steps: &[Step<'_>]) -> Vec<Summary> {
    let changes = steps.iter().flat_map(|step| match step {
        Step::Resource(change) => change.summaries(),
        Step::ReplicationFactor(change) => vec![change.summary()],
        Step::Subject(_, summary) => vec![summary.clone()],
    });
    changes.collect()
}

impl ApplyReport {
    fn new(steps: &[Step<'_>], applied: bool) -> ApplyReport {
        ApplyReport {
            applied,
            changes: summaries(steps),
            failed: Vec::new(),
            not_attempted: Vec::new(),
        }
    }

    /// The report after the step at index `failed` has failed.
    fn stopped(steps: &[Step<'_>], failed: usize) -> ApplyReport {
        ApplyReport {
            applied: true,
            changes: summaries(&steps[..failed]),
            failed: summaries(&steps[failed..=failed]),
            not_attempted: summaries(&steps[failed + 1..]),
        }
    }

    fn has(&self, action: impl Fn(Action) -> bool) -> bool {
        self.changes.iter().any(|change| action(change.action))
    }
}

impl Printable for ApplyReport {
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
    let mut file = load(&options.file)?;
    let declared_subjects = std::mem::take(&mut file.subjects);
    let schema_files = subjects::load_files(
        &declared_subjects,
        options.file.parent().unwrap_or(Path::new("")),
    )
    .map_err(|problems| invalid(&options.file, LoadError::Invalid(problems)))?;
    if options.prune && !options.diff {
        confirm::require_terminal_or_yes(options.yes, "--prune")?;
    }
    let admin = context.connect().await?.admin();
    let mode = if options.prune {
        Mode::Prune
    } else {
        Mode::Apply
    };
    let factors = replication::extract(&admin, &mut file).await?;
    let plan = match resources::plan(&admin, &file, mode).await {
        Ok(plan) => plan,
        Err(PlanError::Admin(error)) => return Err(error.into()),
        Err(rejected) => {
            let message = format!("{}: {rejected}", options.file.display());
            return Err(Failure::new(Exit::Failed, message).hint("nothing was changed"));
        }
    };
    let mut operator = OperatorClient::new(context, options.rpc);
    // ACLs are deleted last, as the caller may depend on them.
    let (last, first): (Vec<_>, Vec<_>) = plan
        .changes
        .iter()
        .partition(|change| matches!(change, Change::DeleteAcls(_)));
    let mut steps: Vec<_> = first.into_iter().map(Step::Resource).collect();
    let mut removes_replicas = false;
    for mut change in factors {
        if change.validate(&mut operator, &plan.changes).await? {
            removes_replicas |= change.removes_replicas();
            steps.push(Step::ReplicationFactor(change));
        }
    }
    let moves_replicas = steps
        .iter()
        .any(|step| matches!(step, Step::ReplicationFactor(_)));
    let mut planner = None;
    if !declared_subjects.is_empty() {
        let settings = options.registry.settings(context).await?;
        let planner = planner.insert(SubjectPlanner::new(settings, &declared_subjects)?);
        steps.extend(plan_subjects(context, &options.file, planner, schema_files, mode).await?);
    }
    steps.extend(last.into_iter().map(Step::Resource));
    let preview = ApplyReport::new(&steps, false);
    for warning in &plan.warnings {
        context.out.warn(warning);
    }
    if preview.has(|action| action == Action::Rewrite) {
        context.out.warn(
            "passwords can be compared only through a listener that offers SCRAM; those marked `rewrite` may be unchanged",
        );
    }
    if steps.is_empty() {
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
    if removes_replicas {
        confirm::require_terminal_or_yes(options.yes, "lowering a replication factor")?;
    }
    let remaps_keys = plan.changes.iter().any(Change::remaps_keys);
    if remaps_keys {
        confirm::require_terminal_or_yes(options.yes, REMAPPING)?;
    }
    let must_ask = !options.yes
        && (removes_replicas || remaps_keys || preview.has(|action| action == Action::Delete));
    if must_ask && !confirm::prompt(&preview.table(), "Apply these changes?")? {
        context.out.note("nothing was changed");
        return Ok(Exit::Failed);
    }
    for (done, step) in steps.iter().enumerate() {
        let result = match step {
            Step::Resource(change) => resources::execute(&admin, change)
                .await
                .map_err(Failure::from),
            Step::ReplicationFactor(change) => change.execute(&mut operator).await,
            Step::Subject(change, _) => match &mut planner {
                Some(planner) => planner.execute(change).await,
                None => unreachable!("only a planner makes such steps"),
            },
        };
        if let Err(failure) = result {
            // The error matters more than a closed stdout.
            let report = ApplyReport::stopped(&steps, done);
            context.out.show(&report).ok();
            context.out.warn(&format!(
                "stopped with {} made, {} failed and {} not attempted; a failed change may still have taken effect; \
                 run the command again to continue",
                count(report.changes.len() as u64, "change"),
                report.failed.len(),
                report.not_attempted.len()
            ));
            return Err(failure);
        }
    }
    context.out.show(&ApplyReport::new(&steps, true))?;
    if moves_replicas {
        context
            .out
            .note("follow the reassignments with `logctl cluster rebalance status`");
    }
    Ok(Exit::Done)
}

fn load(path: &Path) -> Result<Resources, Failure> {
    let loaded = match path == Path::new("-") {
        true => Resources::read(std::io::stdin().lock(), Path::new("")),
        false => Resources::load(path),
    };
    loaded.map_err(|error| invalid(path, error))
}

fn invalid(path: &Path, error: LoadError) -> Failure {
    match error {
        LoadError::Read(error) => Failure::io(&path.display().to_string(), &error),
        invalid => Failure::usage(format!("{}: {invalid}", path.display())),
    }
}

async fn plan_subjects(
    context: &Context,
    path: &Path,
    planner: &mut SubjectPlanner<'_>,
    files: Vec<Option<crate::schema::file::SchemaFile>>,
    mode: Mode,
) -> Result<Vec<Step<'static>>, Failure> {
    let changes = planner.plan(files, mode).await?;
    if !planner.problems.is_empty() {
        let message = format!(
            "{}: the registry would reject it:{}",
            path.display(),
            Problem::list(&planner.problems)
        );
        return Err(Failure::new(Exit::Failed, message).hint("nothing was changed"));
    }
    for warning in &planner.warnings {
        context.out.warn(warning);
    }
    let steps = changes.into_iter().map(|change| {
        let summary = planner.summary(&change);
        Step::Subject(change, summary)
    });
    Ok(steps.collect())
}

pub async fn export(context: &Context, options: ExportOptions) -> Result<Exit, Failure> {
    if options.subjects.is_none() && options.registry.is_given() {
        return Err(Failure::usage("--schema-registry requires --subjects"));
    }
    let settings = match options.overrides_only {
        true => resources::TopicSettings::Overrides,
        false => resources::TopicSettings::WithRetention,
    };
    let mut export = resources::export(&context.connect().await?.admin(), settings).await?;
    if let Some(directory) = &options.subjects {
        let client = RegistryClient::new(&options.registry.settings(context).await?)?;
        let mut warnings = Vec::new();
        let entries = subject_export::export(&client, directory, &mut warnings).await?;
        let comments = String::from_iter(warnings.iter().map(|warning| format!("# {warning}\n")));
        export.toml = comments + &export.toml + &entries;
        export.warnings.extend(warnings);
    }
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
