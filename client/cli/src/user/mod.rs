//! `logctl user`: manages the users who authenticate with a password.
//!
//! A new password is typed twice without echo, or is read from a file. It is never a command-line
//! argument.

mod import;
pub mod key;

use std::path::PathBuf;

use clap::Subcommand;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use logctl_common::password;
use logd_client_core::Mechanism;
use serde::Serialize;

use crate::operator::RpcOptions;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Create a SCRAM user or change its password
    Set {
        /// User name
        user: String,
        /// Read the new password from the first line of this file instead of prompting for it
        #[arg(long, value_name = "FILE")]
        new_password_file: Option<PathBuf>,
    },
    /// Copy Kafka's stored SCRAM credentials, so that its users keep their passwords
    Import(import::ImportOptions),
    /// List users
    #[command(visible_alias = "ls")]
    List,
    /// Delete users and close their connections
    #[command(visible_alias = "rm")]
    Delete {
        /// User names
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Create, list and delete access keys for the S3 endpoint
    Key {
        #[command(flatten)]
        rpc: RpcOptions,
        #[command(subcommand)]
        action: key::Action,
    },
}

#[derive(Debug, Serialize)]
struct User {
    user: String,
    mechanisms: Vec<&'static str>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Users(Vec<User>);

#[derive(Debug, Serialize)]
struct UserChange<'a> {
    user: &'a str,
    /// `set` or `deleted`.
    status: &'static str,
}

impl Printable for Users {
    fn table(&self) -> String {
        let mut table = Table::new(&["USER", "MECHANISMS"]);
        for user in &self.0 {
            table.row([user.user.clone(), user.mechanisms.join(",")]);
        }
        table.render()
    }
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    match action {
        Action::Set {
            user,
            new_password_file,
        } => {
            let password = match new_password_file {
                Some(file) => password::from_file(&file)?,
                None => prompt_twice(&user)?,
            };
            let admin = context.connect().await?.admin();
            admin.upsert_user(&user, &password).await?;
            context.out.show_json(&UserChange {
                user: &user,
                status: "set",
            })?;
            let user = user.escape_debug();
            context.out.note(&format!(
                "{user} can authenticate; grant permissions with `logctl acl allow User:{user} ..`"
            ));
        }
        Action::Key { rpc, action } => return key::run(context, rpc, action).await,
        Action::Import(import) => return import::run(context, import).await,
        Action::List => {
            let users = context
                .connect()
                .await?
                .admin()
                .list_users()
                .await?
                .into_iter();
            let users = users.map(|user| User {
                user: user.name,
                mechanisms: user.mechanisms.into_iter().map(Mechanism::name).collect(),
            });
            context.out.show(&Users(users.collect()))?;
        }
        Action::Delete { users } => {
            let admin = context.connect().await?.admin();
            let mut deleted = Vec::new();
            let mut result = Ok(());
            for user in &users {
                result = admin.delete_user(user).await;
                if result.is_err() {
                    break;
                }
                context
                    .out
                    .note(&format!("deleted {}", user.escape_debug()));
                deleted.push(UserChange {
                    user,
                    status: "deleted",
                });
            }
            let printed = context.out.show_json(&deleted);
            result?;
            printed?;
        }
    }
    Ok(Exit::Done)
}

fn prompt_twice(user: &str) -> Result<Vec<u8>, Failure> {
    let read_password = |prompt: &str| password::prompt(prompt, "--new-password-file");
    let once = read_password(user)?;
    match read_password(&format!("{user}, again"))? == once {
        true => Ok(once),
        false => Err(Failure::usage("the passwords do not match")),
    }
}
