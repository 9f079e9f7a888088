//! Canonical query parameters, and detection of presigned URLs.

use crate::{
    AuthError, Fault,
    uri::{self, Part},
};

/// The signature parameters of a Version 4 presigned URL.
const SIGNATURE_PARAMETERS: [&str; 6] =
    ["X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-SignedHeaders", SIGNATURE];
const SIGNATURE: &str = "X-Amz-Signature";

/// The signature parameters of a Version 2 presigned URL.
const SIGNATURE_PARAMETERS_V2: [&str; 2] = ["AWSAccessKeyId", "Signature"];

/// Parameters, encoded and sorted.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// A parameter without `=` has an empty value. Empty segments are skipped.
    pub(crate) fn parse(raw: &str) -> Result<Self, AuthError> {
        let pairs = raw.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((uri::canonical(name, Part::Query)?, uri::canonical(value, Part::Query)?))
        });
        let mut pairs = pairs.collect::<Result<Vec<_>, AuthError>>()?;
        pairs.sort_unstable();
        Ok(Self(pairs))
    }

    /// The canonical query string: all parameters except the signature.
    pub(crate) fn canonical(&self) -> String {
        let signed = self.0.iter().filter(|(name, _)| name != SIGNATURE);
        let pairs: Vec<String> = signed.map(|(name, value)| format!("{name}={value}")).collect();
        pairs.join("&")
    }

    /// Whether any signature parameter is present, ignoring case. A partially signed request must not pass as
    /// anonymous.
    pub(crate) fn has_signature(&self) -> bool {
        self.contains_any(&SIGNATURE_PARAMETERS) || self.contains_any(&SIGNATURE_PARAMETERS_V2)
    }

    /// For a query that has a signature, true means that it is a Version 2 signature.
    pub(crate) fn lacks_v4_parameters(&self) -> bool {
        !self.contains_any(&SIGNATURE_PARAMETERS)
    }

    fn contains_any(&self, names: &[&str]) -> bool {
        self.0.iter().any(|(name, _)| names.iter().any(|other| name.eq_ignore_ascii_case(other)))
    }

    /// The value of a parameter that may appear at most once.
    pub(crate) fn single_value(&self, name: &'static str) -> Result<Option<String>, Fault> {
        let mut values = self.0.iter().filter(|(other, _)| other == name).map(|(_, value)| value);
        let Some(value) = values.next() else { return Ok(None) };
        // A value that is not UTF-8 becomes empty. Neither is a valid signature parameter.
        let text = uri::decode_value(value).unwrap_or_default();
        if values.next().is_some() { Err(Fault::Repeated(name)) } else { Ok(Some(text)) }
    }

    pub(crate) fn required(&self, name: &'static str) -> Result<String, Fault> {
        self.single_value(name)?.ok_or(Fault::Missing(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical(raw: &str) -> String {
        Query::parse(raw).unwrap().canonical()
    }

    #[test]
    fn parameters_sort_by_encoded_name_then_value() {
        assert_eq!(canonical("b=2&a=1&B&a=0&%C3%BC=u&&a-=x"), "%C3%BC=u&B=&a=0&a=1&a-=x&b=2");
        assert_eq!(canonical("prefix=a/b+c&X-Amz-Signature=00&x=="), "prefix=a%2Fb%20c&x=%3D");
        assert_eq!(canonical(""), "");
    }

    #[test]
    fn partial_signature_counts_as_signed() {
        for (raw, has_signature, lacks_v4) in [
            ("list-type=2", false, true),
            ("x-amz-signature=0", true, false),
            ("X%2DAmz-Expires=5", true, false),
            ("AWSAccessKeyId=a&Signature=b&Expires=1", true, true),
        ] {
            let query = Query::parse(raw).unwrap();
            assert_eq!(
                (query.has_signature(), query.lacks_v4_parameters()),
                (has_signature, lacks_v4),
                "{raw}"
            );
        }
        let query = Query::parse("X-Amz-Date=1&X-Amz-Date=2").unwrap();
        assert_eq!(query.single_value("X-Amz-Date"), Err(Fault::Repeated("X-Amz-Date")));
        assert_eq!(query.required("X-Amz-Expires"), Err(Fault::Missing("X-Amz-Expires")));
    }
}
