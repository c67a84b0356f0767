//! The client of the gRPC admin API that every broker serves on its inter-broker port.
//!
//! It uses the first broker that responds, so a hung broker causes no delay. Every call has a
//! timeout, and an error says which request failed, at which broker, and what to do.
//!
//! Invariant: a request is sent only once. After a lost connection, only the next call connects to
//! another broker.

use std::error::Error;
use std::future::Future;
use std::task::{Context as Waker, Poll};
use std::time::Duration;

use clap::Args;
use hyper_util::rt::TokioIo;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_client_core::error::{RequestError, TlsError};
use logd_client_core::{Admin, RetryPolicy, Tls};
use logd_proto::address::join_host_port;
use logd_proto::health::add_findings_for_0_1_5;
use logd_proto::rpc::admin as api;
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::backup::backup_client::BackupClient;
use logd_proto::rpc::mirror::mirror_client::MirrorClient;
use logd_proto::rpc::s3::s3_admin_client::S3AdminClient;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{self, AlertDescription};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Response, Status};

use crate::connect_error::{self, ConnectError, ConnectErrorKind};
use crate::discovery::AdminApiDiscovery;

/// Enough for the list of all partitions of a large cluster.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The request timeout while polling, so that a broker that does not respond is soon replaced by
/// another.
const POLL_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a status that is only a part of another command's output. Longer than a broker
/// waits for its peers.
pub const OPTIONAL_STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// Whom to ask.
#[derive(Clone, Debug, Default, Args)]
pub struct RpcOptions {
    /// Inter-broker addresses, where the admin API is served. Normally discovered through the bootstrap servers; if
    /// the default one does not respond, logctl tries 127.0.0.1:9645
    #[arg(
        long,
        value_name = "HOST:PORT,..",
        env = "LOGCTL_RPC",
        global = true,
        value_delimiter = ',',
        value_parser = args::rpc
    )]
    rpc: Vec<String>,
    /// Connect to the inter-broker port in plaintext even if --tls is given
    #[arg(long, global = true)]
    rpc_plain: bool,
}

pub type Client = AdminClient<Channel>;

fn admin_client(channel: Channel) -> Client {
    AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// A client of the admin API. It connects on first use.
#[derive(Debug)]
pub struct OperatorClient {
    addresses: Vec<String>,
    /// Discovers a broker if `addresses` is empty.
    discovery: Option<AdminApiDiscovery>,
    timeout: Duration,
    tls: Option<Tls>,
    connected: Option<(String, Channel)>,
}

/// A failed call to the admin API.
#[derive(Debug)]
pub struct RpcError {
    /// The gRPC status code. `None` if no broker responded.
    pub code: Option<Code>,
    failure: Failure,
}

impl From<RpcError> for Failure {
    fn from(refused: RpcError) -> Failure {
        refused.failure
    }
}

/// Lets [`crate::watch::poll_until_done`] continue past a broker that is starting or stopping.
pub fn retry_unavailable(refused: RpcError) -> Failure {
    match (refused.code, refused.into()) {
        (Some(Code::Unavailable), Failure::Reported { message, .. }) => {
            Failure::new(Exit::Unreachable, message)
        }
        (_, failure) => failure,
    }
}

impl OperatorClient {
    pub fn new(context: &Context, rpc: RpcOptions) -> OperatorClient {
        let tls = context.access.tls.clone().filter(|_| !rpc.rpc_plain);
        let addresses = match rpc.rpc.is_empty() {
            true => context.rpc.clone(),
            false => rpc.rpc,
        };
        OperatorClient {
            addresses,
            discovery: Some(AdminApiDiscovery::new(context, tls.clone())),
            timeout: context.timeout(),
            tls,
            connected: None,
        }
    }

    /// Creates a client for these addresses, without discovery.
    pub fn with_addresses(
        addresses: Vec<String>,
        timeout: Duration,
        tls: Option<Tls>,
    ) -> OperatorClient {
        OperatorClient {
            addresses,
            discovery: None,
            timeout,
            tls,
            connected: None,
        }
    }

    /// Shortens the request timeout for a polling loop, so that one request cannot use up the
    /// loop's time limit.
    pub fn use_poll_timeout(&mut self) {
        self.timeout = self.timeout.min(POLL_REQUEST_TIMEOUT);
    }

    /// Adds these brokers' addresses, for use when those that the user named are gone.
    pub fn add_addresses(&mut self, brokers: &[api::Broker]) {
        for broker in brokers {
            if !self.addresses.contains(&broker.rpc_address) {
                self.addresses.push(broker.rpc_address.clone());
            }
        }
    }

    /// Makes one call, without retries. `what` is the subject of the error message.
    pub async fn call_admin<T, F>(
        &mut self,
        what: &str,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(what, self.timeout, |channel| call(admin_client(channel)))
            .await
    }

    /// Like [`call_admin`](OperatorClient::call_admin), for the service that manages buckets and
    /// access keys.
    pub async fn call_s3<T, F>(
        &mut self,
        what: &str,
        call: impl FnOnce(S3AdminClient<Channel>) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_s3_with_timeout(what, self.timeout, call).await
    }

    /// Like [`call_s3`](OperatorClient::call_s3), with its own timeout.
    pub async fn call_s3_with_timeout<T, F>(
        &mut self,
        what: &str,
        timeout: Duration,
        call: impl FnOnce(S3AdminClient<Channel>) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client =
            |channel| S3AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        self.call(what, timeout, |channel| call(client(channel)))
            .await
    }

    /// Like [`call_admin`](OperatorClient::call_admin), for the backup service. `timeout` replaces
    /// the default timeout.
    pub async fn call_backup<T, F>(
        &mut self,
        what: &str,
        timeout: Option<Duration>,
        call: impl FnOnce(BackupClient<Channel>) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client =
            |channel| BackupClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let timeout = timeout.unwrap_or(self.timeout);
        self.call(what, timeout, |channel| call(client(channel)))
            .await
    }

    /// Like [`call_backup`](OperatorClient::call_backup), for the mirror service.
    pub async fn call_mirror<T, F>(
        &mut self,
        what: &str,
        timeout: Option<Duration>,
        call: impl FnOnce(MirrorClient<Channel>) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client =
            |channel| MirrorClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let timeout = timeout.unwrap_or(self.timeout);
        let response = self.call(what, timeout, |channel| call(client(channel)));
        response.await.map_err(|mut refused| {
            if refused.code == Some(Code::NotFound) {
                let hint = "`logctl mirror status` lists the links and their topics";
                refused.failure = refused.failure.hint(hint);
            }
            refused
        })
    }

    async fn call<T, F>(
        &mut self,
        what: &str,
        timeout: Duration,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (address, channel) = match self.connected.take() {
            Some(connected) => connected,
            None => self.connect().await?,
        };
        match tokio::time::timeout(timeout, call(channel.clone())).await {
            Ok(Ok(response)) => {
                self.connected = Some((address, channel));
                Ok(response.into_inner())
            }
            Ok(Err(status)) => {
                let lost = status.source().is_some();
                let refused = status_error(what, &address, &status, lost);
                self.connected = (!lost).then_some((address, channel));
                Err(refused)
            }
            Err(_) => Err(timeout_error(what, &address, timeout)),
        }
    }

    pub async fn cluster(&mut self) -> Result<api::DescribeClusterResponse, RpcError> {
        self.call_admin("the cluster", |mut client| async move {
            client
                .describe_cluster(api::DescribeClusterRequest {})
                .await
        })
        .await
    }

    pub async fn health(&mut self) -> Result<api::HealthResponse, RpcError> {
        let response = self.call_admin("health", |mut client| async move {
            client.health(api::HealthRequest {}).await
        });
        let mut health = response.await?;
        if !health.has_findings {
            add_findings_for_0_1_5(&mut health);
        }
        Ok(health)
    }

    /// A Kafka client of the same cluster, which does not retry.
    pub async fn kafka(&mut self, context: &Context) -> Result<Admin, Failure> {
        let mut addresses = context.brokers.clone();
        // With only --rpc, the default address may belong to another cluster.
        if addresses == [args::DEFAULT_BROKER] && !self.addresses.is_empty() {
            let brokers = self.cluster().await?.brokers;
            let listeners = brokers.iter().flat_map(|broker| &broker.listeners);
            addresses = listeners
                .map(|at| join_host_port(&at.host, at.port))
                .collect();
        }
        let client = context.access.client(addresses);
        Ok(client
            .retry(RetryPolicy::until(Duration::ZERO))
            .build()
            .admin())
    }

    /// Lists the partitions of one topic, or of all topics.
    pub async fn partitions(
        &mut self,
        topic: Option<&str>,
    ) -> Result<api::ListPartitionsResponse, RpcError> {
        let topic = topic.unwrap_or_default().to_owned();
        self.call_admin("partitions", |mut client| async move {
            let led_here = false;
            let request = api::ListPartitionsRequest { topic, led_here };
            client.list_partitions(request).await
        })
        .await
    }

    /// Connects to the first broker that responds. If none does, the error has the reason for each.
    async fn connect(&mut self) -> Result<(String, Channel), RpcError> {
        if let (Some(discovery), true) = (&mut self.discovery, self.addresses.is_empty()) {
            let found = discovery.find(self.timeout).await;
            return found.map_err(|failure| RpcError {
                code: None,
                failure,
            });
        }
        let mut attempts = JoinSet::new();
        for address in &self.addresses {
            attempts.spawn(connect_and_verify(
                address.clone(),
                None,
                self.timeout,
                self.tls.clone(),
            ));
        }
        let mut errors = Vec::new();
        while let Some(attempt) = attempts.join_next().await {
            match attempt {
                Ok(Ok(connected)) => return Ok(connected),
                Ok(Err(why)) => errors.push(why),
                Err(error) => errors.push(error.to_string().into()),
            }
        }
        Err(connect_failure(errors))
    }
}

/// A hanging broker's kernel still accepts connections, so a question is asked too. If it is known which cluster is
/// wanted, a broker of another is refused.
pub async fn connect_and_verify(
    address: String,
    cluster: Option<String>,
    timeout: Duration,
    tls: Option<Tls>,
) -> Result<(String, Channel), ConnectError> {
    let opening = async {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.map_err(|error| root_cause(&error))?;
        let channel = match tls.clone() {
            Some(tls) => {
                endpoint
                    .connect_with_connector(TlsConnector { tls, timeout })
                    .await
            }
            None => endpoint.connect().await,
        };
        let channel = channel.map_err(|error| root_cause(&error))?;
        let request = api::DescribeBrokerRequest {};
        let response = admin_client(channel.clone()).describe_broker(request).await;
        let description = response.map_err(|status| ConnectError {
            kind: match status.code() {
                Code::PermissionDenied => ConnectErrorKind::NotAuthorized,
                Code::Unauthenticated => ConnectErrorKind::CertificateRequired,
                _ => ConnectErrorKind::Unreachable,
            },
            message: status_message(&status),
        })?;
        let description = description.into_inner();
        match cluster {
            Some(expected)
                if !description.cluster_id.is_empty() && description.cluster_id != expected =>
            {
                Err("a broker of another cluster answers there"
                    .to_owned()
                    .into())
            }
            _ => Ok::<_, ConnectError>(channel),
        }
    };
    let deadline = tokio::time::Instant::now() + timeout;
    let mut error = match tokio::time::timeout_at(deadline, opening).await {
        Ok(Ok(channel)) => return Ok((address, channel)),
        Ok(Err(error)) => error,
        Err(_) => return Err(format!("{address}: no answer within {timeout:?}").into()),
    };
    if let (Some(tls), ConnectErrorKind::Unreachable) = (&tls, error.kind) {
        let probe = requires_certificate(tls, &address, timeout);
        if tokio::time::timeout_at(deadline, probe).await == Ok(true) {
            error = ConnectError::certificate_required();
        }
    }
    error.message = format!("{address}: {}", error.message);
    Err(error)
}

/// In TLS 1.3 the server's alert follows the handshake, so gRPC may report a broken pipe instead. A connection that
/// only reads receives the alert.
async fn requires_certificate(tls: &Tls, address: &str, timeout: Duration) -> bool {
    let Ok(mut stream) = tls.connect(address, "h2", timeout).await else {
        return false;
    };
    let error = stream.read_u8().await.err();
    let cause = error
        .as_ref()
        .and_then(|error| error.get_ref()?.downcast_ref());
    matches!(
        cause,
        Some(rustls::Error::AlertReceived(
            AlertDescription::CertificateRequired
        ))
    )
}

/// A gRPC connector that uses the client library's TLS.
struct TlsConnector {
    tls: Tls,
    timeout: Duration,
}

impl Service<Uri> for TlsConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Waker<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (tls, timeout) = (self.tls.clone(), self.timeout);
        Box::pin(async move {
            let address = uri.authority().map(ToString::to_string);
            let address = address.unwrap_or_default();
            match tls.connect(&address, "h2", timeout).await {
                Ok(stream) => Ok(TokioIo::new(stream)),
                Err(RequestError::Tls {
                    source: TlsError::NotTls | TlsError::ConnectionClosed,
                    ..
                }) => Err("the inter-broker port does not use TLS; pass --rpc-plain".into()),
                Err(error) => Err(error.into()),
            }
        })
    }
}

/// The innermost cause of an error. Tonic's own message is only "transport error".
fn root_cause(error: &dyn Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

fn status_message(status: &Status) -> String {
    match status.source() {
        Some(source) => root_cause(source),
        None if status.message().is_empty() => status.code().description().to_owned(),
        None => status.message().to_owned(),
    }
}

fn connect_failure(errors: Vec<ConnectError>) -> RpcError {
    let hint = "check that a broker is running and that --rpc or LOGCTL_RPC is its inter-broker address, not its Kafka \
                listener; if that port uses TLS, pass --tls";
    RpcError {
        code: None,
        failure: connect_error::combine(errors, hint),
    }
}

fn timeout_error(what: &str, address: &str, timeout: Duration) -> RpcError {
    let message = format!("{what}: {address} has not answered within {timeout:?}");
    let hint = "increase --timeout to wait longer; a requested change may still have been applied";
    RpcError {
        code: None,
        failure: Failure::new(Exit::Unreachable, message).hint(hint),
    }
}

fn status_error(what: &str, address: &str, status: &Status, lost: bool) -> RpcError {
    let message = format!("{what}: {} (reported by {address})", status_message(status));
    let failure = match status.code() {
        _ if lost => {
            let message = format!("{what}: {address}: {}", status_message(status));
            let hint = "the connection was lost; a requested change may still have been applied";
            Failure::new(Exit::Unreachable, message).hint(hint)
        }
        Code::NotFound => Failure::not_found(message)
            .hint("check the name or id with `logctl partition list` and `logctl node list`"),
        Code::DeadlineExceeded => {
            Failure::new(Exit::Unreachable, message).hint("increase --timeout to wait longer")
        }
        Code::Unavailable => Failure::new(Exit::Failed, message)
            .hint("this may be temporary; run `logctl cluster health` to find the cause"),
        Code::Unimplemented if status.message().is_empty() => Failure::new(Exit::Failed, message)
            .hint(
                "the broker does not support this request; use the logctl of the brokers' release",
            ),
        _ => Failure::new(Exit::Failed, message),
    };
    RpcError {
        code: (!lost).then_some(status.code()),
        failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_parts(refused: RpcError) -> (Exit, String, Option<String>) {
        match Failure::from(refused) {
            Failure::Reported {
                exit,
                message,
                hint,
                ..
            } => (exit, message, hint),
            Failure::ClosedPipe => panic!("it is told"),
        }
    }

    #[test]
    fn an_error_names_the_request_the_broker_and_a_remedy() {
        let status = Status::not_found("there is no broker 9");
        let (exit, message, hint) =
            failure_parts(status_error("drain of node 9", "a:1", &status, false));
        assert_eq!(exit, Exit::NotFound);
        assert_eq!(
            message,
            "drain of node 9: there is no broker 9 (reported by a:1)"
        );
        assert!(hint.unwrap().contains("logctl node list"));
        let status = Status::failed_precondition("no room");
        let (exit, _, hint) = failure_parts(status_error("x", "a:1", &status, false));
        assert_eq!((exit, hint), (Exit::Failed, None));
    }

    #[test]
    fn a_lost_connection_is_not_a_refusal() {
        let status = Status::unavailable("gone");
        let lost = status_error("x", "a:1", &status, true);
        assert_eq!(lost.code, None);
        assert_eq!(failure_parts(lost).0, Exit::Unreachable);
        assert_eq!(
            failure_parts(status_error("x", "a:1", &status, false)).0,
            Exit::Failed
        );
    }

    #[tokio::test]
    async fn every_unreachable_address_is_named() {
        // The sockets are bound, so that no other process can use the ports, but they do not
        // listen.
        let sockets = [(); 2].map(|()| tokio::net::TcpSocket::new_v4().unwrap());
        let addresses = sockets.each_ref().map(|socket| {
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket.local_addr().unwrap().to_string()
        });
        let mut operator =
            OperatorClient::with_addresses(addresses.to_vec(), POLL_REQUEST_TIMEOUT, None);
        let (exit, message, _) = failure_parts(operator.health().await.unwrap_err());
        assert_eq!(exit, Exit::Unreachable);
        for address in addresses {
            assert!(message.contains(&format!("{address}: ")), "{message}");
        }
        assert!(message.contains("refused"), "{message}");
    }
}
