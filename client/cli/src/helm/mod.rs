//! `logctl helm-hook`: what the Helm chart runs around an upgrade, before a pod stops, and for `helm test`.
//! docs/internals/helm-hooks.md has the design.
//!
//! The hooks have no access to Kubernetes' API. They learn what is deployed from mounted ConfigMaps, and the rest from the brokers.

mod grow;
mod majority;
mod pre_stop;
mod release;
mod rollout;
mod round_trip;
mod shrink;
mod tls_change;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_client_core::Tls;

use crate::apply;
use crate::operator::OperatorClient;
use release::{Release, RpcTls, RunningConfig};

/// The timeout of each request. `--timeout` limits the whole hook.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub struct Options {
    /// The name of the StatefulSet
    #[arg(long, requires_all = ["domains", "replicas", "rpc_tls"])]
    name: Option<String>,
    /// A broker's host is POD.DOMAIN, with any of these domains; the hook connects to the first
    #[arg(long, value_delimiter = ',')]
    domains: Vec<String>,
    /// The number of pods in the new release
    #[arg(long)]
    replicas: Option<usize>,
    /// The inter-broker TLS of the new release
    #[arg(long, value_enum)]
    rpc_tls: Option<RpcTls>,
    #[command(subcommand)]
    hook: Hook,
}

#[derive(Debug, Subcommand)]
enum Hook {
    #[command(flatten)]
    Job(Job),
    /// Wait until this pod's broker can stop without taking a majority
    PreStop(pre_stop::Options),
    /// Let this terminating pod stop, even if partitions go offline
    StopNow,
}

/// The hooks that run in pods of their own.
#[derive(Debug, Subcommand)]
enum Job {
    /// Refuse a change that would cut brokers off or could not finish, and decommission the brokers whose pods will go
    Before(BeforeOptions),
    /// Give the brokers that were added their share of the partitions
    After {
        /// The hosts of the last completed deployment, a line for each pod
        #[arg(long, value_name = "FILE")]
        deployed: PathBuf,
    },
    /// Apply the declared resources
    Apply(apply::Options),
    /// Check the cluster's health, and write and read a record on each broker
    Test,
}

/// The chart sets the last two as variables, because it may run an earlier image, which would refuse an unknown option.
#[derive(Debug, Args)]
struct BeforeOptions {
    /// The running release's ConfigMap, which has a file for each pod
    #[arg(long, value_name = "DIR", value_parser = RunningConfig::read)]
    running: RunningConfig,
    /// The checksum of the pods' template in the new release
    #[arg(long, env = "POD_TEMPLATE_CHECKSUM")]
    template: Option<String>,
    /// Do not check whether the brokers can restart
    #[arg(long, env = "FORCE_ROLLOUT")]
    force_rollout: bool,
}

impl BeforeOptions {
    /// The number of pods whose restart must be checked. A single broker has no majority to keep.
    fn restarting(&self, replicas: usize) -> Option<usize> {
        let is_unchanged = self.template.is_some() && self.template == self.running.template;
        let pods = self.running.pods.min(replicas);
        (pods > 1 && !is_unchanged && !self.force_rollout).then_some(pods)
    }
}

impl Job {
    fn has_work(&self, replicas: usize, rpc_tls: RpcTls) -> bool {
        match self {
            Job::Before(before) => {
                before.running.pods > replicas
                    || before.restarting(replicas).is_some()
                    || tls_change::is_abrupt(&before.running, rpc_tls)
            }
            Job::After { deployed } => {
                release::deployed_pods(deployed).is_none_or(|pods| pods < replicas)
            }
            Job::Apply(_) | Job::Test => true,
        }
    }
}

impl Options {
    /// A hook without work needs no certificate, which may not exist before an installation.
    pub fn contacts_cluster(&self) -> bool {
        match (&self.hook, self.replicas.zip(self.rpc_tls)) {
            (Hook::Job(job), Some((replicas, rpc_tls))) => job.has_work(replicas, rpc_tls),
            (Hook::PreStop(_), _) => true,
            (Hook::Job(_) | Hook::StopNow, _) => false,
        }
    }
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let tls = context.access.tls.clone();
    let tls = tls.filter(|_| options.rpc_tls != Some(RpcTls::Off));
    match (
        options.hook,
        options.name,
        options.replicas.zip(options.rpc_tls),
    ) {
        (Hook::PreStop(pod), ..) => pre_stop::run(&pod, tls).await,
        (Hook::StopNow, ..) => pre_stop::force().await?,
        (Hook::Job(job), Some(name), Some((replicas, rpc_tls))) => {
            let release = Release {
                name,
                domains: options.domains,
                replicas,
            };
            return run_job(context, job, &release, rpc_tls, tls).await;
        }
        (Hook::Job(_), ..) => {
            return Err(Failure::usage(
                "this hook needs --name, --domains, --replicas and --rpc-tls",
            ));
        }
    }
    Ok(Exit::Done)
}

async fn run_job(
    context: &Context,
    job: Job,
    release: &Release,
    rpc_tls: RpcTls,
    tls: Option<Tls>,
) -> Result<Exit, Failure> {
    if !job.has_work(release.replicas, rpc_tls) {
        context
            .out
            .note("this change needs nothing from the brokers");
        return Ok(Exit::Done);
    }
    let operator = |tls| {
        OperatorClient::with_addresses(
            release.rpc_addresses(release.replicas),
            REQUEST_TIMEOUT,
            tls,
        )
    };
    match job {
        Job::Before(before) => {
            let running = &before.running;
            tls_change::check(release, running, rpc_tls).await?;
            let tls = tls.filter(|_| running.rpc_tls != RpcTls::Off);
            if running.pods > release.replicas {
                shrink::run(context, &mut operator(tls.clone()), release).await?;
            }
            if let Some(pods) = before.restarting(release.replicas) {
                rollout::check(context, release, pods, tls).await?;
            }
        }
        Job::After { deployed } => {
            let previous = release::deployed_pods(&deployed);
            grow::run(context, &mut operator(tls), release, previous).await?;
        }
        Job::Apply(options) => {
            if tls.is_some() {
                tls_change::wait_for_tls(context, release).await?;
            }
            return apply::run(context, options).await;
        }
        Job::Test => return round_trip::run(context, &mut operator(tls), release).await,
    }
    Ok(Exit::Done)
}
