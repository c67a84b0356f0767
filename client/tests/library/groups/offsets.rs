//! Groups without an offset reset, and commit metadata.

use logd_client::error::ConsumeError;
use logd_client::{GroupProtocol, StartAt};

use crate::groups::{Fixture, within_deadline};

#[tokio::test]
async fn without_a_reset_the_application_chooses_the_offset_and_can_annotate_it() {
    let fixture = Fixture::new(1).await;
    fixture.produce("t", 0, 0..5).await;
    let member = fixture.member(GroupProtocol::Consumer).no_offset_reset();
    let mut member = member.build().await.unwrap();
    for _ in 0..2 {
        let error = within_deadline(member.next_batch()).await.unwrap_err();
        assert!(matches!(error, ConsumeError::NoOffset { .. }), "{error}");
    }
    member.commit().await.unwrap();
    assert_eq!(member.committed("t", 0).await.unwrap(), None);
    member.seek("t", 0, StartAt::Offset(99)).unwrap();
    let error = within_deadline(member.next_batch()).await.unwrap_err();
    assert!(matches!(error, ConsumeError::OutOfRange { .. }), "{error}");
    member.seek("t", 0, StartAt::Offset(3)).unwrap();
    assert_eq!(
        within_deadline(member.next_batch()).await.unwrap()[0].offset,
        3
    );
    for text in ["first", "second"] {
        member
            .commit_with_metadata(&[("t", 0, 4, text)])
            .await
            .unwrap();
        assert_eq!(
            member.committed("t", 0).await.unwrap(),
            Some((4, text.to_owned()))
        );
    }
}
