//! Transactions whose coordinator dies or is not there yet.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use logd_client::error::{DeliveryError, SendError, TransactionError};
use logd_client::{ErrorCode, Record, RetryPolicy};
use logd_proto::api::served::{Request, Response};
use logd_proto::message;
use logd_proto::messages::{EndTxnResponse, FindCoordinatorResponse};

use crate::answers::stub::{Stub, StubAction, versions};
use crate::answers::{builder, with_timeout};

fn no_coordinator() -> Response {
    let error_code = ErrorCode::CoordinatorNotAvailable.code();
    message!(FindCoordinatorResponse { error_code }).into()
}

/// Commits a record with a coordinator that fails after handling EndTxn with `on_end_txn`, or
/// before the commit if that is `None`.
async fn failed_commit(on_end_txn: Option<fn() -> StubAction>) -> TransactionError {
    let is_gone = AtomicBool::new(false);
    let broker = Stub::start(move |request, _| match request {
        Request::Produce(_) => {
            is_gone.fetch_or(on_end_txn.is_none(), Ordering::SeqCst);
            StubAction::Default
        }
        Request::EndTxn(_) => {
            is_gone.store(true, Ordering::SeqCst);
            on_end_txn.map_or(StubAction::Disconnect, |action| action())
        }
        Request::FindCoordinator(_) if is_gone.load(Ordering::SeqCst) => {
            StubAction::Respond(no_coordinator())
        }
        _ => StubAction::Default,
    });
    let briefly = RetryPolicy::until(Duration::from_secs(1));
    let client = builder(&broker).retry(briefly).build();
    let producer = client.producer().transactional("till").build().await;
    let mut producer = producer.expect("a producer");
    let transaction = producer.begin().await.expect("a transaction");
    let sent = transaction.send("pay", Record::value("7")).await;
    sent.expect("it is taken").await.expect("it is stored");
    transaction.commit().await.expect_err("nobody says yes")
}

#[tokio::test]
async fn a_commit_that_may_have_happened_stays_uncertain_after_later_errors() {
    // A coordinator that is replaced during the commit returns NOT_COORDINATOR.
    let replaced = || {
        let error_code = ErrorCode::NotCoordinator.code();
        StubAction::Respond(message!(EndTxnResponse { error_code }).into())
    };
    for on_end_txn in [|| StubAction::Disconnect, replaced] {
        let error = failed_commit(Some(on_end_txn)).await;
        assert!(error.is_uncertain(), "{error}");
    }
    let error = failed_commit(None).await;
    assert!(!error.is_uncertain(), "it was never sent: {error}");
}

#[tokio::test]
async fn a_cluster_that_has_just_begun_is_waited_for() {
    let lookups = AtomicUsize::new(0);
    let broker = Stub::start(move |request, _| match request {
        Request::ApiVersions(_) => {
            let is_ready = lookups.load(Ordering::SeqCst) > 1;
            StubAction::Respond(versions(if is_ready { 2 } else { 0 }).into())
        }
        Request::FindCoordinator(_) if lookups.fetch_add(1, Ordering::SeqCst) < 2 => {
            StubAction::Respond(no_coordinator())
        }
        _ => StubAction::Default,
    });
    let producer = builder(&broker).build().producer().transactional("till");
    with_timeout(producer.build()).await.expect("a producer");

    let old = Stub::start(|request, _| match request {
        Request::ApiVersions(_) => StubAction::Respond(versions(1).into()),
        _ => StubAction::Default,
    });
    let producer = builder(&old).build().producer().transactional("till");
    let refused = with_timeout(producer.build())
        .await
        .expect_err("it is too old");
    assert!(
        matches!(refused, TransactionError::Unsupported),
        "{refused}"
    );
}

#[test]
fn nothing_is_committed_when_the_sending_task_is_gone() {
    let broker = Stub::start(|request, _| match request {
        Request::EndTxn(end) if end.committed => panic!("nothing was sent"),
        _ => StubAction::Default,
    });
    // Connections of a runtime that has ended do not answer.
    let client = builder(&broker)
        .request_timeout(Duration::from_secs(1))
        .build();
    let first = tokio::runtime::Runtime::new().expect("a runtime");
    let producer = first.block_on(client.producer().transactional("till").build());
    let mut producer = producer.expect("a producer");
    drop(first);
    let second = tokio::runtime::Runtime::new().expect("another one");
    second.block_on(async {
        let transaction = producer.begin().await.expect("a transaction");
        let refused = with_timeout(transaction.send("pay", Record::value("7"))).await;
        assert!(matches!(refused, Err(SendError::Closed)), "{refused:?}");
        let error = with_timeout(transaction.commit()).await;
        let error = error.expect_err("the record is missing");
        assert!(matches!(error, TransactionError::Aborted(_)), "{error}");
    });
}

#[tokio::test]
async fn a_dropped_transaction_aborts_itself_and_no_later_one() {
    let (ends, mut ended) = tokio::sync::mpsc::unbounded_channel();
    let broker = Stub::start(move |request, _| {
        if let Request::EndTxn(end) = request {
            ends.send(end.committed).unwrap();
        }
        StubAction::Default
    });
    let producer = builder(&broker).build().producer().transactional("till");
    let mut producer = producer.build().await.unwrap();
    let dropped = producer.begin().await.unwrap();
    drop(dropped.send("pay", Record::value("1")).await.unwrap());
    drop(dropped);
    assert_eq!(with_timeout(ended.recv()).await, Some(false));

    let later = {
        let _dropped_late = producer.begin().await.unwrap();
        let later = producer.begin().await.unwrap();
        drop(later.send("pay", Record::value("2")).await.unwrap());
        later
    };
    later.commit().await.unwrap();
    assert_eq!(ended.recv().await, Some(true));
}

#[tokio::test]
async fn an_expired_transactional_id_is_reported_as_fatal() {
    let error_code = ErrorCode::InvalidProducerIdMapping.code();
    let broker = Stub::start(move |request, _| match request {
        Request::EndTxn(_) => StubAction::Respond(message!(EndTxnResponse { error_code }).into()),
        _ => StubAction::Default,
    });
    let producer = builder(&broker).build().producer().transactional("till");
    let mut producer = producer.build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    drop(transaction.send("pay", Record::value("1")).await.unwrap());
    let of_a_write = TransactionError::Aborted(DeliveryError::Refused {
        topic: "pay".into(),
        partition: 0,
        code: ErrorCode::InvalidProducerIdMapping,
        message: None,
    });
    for error in [
        of_a_write,
        transaction.commit().await.unwrap_err(),
        producer.begin().await.unwrap_err(),
    ] {
        assert!(error.is_id_expired() && !error.is_retriable(), "{error}");
        assert!(error.to_string().contains("fatal"), "{error}");
    }
}
