//! The signed parameters and headers of a presigned URL, and its string to sign.
//!
//! That string joins decoded values without escaping them. A value that could swallow the parameter or header
//! after it is therefore rejected.

use std::collections::BTreeMap;

use super::{ACCESS_KEY, SIGNATURE, V2Error};
use crate::{AuthError, AuthType, Fault, Request, decode_value, encode_value};

pub(super) const EXPIRES: &str = "Expires";

/// The parameters that Version 2 signs and that operations on objects and parts use.
const RESOURCE_PARAMETERS: [&str; 10] = [
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "uploadId",
    "uploads",
    "versionId",
];
const STANDARD_HEADERS: [&str; 2] = ["content-md5", "content-type"];
const AMZ_PREFIX: &str = "x-amz-";

/// Decoded values, sorted by name.
#[derive(Default)]
pub(super) struct Parameters {
    authentication: BTreeMap<String, String>,
    pub(super) resource: BTreeMap<String, String>,
    /// The signed headers, with lowercase names. botocore moves them into the query.
    pub(super) headers: BTreeMap<String, String>,
}

impl Parameters {
    pub(super) fn parse(request: &Request<'_>) -> Result<Self, V2Error> {
        let decode = |text: &str| decode_value(text).ok_or_else(|| AuthError::Uri { found: text.to_owned() });
        let mut parameters = Self::default();
        for pair in request.query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            parameters.add_parameter(decode(name)?, decode(value)?)?;
        }
        for (name, _) in request.headers {
            if is_signed_header(name) {
                let value = request.single_value(name)?.unwrap_or_default();
                parameters.add_header(name, value)?;
            }
        }
        Ok(parameters)
    }

    fn add_parameter(&mut self, name: String, value: String) -> Result<(), V2Error> {
        let values = match name.as_str() {
            ACCESS_KEY | SIGNATURE | EXPIRES => &mut self.authentication,
            name if RESOURCE_PARAMETERS.contains(&name) => &mut self.resource,
            name if is_signed_header(name) => return self.add_header(name, &value),
            _ => return Err(V2Error::Parameter(name)),
        };
        if values.contains_key(&name) || embeds_parameter(&value) {
            return Err(V2Error::Ambiguous(name));
        }
        values.insert(name, value);
        Ok(())
    }

    /// A header may also be in the query, with the same value.
    fn add_header(&mut self, name: &str, value: &str) -> Result<(), V2Error> {
        let name = name.to_ascii_lowercase();
        let value = value.trim_ascii();
        let has_separator = name.contains([':', '\n']) || value.contains('\n');
        let has_other_value = self.headers.get(&name).is_some_and(|other| other != value);
        if has_separator || has_other_value {
            return Err(V2Error::Ambiguous(name));
        }
        self.headers.insert(name, value.to_owned());
        Ok(())
    }

    /// Returns one of the three parameters of the signature.
    pub(super) fn required(&self, name: &'static str) -> Result<&str, AuthError> {
        let missing = AuthError::Malformed { auth: AuthType::Link, fault: Fault::Missing(name) };
        self.authentication.get(name).map(String::as_str).ok_or(missing)
    }

    /// The path is signed as it is sent, without normalization.
    pub(super) fn string_to_sign(&self, request: &Request<'_>) -> Result<String, AuthError> {
        let mut lines = vec![request.method.to_owned()];
        for name in STANDARD_HEADERS {
            lines.push(self.headers.get(name).cloned().unwrap_or_default());
        }
        lines.push(self.required(EXPIRES)?.to_owned());
        for (name, value) in &self.headers {
            if name.starts_with(AMZ_PREFIX) {
                lines.push(format!("{name}:{value}"));
            }
        }
        lines.push(self.join_resource(request.path, str::to_owned));
        Ok(lines.join("\n"))
    }

    /// The path and query without the signature and the headers.
    pub(super) fn target(&self, path: &str) -> String {
        self.join_resource(path, encode_value)
    }

    fn join_resource(&self, path: &str, encode: fn(&str) -> String) -> String {
        let mut text = path.to_owned();
        for (index, (name, value)) in self.resource.iter().enumerate() {
            text.push(if index == 0 { '?' } else { '&' });
            text.push_str(name);
            let is_flag = name == "uploads" && value.is_empty();
            if !is_flag {
                text.push('=');
                text.push_str(&encode(value));
            }
        }
        text
    }
}

fn is_signed_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.starts_with(AMZ_PREFIX) || STANDARD_HEADERS.contains(&name.as_str())
}

/// Whether a value such as `inline&versionId=7` is signed like two parameters.
fn embeds_parameter(value: &str) -> bool {
    value.split('&').skip(1).any(|pair| {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        RESOURCE_PARAMETERS.contains(&name)
    })
}
