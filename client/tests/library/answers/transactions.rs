//! Transactions whose coordinator dies or is not there yet.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use logd_client::error::{DeliveryError, SendError, TransactionError};
use logd_client::{ErrorCode, Record, RetryPolicy};
use logd_proto::api::served::{Request, Response};
use logd_proto::message;
use logd_proto::messages::{EndTxnResponse, FindCoordinatorResponse};

use crate::answers::stub::{Said, Stub, versions};
use crate::answers::{builder, in_time};

fn no_coordinator() -> Response {
    let error_code = ErrorCode::CoordinatorNotAvailable.code();
    message!(FindCoordinatorResponse { error_code }).into()
}

/// Commits a record with a coordinator that fails after handling EndTxn with `on_end_txn`, or
/// before the commit if that is `None`.
async fn committed_badly(last_words: Option<fn() -> Said>) -> TransactionError {
    let is_gone = AtomicBool::new(false);
    let broker = Stub::start(move |request, _| match request {
        Request::Produce(_) => {
            is_gone.fetch_or(last_words.is_none(), Ordering::SeqCst);
            Said::Usual
        }
        Request::EndTxn(_) => {
            is_gone.store(true, Ordering::SeqCst);
            last_words.map_or(Said::HungUp, |say| say())
        }
        Request::FindCoordinator(_) if is_gone.load(Ordering::SeqCst) => {
            Said::This(no_coordinator())
        }
        _ => Said::Usual,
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
async fn a_commit_that_may_have_happened_is_uncertain_whatever_is_said_later() {
    // A coordinator that is replaced during the commit returns NOT_COORDINATOR.
    let replaced = || {
        let error_code = ErrorCode::NotCoordinator.code();
        Said::This(message!(EndTxnResponse { error_code }).into())
    };
    for last_words in [|| Said::HungUp, replaced] {
        let error = committed_badly(Some(last_words)).await;
        assert!(error.is_uncertain(), "{error}");
    }
    let error = committed_badly(None).await;
    assert!(!error.is_uncertain(), "it was never sent: {error}");
}

#[tokio::test]
async fn a_cluster_that_has_just_begun_is_waited_for() {
    let asked = AtomicUsize::new(0);
    let broker = Stub::start(move |request, _| match request {
        Request::ApiVersions(_) => {
            let is_ready = asked.load(Ordering::SeqCst) > 1;
            Said::This(versions(if is_ready { 2 } else { 0 }).into())
        }
        Request::FindCoordinator(_) if asked.fetch_add(1, Ordering::SeqCst) < 2 => {
            Said::This(no_coordinator())
        }
        _ => Said::Usual,
    });
    let producer = builder(&broker).build().producer().transactional("till");
    in_time(producer.build()).await.expect("a producer");

    let old = Stub::start(|request, _| match request {
        Request::ApiVersions(_) => Said::This(versions(1).into()),
        _ => Said::Usual,
    });
    let producer = builder(&old).build().producer().transactional("till");
    let refused = in_time(producer.build()).await.expect_err("it is too old");
    assert!(
        matches!(refused, TransactionError::Unsupported),
        "{refused}"
    );
}

#[test]
fn nothing_is_committed_when_the_sending_task_is_gone() {
    let broker = Stub::start(|request, _| match request {
        Request::EndTxn(end) if end.committed => panic!("nothing was sent"),
        _ => Said::Usual,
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
        let refused = in_time(transaction.send("pay", Record::value("7"))).await;
        assert!(matches!(refused, Err(SendError::Closed)), "{refused:?}");
        let error = in_time(transaction.commit()).await;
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
        Said::Usual
    });
    let producer = builder(&broker).build().producer().transactional("till");
    let mut producer = producer.build().await.unwrap();
    let dropped = producer.begin().await.unwrap();
    drop(dropped.send("pay", Record::value("1")).await.unwrap());
    drop(dropped);
    assert_eq!(in_time(ended.recv()).await, Some(false));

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
        Request::EndTxn(_) => Said::This(message!(EndTxnResponse { error_code }).into()),
        _ => Said::Usual,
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
