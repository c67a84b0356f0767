//! `logctl schema`: the subjects of a schema registry, through its REST API.

mod adopt;
pub mod client;
mod delete;
pub mod file;
mod read;
mod register;
mod settings;
mod status;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::registry::RegistryOptions;

use client::RegistryClient;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List subjects
    #[command(visible_alias = "ls")]
    List {
        /// Only subjects that start with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// Include soft-deleted subjects
        #[arg(long)]
        deleted: bool,
    },
    /// List a subject's versions with their IDs and references
    #[command(visible_alias = "describe")]
    Versions {
        /// Subject, such as orders-value
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        /// Include soft-deleted versions
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema, by subject or by ID
    #[command(visible_alias = "get")]
    Show(read::ShowOptions),
    /// Add a schema to a subject, unless the subject has it already
    Register(register::RegisterOptions),
    /// Check a schema against its subject's compatibility level; exits with 6 if it is incompatible
    Check(file::SchemaOptions),
    /// Delete a subject or one of its versions
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteOptions),
    /// Show or change the compatibility level of the registry or of a subject
    Compatibility(settings::CompatibilityOptions),
    /// Show or change the mode of the registry or of a subject
    Mode(settings::ModeOptions),
    /// Show the size and the limits of the brokers' registry, and whether schemas may have been lost
    Status,
    /// Take over the topic _schemas from another registry, with its IDs; a dry run without --execute
    Adopt(adopt::AdoptOptions),
}

pub async fn run(
    context: &Context,
    registry: RegistryOptions,
    action: Action,
) -> Result<Exit, Failure> {
    let mut settings = registry.settings(context).await?;
    if matches!(action, Action::Adopt(_)) {
        settings.timeout = context.timeout_or(adopt::TIMEOUT);
    }
    let (client, out) = (&RegistryClient::new(&settings)?, context.out);
    match action {
        Action::List { prefix, deleted } => {
            read::list(context, client, prefix.as_deref(), deleted).await
        }
        Action::Versions { subject, deleted } => {
            read::versions(out, client, &subject, deleted).await
        }
        Action::Show(options) => read::show(out, client, options).await,
        Action::Register(options) => register::register(out, client, options).await,
        Action::Check(proposal) => register::check(out, client, proposal).await,
        Action::Delete(options) => delete::run(out, client, options).await,
        Action::Compatibility(options) => settings::run(out, client, options.into()).await,
        Action::Mode(options) => settings::run(out, client, options.into()).await,
        Action::Status => status::run(out, client).await,
        Action::Adopt(options) => adopt::run(out, client, options).await,
    }
}
