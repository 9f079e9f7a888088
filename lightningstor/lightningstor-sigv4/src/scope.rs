//! The credential scope: service, region and date.

use std::{array, fmt};

use time::OffsetDateTime;

use crate::{Fault, timestamp};

/// The last component of every credential scope.
const TERMINATOR: &str = "aws4_request";

/// The maximum length of an access key ID (AWS IAM, `AccessKey`).
const ACCESS_KEY_BYTES_MAX: usize = 128;

/// The region of an [`Endpoint`] that accepts all. No real region has this name.
const ANY_REGION: &str = "*";
/// The maximum length of a region's name.
const REGION_BYTES_MAX: usize = 128;

/// The region and service of a server. Signatures for others are rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The region, such as `us-east-1`.
    pub region: String,
    /// The service, such as `s3`.
    pub service: String,
}

impl Endpoint {
    /// S3 in a region.
    pub fn s3(region: &str) -> Self {
        Self { region: region.to_owned(), service: "s3".to_owned() }
    }

    /// S3 in whichever region a request is signed for. It is only for verifying.
    pub fn s3_in_any_region() -> Self {
        Self::s3(ANY_REGION)
    }
}

/// The scope of a [`SigningKey`](crate::SigningKey). Together with the access key ID, it can serve as a cache
/// key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// The date, such as `20130524`.
    pub date: String,
    /// The region, such as `us-east-1`.
    pub region: String,
    /// The service, such as `s3`.
    pub service: String,
}

impl Scope {
    pub(crate) fn new(endpoint: &Endpoint, signed_at: OffsetDateTime) -> Self {
        let Endpoint { region, service } = endpoint.clone();
        Self { date: timestamp::print_date(signed_at), region, service }
    }

    /// The four inputs of key derivation, in order.
    pub(crate) fn components(&self) -> [&str; 4] {
        [&self.date, &self.region, &self.service, TERMINATOR]
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.components().join("/"))
    }
}

/// Whether `text` has the syntax of an access key ID.
pub(crate) fn is_access_key(text: &str) -> bool {
    let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
    is_printable && (1..=ACCESS_KEY_BYTES_MAX).contains(&text.len())
}

/// Parses `<access key>/<date>/<region>/<service>/aws4_request`, which must match this endpoint and the
/// signing date.
///
/// Returns the access key ID and the scope.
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
    if !is_access_key(access_key) {
        return Err(malformed());
    }
    if service != endpoint.service {
        return Err(Fault::Service { found: service.to_owned(), expected: endpoint.service.clone() });
    }
    if endpoint.region != ANY_REGION && region != endpoint.region {
        return Err(Fault::Region { found: region.to_owned(), expected: endpoint.region.clone() });
    }
    if region.len() > REGION_BYTES_MAX {
        return Err(malformed());
    }
    let signing_date = timestamp::print_date(signed_at);
    let scope = Scope { date: signing_date, region: region.to_owned(), service: service.to_owned() };
    if date != scope.date {
        return Err(Fault::Date { found: date.to_owned(), expected: scope.date });
    }
    Ok((access_key.to_owned(), scope))
}
