//! The requests of the admin client. A change that was applied although its response was lost is not an error.

use std::sync::atomic::{AtomicUsize, Ordering};

use logd_client::{ErrorCode, NewTopic};
use logd_proto::api::served::{Request, Response};
use logd_proto::message;
use logd_proto::messages::create_topics_response::CreatableTopicResult;
use logd_proto::messages::delete_topics_response::DeletableTopicResult;
use logd_proto::messages::{
    AlterUserScramCredentialsResponse, CreateTopicsResponse, DeleteTopicsResponse,
    DescribeUserScramCredentialsResponse,
};

use crate::answers::builder;
use crate::answers::stub::{Stub, StubAction};

/// A broker that closes the connection at the first change, and rejects later ones as already
/// applied.
fn broker_losing_first_response() -> Stub {
    let requests = AtomicUsize::new(0);
    Stub::start(move |request, _| {
        let refusal: Response = match request {
            Request::CreateTopics(_) => message!(CreateTopicsResponse {
                topics: vec![message!(CreatableTopicResult {
                    name: "t".into(),
                    error_code: ErrorCode::TopicAlreadyExists.code(),
                })],
            })
            .into(),
            Request::DeleteTopics(_) => message!(DeleteTopicsResponse {
                responses: vec![message!(DeletableTopicResult {
                    name: Some("t".into()),
                    error_code: ErrorCode::UnknownTopicOrPartition.code(),
                })],
            })
            .into(),
            _ => return StubAction::Default,
        };
        match requests.fetch_add(1, Ordering::SeqCst) {
            0 => StubAction::Disconnect,
            _ => StubAction::Respond(refusal),
        }
    })
}

#[tokio::test]
async fn a_topic_is_created_or_deleted_although_the_first_response_was_lost() {
    let admin = builder(&broker_losing_first_response()).build().admin();
    let topic = NewTopic::new("t").partitions(1);
    let made = admin.create_topic(&topic).await.expect("it was made");
    assert_eq!((made.name.as_str(), made.partitions), ("t", 1));
    let again = admin.create_topic(&topic).await.expect_err("it is there");
    assert_eq!(again.kafka_code(), Some(ErrorCode::TopicAlreadyExists));

    let admin = builder(&broker_losing_first_response()).build().admin();
    let other = NewTopic::new("t").partitions(2);
    let other = admin.create_topic(&other).await.expect_err("not this one");
    assert_eq!(other.kafka_code(), Some(ErrorCode::TopicAlreadyExists));

    let admin = builder(&broker_losing_first_response()).build().admin();
    admin.delete_topic("t").await.expect("it was deleted");
    admin.delete_topic("t").await.expect_err("it is not there");
}

#[tokio::test]
async fn deleting_a_user_does_not_list_all_users() {
    let broker = Stub::start(|request, _| {
        let response: Response = match request {
            Request::DescribeUserScramCredentials(request) => {
                let is_for_one = request.users.iter().flatten().count() == 1;
                let code = if is_for_one {
                    ErrorCode::None
                } else {
                    ErrorCode::InvalidRequest
                };
                message!(DescribeUserScramCredentialsResponse {
                    error_code: code.code()
                })
                .into()
            }
            Request::AlterUserScramCredentials(_) => message!(AlterUserScramCredentialsResponse {
                results: vec![Default::default()]
            })
            .into(),
            _ => return StubAction::Default,
        };
        StubAction::Respond(response)
    });
    let admin = builder(&broker).build().admin();
    admin.delete_user("ann").await.expect("it was deleted");
}
