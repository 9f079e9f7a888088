//! XML response bodies that `s3s` cannot serialize the way AWS does. They replace the body that `s3s`
//! produces.

use http::Response;
use s3s::{
    S3Error, S3Response,
    xml::{SerResult, SerializeContent, Serializer},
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
