//! Messages that only their descriptors know, on the way to an RPC and back.

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Serializer;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::grpc::form::Form;

/// Fields have the names that the protobuf files give them, as in grpc-gateway's first version.
const OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);
/// Also those of the control API, so that its answers are called as in its comments; and they are there when they are 0 or
/// empty.
const WHOLE: SerializeOptions = OPTIONS.skip_default_fields(false);

/// Writes any message, and reads those of one kind.
#[derive(Clone, Debug)]
pub(super) struct Described(pub(super) MessageDescriptor);

impl Codec for Described {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for Described {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Described {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), buffer);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Appends a message in JSON.
pub(super) fn print(message: &DynamicMessage, form: Form, out: &mut Vec<u8>) -> Result<(), Status> {
    let options = if form == Form::Json { WHOLE } else { OPTIONS };
    let printed = message.serialize_with_options(&mut Serializer::new(out), &options);
    printed.map_err(|error| Status::internal(error.to_string()))
}
