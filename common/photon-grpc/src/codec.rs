//! One codec for all message types. It copies no more than tonic's own protobuf codec does.

use std::fmt;

use bytes::{Buf as _, Bytes};
use prost::{EncodeError, Message};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// A message of any type that is about to be sent.
pub struct Outgoing(Box<dyn Encode>);

impl Outgoing {
    /// Erases the type of `message`.
    pub fn new(message: impl Message + 'static) -> Self {
        Self(Box::new(message))
    }
}

impl fmt::Debug for Outgoing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Outgoing").finish_non_exhaustive()
    }
}

/// [`Message::encode`] is generic, and so cannot be called on a trait object.
trait Encode: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), EncodeError>;
}

impl<M: Message> Encode for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), EncodeError> {
        self.encode(buffer)
    }
}

/// Encodes [`Outgoing`] messages, and leaves incoming ones as bytes.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SharedCodec;

impl Codec for SharedCodec {
    type Encode = Outgoing;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for SharedCodec {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode_into(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for SharedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
