//! Converts between JSON and the APIs' messages, by their descriptors.
//!
//! Unlike in protobuf's JSON mapping, an enum value is the commands' word for it, and a message that only wraps a
//! list or a map is that list or map.

use std::{collections::HashMap, sync::OnceLock};

use anyhow::{Context as _, Result, bail};
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor,
    MethodDescriptor, ReflectMessage as _, Value as Proto,
};
use serde_json::{Map, Value};

use crate::json::Json as _;

/// The enum values for which the commands have another word.
const WORDS: [(&str, &str); 3] = [("unspecified", ""), ("terminated-https", "https"), ("machine", "node")];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    PlasmaVmc,
    PrismNet,
    FiberLb,
    FlashDns,
    LightningStor,
    FlareDb,
}

impl Service {
    pub(crate) fn name(self) -> &'static str {
        ["PlasmaVMC", "PrismNET", "FiberLB", "FlashDNS", "LightningSTOR", "FlareDB"][self as usize]
    }

    fn pool(self) -> &'static DescriptorPool {
        static POOLS: [OnceLock<DescriptorPool>; 6] = [const { OnceLock::new() }; 6];
        let descriptors = match self {
            Self::PlasmaVmc => plasmavmc_proto::FILE_DESCRIPTOR_SET,
            Self::PrismNet => prismnet_proto::FILE_DESCRIPTOR_SET,
            Self::FiberLb => fiberlb_proto::FILE_DESCRIPTOR_SET,
            Self::FlashDns => flashdns_proto::FILE_DESCRIPTOR_SET,
            Self::LightningStor => lightningstor_proto::FILE_DESCRIPTOR_SET,
            Self::FlareDb => flaredb_proto::FILE_DESCRIPTOR_SET,
        };
        POOLS[self as usize].get_or_init(|| DescriptorPool::decode(descriptors).unwrap_or_default())
    }

    pub(crate) fn method(self, name: &str) -> Result<MethodDescriptor> {
        let mut services = self.pool().services();
        let method = services.find_map(|service| service.methods().find(|method| method.name() == name));
        method.with_context(|| format!("{} has no call {name}", self.name()))
    }

    pub(crate) fn message(self, name: &str) -> Result<MessageDescriptor> {
        let full_name = format!("photon.{}.v1.{name}", self.name().to_ascii_lowercase());
        self.pool().get_message_by_name(&full_name).with_context(|| format!("there is no {full_name}"))
    }

    /// Converts a generated message of the type `name`.
    pub(crate) fn json(self, name: &str, message: &impl prost::Message) -> Result<Value> {
        decode(self.message(name)?, &message.encode_to_vec())
    }

    /// The inverse of [`Self::json`].
    pub(crate) fn typed<T: prost::Message + Default>(self, name: &str, value: &Value) -> Result<T> {
        Ok(T::decode(encode(self.message(name)?, value)?.as_slice())?)
    }
}

pub(crate) fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Returns the only field of a message that wraps a list or a map.
pub(crate) fn wrapped(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    message.fields().next().filter(|field| message.fields().len() == 1 && (field.is_list() || field.is_map()))
}

pub(crate) fn words(descriptor: &EnumDescriptor) -> Vec<(String, i32)> {
    let prefix_len = descriptor.default_value().name().rfind('_').map_or(0, |index| index + 1);
    let mut words = Vec::new();
    for value in descriptor.values() {
        let name = value.name().get(prefix_len..).unwrap_or_default().to_ascii_lowercase().replace('_', "-");
        let renamed = WORDS.iter().find(|(original, _)| *original == name);
        words.push((renamed.map_or(name, |(_, word)| (*word).to_owned()), value.number()));
    }
    words
}

pub(crate) fn encode(descriptor: MessageDescriptor, value: &Value) -> Result<Vec<u8>> {
    Ok(to_message(descriptor, value)?.encode_to_vec())
}

fn to_message(descriptor: MessageDescriptor, value: &Value) -> Result<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor);
    for (name, value) in value.entries().into_iter().filter(|(_, value)| !value.is_null()) {
        let field = message.descriptor().get_field_by_name(name);
        let field = field.with_context(|| format!("{} has no field {name}", message.descriptor().name()))?;
        message.set_field(&field, to_field(&field, value).with_context(|| name.to_owned())?);
    }
    Ok(message)
}

fn to_field(field: &FieldDescriptor, value: &Value) -> Result<Proto> {
    if field.is_map() {
        let mut map = HashMap::new();
        for (key, value) in value.entries() {
            map.insert(MapKey::String(key.to_owned()), Proto::String(value.text().to_owned()));
        }
        return Ok(Proto::Map(map));
    }
    if field.is_list() {
        let items = value.as_array().context("expected a list")?;
        return items
            .iter()
            .map(|item| to_single(field.kind(), item))
            .collect::<Result<_>>()
            .map(Proto::List);
    }
    to_single(field.kind(), value)
}

fn to_single(kind: Kind, value: &Value) -> Result<Proto> {
    const RANGE: &str = "the number is out of range";
    Ok(match (kind, value) {
        (Kind::Bool, Value::Bool(flag)) => Proto::Bool(*flag),
        (Kind::String, Value::String(text)) => Proto::String(text.clone()),
        (Kind::Bytes, Value::String(text)) => Proto::Bytes(text.clone().into()),
        (Kind::Bytes, Value::Array(items)) => {
            Proto::Bytes(items.iter().filter_map(|byte| u8::try_from(byte.number()).ok()).collect())
        }
        (Kind::Uint32, _) => {
            Proto::U32(value.as_u64().and_then(|number| number.try_into().ok()).context(RANGE)?)
        }
        (Kind::Uint64, _) => Proto::U64(value.as_u64().context(RANGE)?),
        (Kind::Int64, _) => Proto::I64(value.as_i64().context(RANGE)?),
        (Kind::Enum(descriptor), Value::String(text)) => {
            let entry = words(&descriptor).into_iter().find(|(word, _)| word == text);
            Proto::EnumNumber(entry.with_context(|| format!("{text} is not known"))?.1)
        }
        (Kind::Message(descriptor), _) => match wrapped(&descriptor) {
            Some(field) => {
                let mut wrapper = DynamicMessage::new(descriptor);
                wrapper.set_field(&field, to_field(&field, value)?);
                Proto::Message(wrapper)
            }
            None => Proto::Message(to_message(descriptor, value)?),
        },
        _ => bail!("the value has the wrong type"),
    })
}

pub(crate) fn decode(descriptor: MessageDescriptor, bytes: &[u8]) -> Result<Value> {
    Ok(from_message(&DynamicMessage::decode(descriptor, bytes)?))
}

fn from_message(message: &DynamicMessage) -> Value {
    let mut object = Map::new();
    for field in message.descriptor().fields() {
        if !field.supports_presence() || message.has_field(&field) {
            object.insert(field.name().to_owned(), from_field(&field, &message.get_field(&field)));
        }
    }
    object.into()
}

fn from_field(field: &FieldDescriptor, value: &Proto) -> Value {
    match value {
        Proto::Bool(flag) => (*flag).into(),
        Proto::U32(number) => (*number).into(),
        Proto::U64(number) => (*number).into(),
        Proto::I64(number) => (*number).into(),
        Proto::String(text) => text.as_str().into(),
        Proto::EnumNumber(number) => {
            let known = field.kind().as_enum().map(words).unwrap_or_default();
            let entry = known.into_iter().find(|(_, candidate)| candidate == number);
            entry.map_or_else(|| number.to_string(), |(word, _)| word).into()
        }
        Proto::List(items) => items.iter().map(|item| from_field(field, item)).collect(),
        Proto::Map(entries) => {
            let mut object = Map::new();
            for (key, value) in entries {
                object.insert(key.as_str().unwrap_or_default().to_owned(), from_field(field, value));
            }
            object.into()
        }
        Proto::Message(message) => match wrapped(&message.descriptor()) {
            Some(inner) => from_field(&inner, &message.get_field(&inner)),
            None => from_message(message),
        },
        _ => Value::Null,
    }
}
