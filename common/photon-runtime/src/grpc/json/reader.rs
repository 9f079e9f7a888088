//! Incrementally decodes protobuf messages from a request body of concatenated JSON values.

use std::{mem, pin::Pin};

use bytes::Bytes;
use futures::{Stream, future::poll_fn, stream};
use http_body::Body as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde_json::Deserializer;
use tonic::{Code, Status, body::Body};

/// Ignores unknown fields, as binary protobuf does.
const LENIENT: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
/// Rejects unknown fields, so that a misspelled field is not silently ignored.
const STRICT: DeserializeOptions = DeserializeOptions::new();

/// Reads a body one JSON message at a time.
pub(super) struct MessageReader {
    body: Body,
    descriptor: MessageDescriptor,
    bytes_max: usize,
    options: DeserializeOptions,
    buffer: Vec<u8>,
    scanner: ValueScanner,
}

/// Finds the end of a JSON value. Each byte is scanned once, however the body is chunked.
#[derive(Debug, Default)]
struct ValueScanner {
    offset: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl MessageReader {
    /// Creates a reader for messages of one type, each limited to `bytes_max` bytes of JSON.
    pub(super) fn new(body: Body, descriptor: MessageDescriptor, bytes_max: usize) -> Self {
        Self {
            body,
            descriptor,
            bytes_max,
            options: LENIENT,
            buffer: Vec::new(),
            scanner: ValueScanner::default(),
        }
    }

    /// Returns the next message, or `None` at the end of the body. Fails if the message is invalid or too
    /// large.
    pub(super) async fn next(&mut self) -> Result<Option<DynamicMessage>, Status> {
        loop {
            if let Some(end) = self.scanner.find_end(&self.buffer) {
                return self.decode_prefix(end).map(Some);
            }
            self.check_size(self.buffer.len())?;
            match self.next_chunk().await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None => return self.decode_remainder(),
            }
        }
    }

    /// Returns the first message and discards the rest of the body, so that the connection can be reused.
    pub(super) async fn single_lenient(mut self) -> Result<DynamicMessage, Status> {
        let Some(message) = self.next().await? else { return Ok(DynamicMessage::new(self.descriptor)) };
        let mut trailing_bytes = self.buffer.len();
        while let Some(chunk) = self.next_chunk().await? {
            trailing_bytes += chunk.len();
            self.check_size(trailing_bytes)?;
        }
        Ok(message)
    }

    /// Returns the body's only message. Rejects unknown fields and trailing data.
    pub(super) async fn single_strict(mut self) -> Result<DynamicMessage, Status> {
        self.options = STRICT;
        let Some(message) = self.next().await? else { return Ok(DynamicMessage::new(self.descriptor)) };
        let mut rest = Bytes::from(mem::take(&mut self.buffer));
        loop {
            if !rest.trim_ascii().is_empty() {
                return Err(Status::invalid_argument("trailing data after the JSON object"));
            }
            match self.next_chunk().await? {
                Some(chunk) => rest = chunk,
                None => return Ok(message),
            }
        }
    }

    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        match bytes > self.bytes_max {
            true => {
                let message = format!("message larger than max ({bytes} vs. {})", self.bytes_max);
                Err(Status::resource_exhausted(format!("grpc: received {message}")))
            }
            false => Ok(()),
        }
    }

    /// Streams the remaining messages. An invalid one ends the stream, as in grpc-gateway.
    pub(super) fn into_stream(self) -> impl Stream<Item = DynamicMessage> + Send {
        stream::unfold(self, |mut reader| async move {
            let next = reader
                .next()
                .await
                .inspect_err(|error| tracing::debug!(%error, "request stream ended with an error"));
            next.ok().flatten().map(|message| (message, reader))
        })
    }

    /// Streams the messages, rejecting unknown fields. An invalid message or a broken body is the last item.
    pub(super) fn into_strict_stream(mut self) -> impl Stream<Item = Result<DynamicMessage, Status>> + Send {
        self.options = STRICT;
        stream::try_unfold(self, |mut reader| async move {
            match reader.next().await {
                Ok(message) => Ok(message.map(|message| (message, reader))),
                // tonic reports a cancelled request stream to the handler as a complete one.
                Err(status) if status.code() == Code::Cancelled => Err(Status::aborted(status.message())),
                Err(status) => Err(status),
            }
        })
    }

    fn decode_prefix(&mut self, end: usize) -> Result<DynamicMessage, Status> {
        let rest = self.buffer.split_off(end);
        let value = mem::replace(&mut self.buffer, rest);
        self.scanner = ValueScanner::default();
        let mut deserializer = Deserializer::from_slice(&value);
        let result = DynamicMessage::deserialize_with_options(
            self.descriptor.clone(),
            &mut deserializer,
            &self.options,
        );
        result.map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// Decodes the bytes that remain in the buffer at the end of the body.
    fn decode_remainder(&mut self) -> Result<Option<DynamicMessage>, Status> {
        match self.buffer.trim_ascii() {
            // grpc-gateway treats `null` like an empty body.
            b"" | b"null" => Ok(None),
            _ if self.scanner.is_inside_value() => Err(Status::invalid_argument("unexpected EOF")),
            _ => self.decode_prefix(self.buffer.len()).map(Some),
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let frame = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await;
            match frame.transpose()?.map(http_body::Frame::into_data) {
                None => return Ok(None),
                Some(Ok(data)) => return Ok(Some(data)),
                Some(Err(_trailers)) => {}
            }
        }
    }
}

impl ValueScanner {
    /// Returns the offset just past the first value in `buffer`, or `None` if the value is incomplete.
    fn find_end(&mut self, buffer: &[u8]) -> Option<usize> {
        let unscanned = buffer.get(self.offset..)?;
        let last_index = unscanned.iter().position(|&byte| self.advance(byte));
        let end = last_index.map(|index| self.offset + index + 1);
        self.offset = end.unwrap_or(buffer.len());
        end
    }

    fn is_inside_value(&self) -> bool {
        self.depth > 0 || self.in_string
    }

    /// Consumes one byte, and returns whether it completes a value.
    fn advance(&mut self, byte: u8) -> bool {
        if mem::take(&mut self.is_escaped) {
            return false;
        }
        match byte {
            b'\\' => self.is_escaped = self.in_string,
            b'"' => self.in_string = !self.in_string,
            _ if self.in_string => {}
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => return false,
        }
        // A top-level string or array also ends here. The deserializer rejects it later.
        !self.is_inside_value()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use proptest::prelude::*;
    use prost_reflect::DescriptorPool;

    use super::*;

    /// The gRPC health check request, which has one string field, `service`.
    fn request_descriptor() -> MessageDescriptor {
        let pool = DescriptorPool::decode(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
        pool.get_message_by_name("grpc.health.v1.HealthCheckRequest").unwrap()
    }

    fn reader(chunks: &[&str], bytes_max: usize) -> MessageReader {
        let chunks: Vec<_> =
            chunks.iter().map(|chunk| Ok::<_, Status>(Bytes::from((*chunk).to_owned()))).collect();
        let body = Body::new(axum::body::Body::from_stream(stream::iter(chunks)));
        MessageReader::new(body, request_descriptor(), bytes_max)
    }

    fn service(message: &DynamicMessage) -> String {
        message.get_field_by_name("service").unwrap().as_str().unwrap().to_owned()
    }

    #[tokio::test]
    async fn reads_values_across_chunk_boundaries() {
        let chunks = [" {\"serv", "ice\":\"a}\\\"", "\"}{\"service\":\"b\",\"new\":[{}]} ", "\n{}"];
        let actual: Vec<_> =
            reader(&chunks, 100).into_stream().map(|message| service(&message)).collect().await;
        assert_eq!(actual, ["a}\"", "b", ""]);
    }

    #[tokio::test]
    async fn invalid_message_fails_with_description() {
        for (text, expected) in [
            ("{\"service\":", "unexpected EOF"),
            ("[]", "invalid type"),
            ("\"a\"", "invalid type"),
            ("{\"service\":7}", "invalid type"),
            ("service=a", "expected value"),
            ("{\"service\":\"012345678901234567890123456789", "received message larger than max (42 vs. 40)"),
        ] {
            let error = reader(&[text], 40).next().await.unwrap_err();
            assert!(error.message().contains(expected), "{text}: {error}");
        }
        for text in [" \n", "null"] {
            assert!(reader(&[text], 40).next().await.unwrap().is_none(), "{text:?}");
        }
    }

    #[tokio::test]
    async fn strict_mode_rejects_unknown_fields_and_trailing_data() {
        for (chunks, expected) in [
            (["{\"service\":\"a\"}", " \n"], Ok("a")),
            (["", " "], Ok("")),
            (["{\"servise\":\"a\"", "}"], Err("unrecognized field name 'servise'")),
            (["{}", "{}"], Err("trailing data")),
            (["{}", "x"], Err("trailing data")),
        ] {
            let actual = reader(&chunks, 100).single_strict().await;
            match (&actual, expected) {
                (Ok(message), Ok(expected)) => assert_eq!(service(message), expected, "{chunks:?}"),
                (Err(error), Err(expected)) => {
                    assert!(error.message().contains(expected), "{chunks:?}: {error}")
                }
                _ => panic!("{chunks:?}: {actual:?}"),
            }
        }
    }

    #[tokio::test]
    async fn strict_stream_ends_with_its_first_error() {
        for (rest, expected) in
            [("{\"servise\":\"b\"}\n{}", "unrecognized field"), ("{\"serv", "unexpected EOF")]
        {
            let items: Vec<_> =
                reader(&["{\"service\":\"a\"}\n", rest], 100).into_strict_stream().collect().await;

            let [Ok(first), Err(error)] = items.as_slice() else { panic!("{rest}: {items:?}") };
            assert_eq!(service(first), "a");
            assert!(error.message().contains(expected), "{rest}: {error}");
        }
    }

    proptest! {
        #[test]
        fn finds_end_of_value_with_any_string(text: String, cut in 0_usize..64) {
            let value = serde_json::json!({ "a": [text, { "b": 1 }] }).to_string();
            let mut scanner = ValueScanner::default();
            let cut = cut.min(value.len() - 1);
            prop_assert_eq!(scanner.find_end(&value.as_bytes()[..cut]), None);
            prop_assert_eq!(scanner.find_end(format!("{value}{{}}").as_bytes()), Some(value.len()));
        }
    }
}
