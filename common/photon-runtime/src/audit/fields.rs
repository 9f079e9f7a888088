//! Reads the fields that name resources from the first message of a gRPC stream, as it passes by.
//!
//! Only allowlisted fields are kept, and all others are skipped without being copied. As in a protobuf decoder,
//! the last value of a singular field counts, so padding or repeating a field cannot hide the real one.

use std::{mem, sync::Arc};

use prost_reflect::{Kind, MessageDescriptor};

use super::call::VALUE_BYTES_MAX;

/// The fields of a request that are recorded.
const REQUEST_FIELDS: &str = "address address_group alias backup bucket cascade certificate domain dry_run \
    floating_ip force group id ids image instance interface is_trial issuer key_pair listener load_balancer \
    load_balancer_id machine member name namespace network new_name node node_id policy pool port project \
    project_id role router rule schedule scheme secret_kind security_group snapshot subnet target template \
    type user user_id volume zone ID";
/// The fields of a response that are recorded, mainly to identify a new resource.
const RESPONSE_FIELDS: &str = "access_key id project_id";
/// The message fields that are searched, and the fields that are recorded within them.
const NESTED_MESSAGES: &str = "changes key schedule spec zone";
const NESTED_FIELDS: &str = "address id name type";
const VALUES_MAX: usize = 16;
/// A gRPC message is preceded by a flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

/// The recorded fields of one message type.
#[derive(Debug, Default)]
pub(crate) struct Selection(Vec<Field>);

#[derive(Debug)]
struct Field {
    /// The number of the message field that contains this one, if any.
    parent: Option<u64>,
    number: u64,
    label: String,
    is_repeated: bool,
    is_text: bool,
}

impl Selection {
    pub(crate) fn for_request(message: &MessageDescriptor) -> Self {
        Self::new(message, REQUEST_FIELDS)
    }

    pub(crate) fn for_response(message: &MessageDescriptor) -> Self {
        Self::new(message, RESPONSE_FIELDS)
    }

    fn new(message: &MessageDescriptor, names: &str) -> Self {
        let mut fields: Vec<_> = select(message, names).collect();
        for parent in message.fields().filter(|field| is_listed(NESTED_MESSAGES, field.name())) {
            let Kind::Message(nested) = parent.kind() else { continue };
            let prefix = if parent.name() == "spec" { String::new() } else { format!("{}.", parent.name()) };
            fields.extend(select(&nested, NESTED_FIELDS).map(|field| Field {
                parent: Some(parent.number().into()),
                label: format!("{prefix}{}", field.label),
                is_repeated: parent.is_list(),
                ..field
            }));
        }
        Self(fields)
    }
}

fn is_listed(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

fn select(message: &MessageDescriptor, names: &str) -> impl Iterator<Item = Field> {
    let fields = message.fields().filter(move |field| is_listed(names, field.name()));
    let fields = fields
        .filter(|field| matches!(field.kind(), Kind::String | Kind::Bool | Kind::Uint32 | Kind::Uint64));
    fields.map(|field| Field {
        parent: None,
        number: field.number().into(),
        label: field.name().to_owned(),
        is_repeated: field.is_list(),
        is_text: field.kind() == Kind::String,
    })
}

/// An incremental parser of the protobuf wire format. A malformed message gives incomplete values; the service
/// rejects it anyway.
#[derive(Debug)]
pub(crate) struct Scanner {
    selection: Arc<Selection>,
    step: Step,
    /// The bytes of the message that are still to come.
    remaining: u64,
    /// The enclosing message field, and the value of `remaining` at its end.
    parent: Option<(u64, u64)>,
    /// The depth of groups, whose fields a decoder skips.
    group_depth: u32,
    /// The bytes of the current prefix, varint or text.
    buffer: Vec<u8>,
    /// Each value with the index of its field.
    values: Vec<(usize, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Prefix,
    Tag,
    Varint { number: u64 },
    Length { number: u64 },
    Bytes { length: u64, field: Option<usize> },
    Done,
}

impl Scanner {
    pub(crate) fn new(selection: Arc<Selection>) -> Self {
        let step = Step::Prefix;
        Self {
            selection,
            step,
            remaining: 0,
            parent: None,
            group_depth: 0,
            buffer: Vec::new(),
            values: Vec::new(),
        }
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
                Step::Bytes { length, field } => self.push_bytes(data, length, field),
                Step::Tag | Step::Varint { .. } | Step::Length { .. } => {
                    self.push_varint(byte);
                    rest
                }
            };
            self.parent = self.parent.filter(|(_, end)| self.remaining > *end);
            if self.step != Step::Prefix && self.remaining == 0 {
                self.step = Step::Done;
            }
        }
        self.step == Step::Done
    }

    /// The labels and values that were found.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(index, value)| (self.selection.0[*index].label.as_str(), value.as_str()))
    }

    fn push_prefix(&mut self, byte: u8) {
        self.buffer.push(byte);
        if self.buffer.len() == PREFIX_BYTES {
            self.remaining =
                self.buffer.drain(..).skip(1).fold(0, |length, byte| length << 8 | u64::from(byte));
            self.step = Step::Tag;
        }
    }

    fn push_bytes<'a>(&mut self, data: &'a [u8], length: u64, field: Option<usize>) -> &'a [u8] {
        let (part, rest) = data.split_at(data.len().min(usize::try_from(length).unwrap_or(usize::MAX)));
        let length = length - part.len() as u64;
        self.remaining = self.remaining.saturating_sub(part.len() as u64);
        self.step = if length == 0 { Step::Tag } else { Step::Bytes { length, field } };
        if let Some(index) = field {
            self.buffer.extend(part.iter().take(VALUE_BYTES_MAX - self.buffer.len()));
            if length == 0 {
                let text = String::from_utf8_lossy(&mem::take(&mut self.buffer)).into_owned();
                self.store(index, text);
            }
        }
        rest
    }

    fn push_varint(&mut self, byte: u8) {
        self.remaining -= 1;
        self.buffer.push(byte);
        if byte >= 0x80 && self.buffer.len() < 10 {
            return;
        }
        let value = self.buffer.drain(..).rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f));
        self.step = match self.step {
            Step::Varint { number } => {
                if let Some(index) = self.find(number, false) {
                    self.store(index, value.to_string());
                }
                Step::Tag
            }
            Step::Length { number } => self.enter(number, value),
            _ => self.start_field(value),
        };
    }

    fn start_field(&mut self, tag: u64) -> Step {
        let number = tag >> 3;
        match tag & 7 {
            0 => return Step::Varint { number },
            1 => return Step::Bytes { length: 8, field: None },
            2 => return Step::Length { number },
            3 => self.group_depth = self.group_depth.saturating_add(1),
            4 => self.group_depth = self.group_depth.saturating_sub(1),
            _ => return Step::Bytes { length: 4, field: None },
        }
        Step::Tag
    }

    /// Starts a length-delimited field.
    fn enter(&mut self, number: u64, length: u64) -> Step {
        let is_top_level = self.parent.is_none() && self.group_depth == 0;
        if is_top_level && self.selection.0.iter().any(|field| field.parent == Some(number)) {
            self.parent = Some((number, self.remaining.saturating_sub(length)));
            return Step::Tag;
        }
        let field = self.find(number, true);
        if length > 0 {
            return Step::Bytes { length, field };
        }
        if let Some(index) = field {
            self.store(index, String::new());
        }
        Step::Tag
    }

    fn find(&self, number: u64, is_text: bool) -> Option<usize> {
        let parent = self.parent.map(|(number, _)| number);
        let is_match =
            |field: &Field| field.parent == parent && field.number == number && field.is_text == is_text;
        self.selection.0.iter().position(is_match).filter(|_| self.group_depth == 0)
    }

    fn store(&mut self, index: usize, value: String) {
        if !self.selection.0[index].is_repeated {
            self.values.retain(|(stored, _)| *stored != index);
        } else if self.values.len() >= VALUES_MAX {
            return;
        }
        self.values.push((index, value));
    }
}
