//! Delays the HTTP status of a response stream until the call has accepted or refused its request.
//!
//! gRPC sends the status last, so a handler may validate its request after the stream has started, and send
//! empty messages meanwhile to keep the client from timing out. HTTP sends the status first. A stream
//! therefore counts as accepted only with its first message that is not empty.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::Messages;

/// A stream that is silent for this long is waiting, like an idle console, and counts as accepted.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The longest delay for a stream of empty messages. It is below the common proxy timeout of 60 seconds.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Returns the stream once it is accepted, or the error that came first. Of the leading empty messages, only
/// one is kept.
pub(super) async fn wait_for_acceptance(mut responses: Messages) -> Result<Messages, Status> {
    let deadline = Instant::now() + DELAY_MAX;
    let mut received = Vec::new();
    while Instant::now() < deadline {
        let next = timeout_at(deadline.min(Instant::now() + SILENCE_MAX), responses.next()).await;
        let Ok(next) = next else { break };
        let Some(message) = next.transpose()? else { return Ok(stream::iter(received).boxed()) };
        if message.encoded_len() > 0 {
            received.push(Ok(message));
            break;
        }
        received = vec![Ok(message)];
    }
    Ok(stream::iter(received).chain(responses).boxed())
}

#[cfg(test)]
mod tests {
    use prost_reflect::{DescriptorPool, DynamicMessage, Value};
    use tokio::time::sleep;
    use tonic::Code;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(500);

    /// Returns a message with one string field. It is empty if `text` is.
    fn message(text: &str) -> DynamicMessage {
        let pool = DescriptorPool::decode(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
        let descriptor = pool.get_message_by_name("grpc.health.v1.HealthCheckRequest").unwrap();
        let mut message = DynamicMessage::new(descriptor);
        message.set_field_by_name("service", Value::String(text.to_owned()));
        message
    }

    /// Yields one item per [`INTERVAL`].
    fn paced(items: Vec<Result<DynamicMessage, Status>>) -> Messages {
        let delay = |item| async move {
            sleep(INTERVAL).await;
            item
        };
        stream::iter(items).then(delay).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn error_after_empty_messages_is_a_refusal() {
        for count in [0, 1, 20] {
            let mut items = vec![Ok(message("")); count];
            items.push(Err(Status::invalid_argument("line 1")));

            let result = wait_for_acceptance(paced(items)).await;

            assert_eq!(result.err().map(|status| status.code()), Some(Code::InvalidArgument), "{count}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn error_after_content_stays_in_the_stream() {
        let items = vec![Ok(message("")), Ok(message("")), Ok(message("a")), Err(Status::unavailable(""))];

        let responses = wait_for_acceptance(paced(items)).await.unwrap();

        let sizes: Vec<_> =
            responses.map(|item| item.ok().map(|message| message.encoded_len())).collect().await;
        assert_eq!(sizes, [Some(0), Some(3), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn stream_without_content_is_accepted_in_bounded_time() {
        let silent: Messages = stream::pending().boxed();
        let busy = paced(vec![Ok(message("")); 100]);
        for (responses, expected) in
            [(paced(Vec::new()), Duration::ZERO), (silent, SILENCE_MAX), (busy, DELAY_MAX)]
        {
            let started_at = Instant::now();

            assert!(wait_for_acceptance(responses).await.is_ok());

            assert_eq!(started_at.elapsed().as_secs(), expected.as_secs());
        }
    }
}
