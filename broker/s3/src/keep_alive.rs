//! Keeps a client waiting for a long copy, as S3 does: with the status 200 and white space, and then the result or the error.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::Body;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;

/// Well below the read timeouts of SDKs, which begin at 30 seconds. A copy that ends sooner gets its proper status.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Nothing may come before it, not even white space.
const XML_DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// The response that `pending` yields, which must have an XML body. After `interval`, only that body is passed on.
pub(crate) async fn keep_alive(
    mut pending: BoxFuture<'static, Response<Body>>,
    interval: Duration,
) -> Response<Body> {
    if let Ok(response) = timeout(interval, &mut pending).await {
        return response;
    }
    let rest = stream::unfold(Some(pending), move |pending| async move {
        let mut pending = pending?;
        let Ok(response) = timeout(interval, &mut pending).await else {
            return Some((Bytes::from_static(b" "), Some(pending)));
        };
        let xml = response.body().bytes().unwrap_or_default();
        let root = xml.strip_prefix(XML_DECLARATION).unwrap_or(&xml);
        Some((xml.slice_ref(root), None))
    });
    let pieces = stream::iter([Bytes::from_static(XML_DECLARATION)]).chain(rest);
    let frames = pieces.map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
    let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use s3s::s3_error;
    use tokio::sync::oneshot;

    fn failure() -> Response<Body> {
        s3_error!(NoSuchKey).to_http_response().unwrap()
    }

    #[tokio::test]
    async fn a_slow_result_follows_white_space_and_a_quick_one_keeps_its_status() {
        let interval = Duration::from_millis(1);
        let quick = keep_alive(Box::pin(async { failure() }), interval).await;
        assert_eq!(quick.status(), 404);

        let (finish, finished) = oneshot::channel();
        let slow = keep_alive(Box::pin(async { finished.await.unwrap() }), interval).await;
        assert_eq!(slow.status(), 200);
        let mut body = slow.into_body();
        for expected in [XML_DECLARATION, b" ", b" "] {
            let frame = body.frame().await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), expected);
        }
        assert!(finish.send(failure()).is_ok());
        let rest = BodyExt::collect(body).await.unwrap().to_bytes();
        assert!(rest.starts_with(b"<Error><Code>NoSuchKey<"), "{rest:?}");
    }
}
