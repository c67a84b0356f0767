//! How many clients a broker lets in per second, and what one costs it. Each comes over TLS with a new handshake, says who it
//! is, and asks for the cluster's brokers.
//!
//! The client is logd's own: librdkafka is busy with itself for most of a login.

use crate::Brokers;
use crate::broker::{Target, turns};
use crate::report::{Rounds, head, row};
use anyhow::{Context, Result};
use logd_client::{Client, Login, RetryPolicy, Tls};
use std::path::PathBuf;
use std::time::{Duration, Instant};

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Whom to trust, and the certificate to show: as `logctl --tls`
    #[arg(long, value_name = "PATH")]
    tls: PathBuf,
    /// Log in as this user; without it the certificate says who it is
    #[arg(long, requires = "password_file")]
    user: Option<String>,
    /// The first line is the user's password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Send the password by PLAIN instead of SCRAM
    #[arg(long, requires = "user")]
    plain: bool,
    /// Log in by OAUTHBEARER; the first line is a token that outlasts the run
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    token_file: Option<PathBuf>,
    /// Clients that come at a time
    #[arg(long, default_value_t = 8)]
    clients: usize,
    /// Logins per second, to see what others notice of them; without it as many as there can be
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Rounds; the median is reported
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let targets = &options.brokers.targets;
    let mut shown = vec![(Rounds::default(), Rounds::default()); targets.len()];
    // The first round warms up.
    for round in 0..=options.rounds {
        for n in turns(round, targets.len()) {
            let before = targets[n].cpu()?;
            let (count, seconds) = crowd(options, &targets[n]).await?;
            if round > 0 {
                let cpu = (targets[n].cpu()? - before).as_secs_f64();
                shown[n].0.push(count as f64 / seconds);
                shown[n].1.push(cpu * 1e3 / count as f64);
            }
        }
    }
    head(&["broker", "logins per second", "broker CPU ms each"]);
    for (target, (speed, cpu)) in targets.iter().zip(&shown) {
        row(&[target.name.clone(), speed.shown(0), cpu.shown(2)]);
    }
    Ok(())
}

/// How many came in, and in which time.
async fn crowd(options: &Options, target: &Target) -> Result<(usize, f64)> {
    let begun = Instant::now();
    let until = begun + Duration::from_secs_f64(options.seconds);
    let address = target.tls.as_ref().unwrap_or(&target.address);
    let each = options.rate.map_or(Duration::ZERO, |rate| {
        Duration::from_secs(1) * options.clients as u32 / rate
    });
    let mut clients = tokio::task::JoinSet::new();
    for n in 0..options.clients {
        // They come one after the other, not all at once.
        let first = tokio::time::Instant::now() + each * n as u32 / options.clients as u32;
        let (address, tls, login) = (address.clone(), options.tls.clone(), login(options)?);
        clients.spawn(async move {
            let (mut count, mut next) = (0, first);
            while Instant::now() < until {
                tokio::time::sleep_until(next).await;
                next += each;
                // Clones would resume each other's sessions.
                let client = Client::builder([address.clone()]).tls(Tls::read(&tls)?);
                let client = client.retry(RetryPolicy::until(Duration::ZERO));
                let client = match &login {
                    Some(login) => client.login(login.clone()),
                    None => client,
                };
                client.connect().await?;
                count += 1;
            }
            anyhow::Ok(count)
        });
    }
    let mut count = 0;
    while let Some(ended) = clients.join_next().await {
        count += ended?.with_context(|| target.name.clone())?;
    }
    Ok((count, begun.elapsed().as_secs_f64()))
}

fn login(options: &Options) -> Result<Option<Login>> {
    let first_line = |file: &PathBuf| {
        let text = logd_text::read_text(file).with_context(|| file.display().to_string())?;
        anyhow::Ok(text.lines().next().unwrap_or_default().to_owned())
    };
    if let Some(file) = &options.token_file {
        return Ok(Some(Login::token(&first_line(file)?)));
    }
    let (Some(user), Some(file)) = (&options.user, &options.password_file) else {
        return Ok(None);
    };
    let password = first_line(file)?;
    Ok(Some(match options.plain {
        true => Login::plain(user, password),
        false => Login::new(user, password),
    }))
}
