//! Encodes and decodes dynamic protobuf messages for JSON transcoding.

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Serializer;
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::grpc::protocol::Protocol;

/// Uses the field names of the protobuf files, as grpc-gateway v1 does.
const GATEWAY_OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);
/// The control API also uses protobuf field names, so that responses match their documentation. It includes
/// fields that are 0 or empty.
pub(in crate::grpc) const CONTROL_API_OPTIONS: SerializeOptions = GATEWAY_OPTIONS.skip_default_fields(false);

/// A codec that encodes any message and decodes messages of the given type.
#[derive(Clone, Debug)]
pub(super) struct DynamicCodec(pub(super) MessageDescriptor);

impl Codec for DynamicCodec {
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

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), buffer);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Appends the message to `out` as JSON.
pub(super) fn write_json(
    message: &DynamicMessage,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Result<(), Status> {
    let options = if protocol == Protocol::Json { CONTROL_API_OPTIONS } else { GATEWAY_OPTIONS };
    let result = message.serialize_with_options(&mut Serializer::new(out), &options);
    result.map_err(|error| Status::internal(error.to_string()))
}
