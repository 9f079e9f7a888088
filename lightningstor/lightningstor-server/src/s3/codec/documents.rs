//! XML response bodies that `s3s` cannot serialize the way AWS does. They replace the body that `s3s`
//! produces.

use http::Response;
use s3s::{
    S3Error, S3Response,
    xml::{SerResult, Serialize, SerializeContent, Serializer},
};

use super::OperationResult;

const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// A replacement response body, carried in the response's extensions.
#[derive(Debug, Clone)]
pub(in crate::s3) struct Document(Vec<u8>);

/// The XML serializer for additional elements.
pub(super) type Writer<'a> = Serializer<&'a mut Vec<u8>>;

impl Document {
    /// Replaces the response's body if its extensions hold a document.
    pub(in crate::s3) fn replace_body(response: &mut Response<s3s::Body>) {
        if let Some(Self(text)) = response.extensions_mut().remove() {
            *response.body_mut() = s3s::Body::from(text);
        }
    }
}

/// Builds a response whose root element `name` has the elements from `write_content`, in place of `output`.
pub(super) fn custom_response<T>(
    name: &str,
    output: T,
    write_content: impl FnOnce(&T, &mut Writer<'_>) -> SerResult,
) -> OperationResult<T> {
    let mut text = Vec::new();
    let mut writer = Serializer::new(&mut text);
    let content = |writer: &mut Writer<'_>| write_content(&output, writer);
    let result = writer.decl().and_then(|()| writer.element_with_ns(name, NAMESPACE, content));
    result.map_err(S3Error::internal_error)?;
    let mut response = S3Response::new(output);
    response.extensions.insert(Document(text));
    Ok(response)
}

/// Builds a response with the root element `name`, which contains the serialized `output` followed by the
/// elements from `write_extra`.
pub(super) fn xml_response<T: SerializeContent>(
    name: &str,
    output: T,
    write_extra: impl FnOnce(&mut Writer<'_>) -> SerResult,
) -> OperationResult<T> {
    custom_response(name, output, |output, writer| {
        output.serialize_content(writer)?;
        write_extra(writer)
    })
}

/// Serializes a response that has keys, whose control characters `s3s` would refuse. `remove_keys` leaves it the
/// fields that become headers.
pub(super) fn with_keys<T: Serialize>(
    mut response: S3Response<T>,
    remove_keys: impl FnOnce(&mut T),
) -> OperationResult<T> {
    let mut text = Vec::new();
    let mut writer = Serializer::new(&mut text);
    writer.decl().and_then(|()| response.output.serialize(&mut writer)).map_err(S3Error::internal_error)?;
    remove_keys(&mut response.output);
    response.extensions.insert(Document(text));
    Ok(response)
}

/// Like [`with_keys`], for an output of which no field becomes a header.
pub(super) fn listing<T: Serialize + Default>(output: T) -> OperationResult<T> {
    with_keys(S3Response::new(output), |output| *output = T::default())
}

/// Escapes the control characters that a message may quote, because `s3s` cannot serialize them.
pub(in crate::s3) fn printable(mut error: S3Error) -> S3Error {
    let is_refused = |character: char| character < ' ' && !matches!(character, '\t' | '\n' | '\r');
    if let Some(message) = error.message().filter(|message| message.contains(is_refused)) {
        let escape = |character: char| match is_refused(character) {
            true => character.escape_unicode().to_string(),
            false => character.to_string(),
        };
        error.set_message(message.chars().map(escape).collect::<String>());
    }
    error
}
