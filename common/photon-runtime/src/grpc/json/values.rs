//! Messages out of a body in JSON: values one after the other, each read as soon as it is whole.

use std::{mem, pin::Pin};

use bytes::Bytes;
use futures::{Stream, future::poll_fn, stream};
use http_body::Body as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde_json::Deserializer;
use tonic::{Status, body::Body};

/// What a client knows and this server does not is passed over, as in protobuf itself.
const OPTIONS: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
/// Or it is refused, so that nobody takes for done what was mistyped.
const STRICT: DeserializeOptions = DeserializeOptions::new();

/// A body that is read value by value.
pub(super) struct Values {
    body: Body,
    kind: MessageDescriptor,
    bytes_max: usize,
    options: DeserializeOptions,
    read: Vec<u8>,
    end: End,
}

/// Looks for the end of a value; each byte is looked at once, however the body comes.
#[derive(Debug, Default)]
struct End {
    looked_at: usize,
    depth: usize,
    in_text: bool,
    is_escaped: bool,
}

impl Values {
    /// Messages of one kind, each of at most `bytes_max` bytes of JSON.
    pub(super) fn new(body: Body, kind: MessageDescriptor, bytes_max: usize) -> Self {
        Self { body, kind, bytes_max, options: OPTIONS, read: Vec::new(), end: End::default() }
    }

    /// The next message; `None` when there are no more.
    ///
    /// # Errors
    /// What is no message of that kind, or is too large.
    pub(super) async fn next(&mut self) -> Result<Option<DynamicMessage>, Status> {
        loop {
            if let Some(end) = self.end.find(&self.read) {
                return self.take(end).map(Some);
            }
            self.check_size(self.read.len())?;
            match self.more().await? {
                Some(more) => self.read.extend_from_slice(&more),
                None => return self.last(),
            }
        }
    }

    /// The one message of a body, which is read to its end: the connection can be used again only then.
    ///
    /// # Errors
    /// As [`Values::next`].
    pub(super) async fn only(mut self) -> Result<DynamicMessage, Status> {
        let Some(message) = self.next().await? else { return Ok(DynamicMessage::new(self.kind)) };
        let mut rest = self.read.len();
        while let Some(more) = self.more().await? {
            rest += more.len();
            self.check_size(rest)?;
        }
        Ok(message)
    }

    /// The one message of a body that has nothing else, and no field that is not known.
    ///
    /// # Errors
    /// As [`Values::next`], or what there is beside it.
    pub(super) async fn sole(mut self) -> Result<DynamicMessage, Status> {
        self.options = STRICT;
        let Some(message) = self.next().await? else { return Ok(DynamicMessage::new(self.kind)) };
        let mut rest = Bytes::from(mem::take(&mut self.read));
        loop {
            if !rest.trim_ascii().is_empty() {
                return Err(Status::invalid_argument("trailing data after the JSON object"));
            }
            match self.more().await? {
                Some(more) => rest = more,
                None => return Ok(message),
            }
        }
    }

    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        match bytes > self.bytes_max {
            true => {
                let words = format!("message larger than max ({bytes} vs. {})", self.bytes_max);
                Err(Status::resource_exhausted(format!("grpc: received {words}")))
            }
            false => Ok(()),
        }
    }

    /// The messages that are left. What cannot be read ends them, as grpc-gateway has it.
    pub(super) fn rest(self) -> impl Stream<Item = DynamicMessage> + Send {
        stream::unfold(self, |mut values| async move {
            let next = values.next().await.inspect_err(|error| tracing::debug!(%error, "a request ends"));
            next.ok().flatten().map(|message| (message, values))
        })
    }

    fn take(&mut self, end: usize) -> Result<DynamicMessage, Status> {
        let rest = self.read.split_off(end);
        let value = mem::replace(&mut self.read, rest);
        self.end = End::default();
        let mut value = Deserializer::from_slice(&value);
        let read = DynamicMessage::deserialize_with_options(self.kind.clone(), &mut value, &self.options);
        read.map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// What is left when the body has ended.
    fn last(&mut self) -> Result<Option<DynamicMessage>, Status> {
        match self.read.trim_ascii() {
            // As grpc-gateway has it, `null` says as much as nothing.
            b"" | b"null" => Ok(None),
            _ if self.end.is_within() => Err(Status::invalid_argument("unexpected EOF")),
            _ => self.take(self.read.len()).map(Some),
        }
    }

    async fn more(&mut self) -> Result<Option<Bytes>, Status> {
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

impl End {
    /// Behind the first value of `read`, once it is all there.
    fn find(&mut self, read: &[u8]) -> Option<usize> {
        let new = read.get(self.looked_at..)?;
        let ends = new.iter().position(|&byte| self.is_end(byte));
        let end = ends.map(|place| self.looked_at + place + 1);
        self.looked_at = end.unwrap_or(read.len());
        end
    }

    /// Whether a value has begun and not ended.
    fn is_within(&self) -> bool {
        self.depth > 0 || self.in_text
    }

    fn is_end(&mut self, byte: u8) -> bool {
        if mem::take(&mut self.is_escaped) {
            return false;
        }
        match byte {
            b'\\' => self.is_escaped = self.in_text,
            b'"' => self.in_text = !self.in_text,
            _ if self.in_text => {}
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => return false,
        }
        // What is no object is no message: its reader says so.
        !self.is_within()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use proptest::prelude::*;
    use prost_reflect::DescriptorPool;

    use super::*;

    /// A request of gRPC's health service: one text, `service`.
    fn kind() -> MessageDescriptor {
        let pool = DescriptorPool::decode(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
        pool.get_message_by_name("grpc.health.v1.HealthCheckRequest").unwrap()
    }

    fn values(pieces: &[&str], bytes_max: usize) -> Values {
        let pieces: Vec<_> =
            pieces.iter().map(|piece| Ok::<_, Status>(Bytes::from((*piece).to_owned()))).collect();
        let body = Body::new(axum::body::Body::from_stream(stream::iter(pieces)));
        Values::new(body, kind(), bytes_max)
    }

    fn service(message: &DynamicMessage) -> String {
        message.get_field_by_name("service").unwrap().as_str().unwrap().to_owned()
    }

    #[tokio::test]
    async fn values_are_read_one_by_one_wherever_the_body_is_cut() {
        let pieces = [" {\"serv", "ice\":\"a}\\\"", "\"}{\"service\":\"b\",\"new\":[{}]} ", "\n{}"];
        let found: Vec<_> = values(&pieces, 100).rest().map(|message| service(&message)).collect().await;
        assert_eq!(found, ["a}\"", "b", ""]);
    }

    #[tokio::test]
    async fn what_is_no_message_is_refused_in_words() {
        for (text, words) in [
            ("{\"service\":", "unexpected EOF"),
            ("[]", "invalid type"),
            ("\"a\"", "invalid type"),
            ("{\"service\":7}", "invalid type"),
            ("service=a", "expected value"),
            ("{\"service\":\"012345678901234567890123456789", "received message larger than max (42 vs. 40)"),
        ] {
            let refused = values(&[text], 40).next().await.unwrap_err();
            assert!(refused.message().contains(words), "{text}: {refused}");
        }
        for text in [" \n", "null"] {
            assert!(values(&[text], 40).next().await.unwrap().is_none(), "{text:?}");
        }
    }

    #[tokio::test]
    async fn sole_message_has_known_fields_alone_and_nothing_behind_it() {
        for (pieces, wanted) in [
            (["{\"service\":\"a\"}", " \n"], Ok("a")),
            (["", " "], Ok("")),
            (["{\"servise\":\"a\"", "}"], Err("unrecognized field name 'servise'")),
            (["{}", "{}"], Err("trailing data")),
            (["{}", "x"], Err("trailing data")),
        ] {
            let found = values(&pieces, 100).sole().await;
            match (&found, wanted) {
                (Ok(message), Ok(wanted)) => assert_eq!(service(message), wanted, "{pieces:?}"),
                (Err(error), Err(wanted)) => assert!(error.message().contains(wanted), "{pieces:?}: {error}"),
                _ => panic!("{pieces:?}: {found:?}"),
            }
        }
    }

    proptest! {
        #[test]
        fn end_of_a_value_is_found_whatever_its_text_is(text: String, cut in 0_usize..64) {
            let value = serde_json::json!({ "a": [text, { "b": 1 }] }).to_string();
            let mut end = End::default();
            let cut = cut.min(value.len() - 1);
            prop_assert_eq!(end.find(&value.as_bytes()[..cut]), None);
            prop_assert_eq!(end.find(format!("{value}{{}}").as_bytes()), Some(value.len()));
        }
    }
}
