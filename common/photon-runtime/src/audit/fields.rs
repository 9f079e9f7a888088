//! Reads the public fields of the first message of a gRPC stream, as it passes by.
//!
//! Secret fields are skipped without being copied. As in a protobuf decoder, the last value of a singular field
//! counts, so padding or repeating a field cannot hide the real one.

use std::mem;

use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::{
    call::VALUE_BYTES_MAX,
    classes::{Class, classify},
    values::{Path, Values},
};

/// The fields of a response that are recorded, mainly to identify a new resource.
const RESPONSE_FIELDS: [&str; 3] = ["access_key", "id", "project_id"];
/// The message fields of a response that are searched, and the fields that are recorded within them.
const RESPONSE_MESSAGES: [&str; 5] = ["changes", "key", "schedule", "spec", "zone"];
const NESTED_RESPONSE_FIELDS: [&str; 4] = ["address", "id", "name", "type"];
/// Stands for the value of a secret field, so that the entry shows that it was set.
const SECRET: &str = "(secret)";
const DEPTH_MAX: usize = 6;
/// A gRPC message is preceded by a flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

/// An incremental parser of the protobuf wire format. A malformed message gives incomplete values; the service
/// rejects it anyway.
#[derive(Debug)]
pub(crate) struct Scanner {
    is_response: bool,
    step: Step,
    /// The bytes of the outermost message that are still to come.
    remaining: u64,
    /// The open messages, outermost first.
    frames: Vec<Frame>,
    /// The depth of groups, whose fields a decoder skips.
    group_depth: u32,
    /// The bytes of the current prefix, varint or value.
    buffer: Vec<u8>,
    /// The field whose value is being read, if it is recorded.
    field: Option<(FieldDescriptor, Path)>,
    values: Values,
}

#[derive(Debug)]
struct Frame {
    message: MessageDescriptor,
    path: Path,
    /// The value of `remaining` at the message's end.
    end: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Prefix,
    Tag,
    Varint,
    Length,
    Bytes { length: u64 },
    Done,
}

impl Scanner {
    pub(crate) fn for_request(message: MessageDescriptor) -> Self {
        Self {
            is_response: false,
            step: Step::Prefix,
            remaining: 0,
            frames: vec![Frame { message, path: Path::default(), end: 0 }],
            group_depth: 0,
            buffer: Vec::new(),
            field: None,
            values: Values::default(),
        }
    }

    pub(crate) fn for_response(message: MessageDescriptor) -> Self {
        Self { is_response: true, ..Self::for_request(message) }
    }

    /// Parses more of the stream. Returns true when the first message is complete.
    pub(crate) fn push(&mut self, mut data: &[u8]) -> bool {
        while let Some((&byte, rest)) = data.split_first() {
            data = match self.step {
                Step::Done => break,
                Step::Prefix => {
                    self.push_prefix(byte);
                    rest
                }
                Step::Bytes { length } => self.push_bytes(data, length),
                Step::Tag | Step::Varint | Step::Length => {
                    self.push_varint(byte);
                    rest
                }
            };
            if self.step != Step::Prefix {
                self.frames.retain(|frame| self.remaining > frame.end);
            }
            if self.frames.is_empty() {
                self.step = Step::Done;
            }
        }
        self.step == Step::Done
    }

    /// The labels and values that were found.
    pub(crate) fn values(&self) -> Vec<(String, String)> {
        self.values.select()
    }

    fn push_prefix(&mut self, byte: u8) {
        self.buffer.push(byte);
        if self.buffer.len() == PREFIX_BYTES {
            self.remaining =
                self.buffer.drain(..).skip(1).fold(0, |length, byte| length << 8 | u64::from(byte));
            self.step = Step::Tag;
        }
    }

    fn push_bytes<'a>(&mut self, data: &'a [u8], length: u64) -> &'a [u8] {
        let (part, rest) = data.split_at(data.len().min(usize::try_from(length).unwrap_or(usize::MAX)));
        let length = length - part.len() as u64;
        self.remaining = self.remaining.saturating_sub(part.len() as u64);
        self.step = if length == 0 { Step::Tag } else { Step::Bytes { length } };
        if self.field.is_some() {
            self.buffer.extend(part.iter().take(VALUE_BYTES_MAX - self.buffer.len()));
        }
        if let Some((field, path)) = self.field.take_if(|_| length == 0) {
            self.values.store(path, format_bytes(&field.kind(), &mem::take(&mut self.buffer)));
        }
        rest
    }

    fn push_varint(&mut self, byte: u8) {
        self.remaining -= 1;
        self.buffer.push(byte);
        if byte >= 0x80 && self.buffer.len() < 10 {
            return;
        }
        let value = decode_varint(&self.buffer);
        self.buffer.clear();
        self.step = match self.step {
            Step::Varint => {
                if let Some((field, path)) = self.field.take() {
                    self.values.store(path, format_number(&field.kind(), value));
                }
                Step::Tag
            }
            Step::Length => self.enter(value),
            _ => self.start_field(value),
        };
    }

    fn start_field(&mut self, tag: u64) -> Step {
        self.field = self.select(tag >> 3);
        if let Some((_, path)) = self.field.take_if(|(field, _)| classify(field) != Some(Class::Public)) {
            self.values.store(path, SECRET.to_owned());
        }
        match tag & 7 {
            0 => return Step::Varint,
            1 => return Step::Bytes { length: 8 },
            2 => return Step::Length,
            3 => self.group_depth = self.group_depth.saturating_add(1),
            4 => self.group_depth = self.group_depth.saturating_sub(1),
            _ => return Step::Bytes { length: 4 },
        }
        Step::Tag
    }

    fn select(&mut self, number: u64) -> Option<(FieldDescriptor, Path)> {
        let frame = self.frames.last().filter(|frame| frame.path.depth() < DEPTH_MAX)?;
        let field = frame.message.get_field(u32::try_from(number).ok()?)?;
        if self.group_depth > 0 || (self.is_response && !identifies_resource(&field, frame.path.depth())) {
            return None;
        }
        let path = self.values.begin(&frame.path, &field)?;
        Some((field, path))
    }

    /// Starts a length-delimited field.
    fn enter(&mut self, length: u64) -> Step {
        let message = self.field.as_ref().and_then(|(field, _)| field.kind().as_message().cloned());
        if length > 0 && message.is_none() {
            return Step::Bytes { length };
        }
        if let Some((_, path)) = self.field.take() {
            match message.filter(|_| length > 0) {
                Some(message) => {
                    self.frames.push(Frame { message, path, end: self.remaining.saturating_sub(length) });
                }
                None => self.values.store(path, String::new()),
            }
        }
        Step::Tag
    }
}

fn identifies_resource(field: &FieldDescriptor, depth: usize) -> bool {
    let names: &[&str] = match (field.kind(), depth) {
        (Kind::Message(_), 0) => &RESPONSE_MESSAGES,
        (Kind::Message(_) | Kind::Bytes, _) => &[],
        (_, 0) => &RESPONSE_FIELDS,
        _ => &NESTED_RESPONSE_FIELDS,
    };
    names.contains(&field.name())
}

fn decode_varint(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f))
}

fn decode_fixed(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Formats a text, a number of fixed size, or a packed list of numbers.
fn format_bytes(kind: &Kind, bytes: &[u8]) -> String {
    let numbers: Vec<u64> = match kind {
        Kind::String => {
            let text = String::from_utf8_lossy(bytes);
            // A URL may carry credentials, whichever field has it.
            return if text.contains("://") { SECRET.to_owned() } else { text.into_owned() };
        }
        Kind::Fixed32 | Kind::Sfixed32 | Kind::Float => bytes.chunks(4).map(decode_fixed).collect(),
        Kind::Fixed64 | Kind::Sfixed64 | Kind::Double => bytes.chunks(8).map(decode_fixed).collect(),
        _ => bytes.split_inclusive(|byte| *byte < 0x80).map(decode_varint).collect(),
    };
    let texts: Vec<_> = numbers.into_iter().map(|number| format_number(kind, number)).collect();
    texts.join(",")
}

fn format_number(kind: &Kind, value: u64) -> String {
    // A decoder ignores the upper half of a 32-bit field.
    let low = u32::try_from(value & u64::from(u32::MAX)).unwrap_or_default();
    match kind {
        Kind::Bool => u8::from(value != 0).to_string(),
        Kind::Enum(values) => enum_name(values, low.cast_signed()).unwrap_or_else(|| low.to_string()),
        Kind::Uint32 => low.to_string(),
        Kind::Int32 | Kind::Sfixed32 => low.cast_signed().to_string(),
        Kind::Int64 | Kind::Sfixed64 => value.cast_signed().to_string(),
        Kind::Sint32 | Kind::Sint64 => ((value >> 1).cast_signed() ^ -(value & 1).cast_signed()).to_string(),
        Kind::Float => f32::from_bits(low).to_string(),
        Kind::Double => f64::from_bits(value).to_string(),
        _ => value.to_string(),
    }
}

/// Returns `ipv4` for `ETHER_TYPE_IPV4` of `EtherType`.
fn enum_name(values: &EnumDescriptor, number: i32) -> Option<String> {
    let name = values.get_value(number)?.name().to_ascii_lowercase();
    let ends_prefix = |end: &usize| name[..*end].replace('_', "").eq_ignore_ascii_case(values.name());
    let start = name.match_indices('_').map(|(offset, _)| offset + 1).find(ends_prefix);
    Some(name[start.unwrap_or(0)..].to_owned())
}
