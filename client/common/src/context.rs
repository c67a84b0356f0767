//! The context of every command: the brokers to contact, the timeouts and the output format.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use logd_client_core::{Client, ClientBuilder, RetryPolicy};
use tracing::level_filters::LevelFilter;

use crate::access::{self, ClientSecurity};
use crate::args;
use crate::failure::Failure;
use crate::output::{Format, LAYOUT, Layout, OutputWriter, has_colours};
use crate::profile::S3Profile;

pub const GLOBAL_HEADING: &str = "Global options";

/// The default timeout. It is short because a user is usually waiting.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker that takes longer to respond is presumed to hang.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Records may queue behind many others before they are stored.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// What every command understands, before or behind its name.
#[derive(Debug, Args)]
#[command(next_help_heading = GLOBAL_HEADING)]
pub struct GlobalOptions {
    /// Comma-separated bootstrap servers; one reachable broker is enough [default: 127.0.0.1:9092]
    #[arg(
        short = 'b',
        long,
        visible_alias = "bootstrap-server",
        alias = "bootstrap-servers",
        value_name = "HOST:PORT,..",
        env = "LOGCTL_BROKERS",
        global = true
    )]
    #[arg(value_delimiter = ',', value_parser = args::broker)]
    pub brokers: Vec<String>,
    #[command(flatten)]
    pub access: access::Options,
    /// Output format; wide is a table with all columns, and csv is for `consume` and `tail` only
    #[arg(
        short,
        long,
        value_enum,
        default_value_t,
        env = "LOGCTL_OUTPUT",
        global = true
    )]
    pub output: Output,
    /// Timeout including retries, such as 500ms, 10s or 2m [default: 10s; 2m for record delivery]
    #[arg(long, value_name = "TIME", value_parser = args::duration, global = true)]
    pub timeout: Option<Duration>,
    /// Log client activity to stderr; repeat for more detail
    #[arg(short, long, action = ArgAction::Count, global = true)]
    pub verbose: u8,
    /// Print only data and errors
    #[arg(short, long, conflicts_with = "verbose", global = true)]
    pub quiet: bool,
}

/// What `--output` takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    Table,
    Wide,
    Json,
    Csv,
}

#[derive(Debug)]
pub struct Context {
    pub brokers: Vec<String>,
    /// The gRPC addresses in the user's profile.
    pub rpc: Vec<String>,
    /// The ZooKeeper listeners in the user's profile.
    pub zookeeper: Vec<String>,
    /// The S3 endpoints and the access key in the user's profile.
    pub s3: S3Profile,
    pub access: ClientSecurity,
    access_options: access::Options,
    pub out: OutputWriter,
    /// Whether records are printed as CSV, regardless of the format in `out`.
    pub csv: bool,
    timeout: Option<Duration>,
}

impl Context {
    /// Also starts the log, which goes to stderr.
    pub fn new(global: GlobalOptions) -> Context {
        let level = match (global.quiet, global.verbose) {
            (true, _) => LevelFilter::ERROR,
            (false, 0) => LevelFilter::WARN,
            (false, 1) => LevelFilter::DEBUG,
            (false, _) => LevelFilter::TRACE,
        };
        tracing_subscriber::fmt()
            .with_max_level(level)
            .with_writer(std::io::stderr)
            .with_ansi(has_colours(&std::io::stderr()))
            .init();
        LAYOUT.get_or_init(|| match global.output {
            Output::Wide => Layout::Wide,
            _ if std::io::stdout().is_terminal() => Layout::Terminal,
            _ => Layout::Pipe,
        });
        Context {
            brokers: global.brokers,
            rpc: Vec::new(),
            zookeeper: Vec::new(),
            s3: S3Profile::default(),
            access: ClientSecurity::default(),
            access_options: global.access,
            out: OutputWriter {
                format: match global.output {
                    Output::Json => Format::Json,
                    Output::Table | Output::Wide | Output::Csv => Format::Table,
                },
                quiet: global.quiet,
            },
            csv: global.output == Output::Csv,
            timeout: global.timeout,
        }
    }

    /// Resolves the broker addresses, TLS settings and credentials, for commands that contact a
    /// cluster.
    ///
    /// # Errors
    /// Fails if a named file is missing or invalid.
    pub fn prepare(&mut self) -> Result<(), Failure> {
        let profile = self.access_options.profile()?;
        self.access = self.access_options.load(&profile)?;
        let from_properties = self.access_options.apply_command_config(&mut self.access)?;
        if self.brokers.is_empty() {
            self.brokers = [profile.brokers, from_properties].concat();
        }
        if self.brokers.is_empty() {
            self.brokers = vec![args::DEFAULT_BROKER.to_owned()];
        }
        self.rpc = profile.rpc;
        self.zookeeper = profile.zookeeper;
        self.s3 = profile.s3;
        Ok(())
    }

    /// How long a request may take, including retries.
    pub fn timeout(&self) -> Duration {
        self.timeout_or(DEFAULT_TIMEOUT)
    }

    /// As [`timeout`](Context::timeout), with another default.
    pub fn timeout_or(&self, default_timeout: Duration) -> Duration {
        self.timeout.unwrap_or(default_timeout)
    }

    /// The retry policy for produced records.
    pub fn delivery_retry_policy(&self) -> RetryPolicy {
        RetryPolicy::until(self.timeout_or(DELIVERY_TIMEOUT))
    }

    /// Connects to a broker. Commands that need none do not call it.
    pub async fn connect(&self) -> Result<Client, Failure> {
        self.connect_within(self.timeout()).await
    }

    /// Like [`connect`](Context::connect), with a longer timeout for producing. Brokers may take
    /// longer to store records, and a record that is retried too early may be stored twice.
    pub async fn connect_for_produce(&self) -> Result<Client, Failure> {
        self.connect_within(self.timeout_or(2 * DEFAULT_TIMEOUT))
            .await
    }

    /// A request gets half of `limit`, which leaves the other half for another broker if the first
    /// one hangs.
    async fn connect_within(&self, limit: Duration) -> Result<Client, Failure> {
        let request_timeout = self.timeout().min(REQUEST_TIMEOUT_MIN.max(limit / 2));
        let client = self.builder().request_timeout(request_timeout);
        let retry = RetryPolicy::until(self.timeout());
        Ok(client.retry(retry).connect().await?)
    }

    /// A client for commands that send one request. It sends nothing beforehand and never retries,
    /// so a wrong address fails at once.
    pub fn single_request_client(&self) -> Client {
        self.builder()
            .retry(RetryPolicy::until(Duration::ZERO))
            .build()
    }

    fn builder(&self) -> ClientBuilder {
        let timeout = self.timeout();
        self.access
            .client(self.brokers.iter().cloned())
            .connect_timeout(timeout)
            .request_timeout(timeout)
    }
}
