//! The credential scope: service, region and date.

use std::{array, fmt};

use time::OffsetDateTime;

use crate::{Fault, timestamp};

/// The end of every scope of Signature Version 4.
const TERMINATOR: &str = "aws4_request";

/// Characters of an access key (AWS IAM, `AccessKey`).
const ACCESS_KEY_BYTES_MAX: usize = 128;

/// Where requests arrive. Signatures for other regions and services are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `us-east-1`
    pub region: String,
    /// `s3`
    pub service: String,
}

impl Endpoint {
    /// S3 in a region.
    pub fn s3(region: &str) -> Self {
        Self { region: region.to_owned(), service: "s3".to_owned() }
    }
}

/// What a [`SigningKey`](crate::SigningKey) is derived for. With the access key, it is what a cache of them goes by.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// `20130524`
    pub date: String,
    /// `us-east-1`
    pub region: String,
    /// `s3`
    pub service: String,
}

impl Scope {
    pub(crate) fn new(endpoint: &Endpoint, signed_at: OffsetDateTime) -> Self {
        let Endpoint { region, service } = endpoint.clone();
        Self { date: timestamp::print_date(signed_at), region, service }
    }

    /// The four texts that a signing key is derived from, one after the other.
    pub(crate) fn steps(&self) -> [&str; 4] {
        [&self.date, &self.region, &self.service, TERMINATOR]
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.steps().join("/"))
    }
}

/// Reads `<access key>/<date>/<region>/<service>/aws4_request`, which must be of this endpoint and of the day of signing.
///
/// Gives the access key and the scope.
pub(crate) fn parse_credential(
    found: &str,
    endpoint: &Endpoint,
    signed_at: OffsetDateTime,
) -> Result<(String, Scope), Fault> {
    let malformed = || Fault::Credential { found: found.to_owned() };
    let mut parts = found.split('/');
    let parts: [Option<&str>; 6] = array::from_fn(|_| parts.next());
    let [Some(access_key), Some(date), Some(region), Some(service), Some(TERMINATOR), None] = parts else {
        return Err(malformed());
    };
    let plain = !access_key.is_empty() && access_key.bytes().all(|byte| byte.is_ascii_graphic());
    if !plain || access_key.len() > ACCESS_KEY_BYTES_MAX {
        return Err(malformed());
    }
    let scope = Scope::new(endpoint, signed_at);
    if service != scope.service {
        return Err(Fault::Service { found: service.to_owned(), expected: scope.service });
    }
    if region != scope.region {
        return Err(Fault::Region { found: region.to_owned(), expected: scope.region });
    }
    if date != scope.date {
        return Err(Fault::Date { found: date.to_owned(), expected: scope.date });
    }
    Ok((access_key.to_owned(), scope))
}
