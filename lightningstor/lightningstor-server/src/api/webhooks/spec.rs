//! Validates the settings of a webhook. Errors never quote the URL or a secret.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Uri;
use lightningstor_proto::v1::PutWebhookRequest;
use photon_runtime::advice::invalid_field;
use tonic::Status;

use crate::{
    background::webhooks::{authorization, tls_config},
    metadata::webhooks::WebhookSecrets,
};

const NAME_BYTES_MAX: usize = 64;
const URL_BYTES_MAX: usize = 2_048;
const TOKEN_BYTES_MAX: usize = 4_096;
const CA_BYTES_MAX: usize = 64 << 10;
const SIGNING_KEY_BYTES: std::ops::RangeInclusive<usize> = 16..=256;
const DEFAULT_EVENTS_MAX: u64 = 100_000;
const EVENTS_MAX: u64 = 1_000_000;

/// The valid settings of a webhook.
pub(super) struct WebhookSpec {
    pub(super) url: Uri,
    pub(super) secrets: WebhookSecrets,
    pub(super) events_max: u64,
}

pub(super) fn check_name(field: &str, name: &str) -> Result<(), Status> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(invalid_field(
        field,
        format!("expected 1 to {NAME_BYTES_MAX} letters, digits, hyphens and underscores"),
    ))
}

impl WebhookSpec {
    pub(super) fn parse(request: &PutWebhookRequest) -> Result<Self, Status> {
        let PutWebhookRequest { name, url, token, signing_secret, ca_pem, pending_events_max, .. } = request;
        check_name("name", name)?;
        let parsed_url = parse_url(url).map_err(|description| invalid_field("url", description))?;
        if token.len() > TOKEN_BYTES_MAX || authorization(token).is_err() {
            return Err(invalid_field(
                "token",
                format!("expected one line of at most {TOKEN_BYTES_MAX} bytes"),
            ));
        }
        if ca_pem.len() > CA_BYTES_MAX {
            return Err(invalid_field("ca_pem", format!("expected at most {CA_BYTES_MAX} bytes")));
        }
        if !ca_pem.is_empty() {
            if parsed_url.scheme_str() != Some("https") {
                return Err(invalid_field("ca_pem", "requires an https URL"));
            }
            tls_config(ca_pem).map_err(|error| invalid_field("ca_pem", error))?;
        }
        let events_max = match *pending_events_max {
            0 => DEFAULT_EVENTS_MAX,
            limit @ ..=EVENTS_MAX => limit,
            _ => {
                return Err(invalid_field("pending_events_max", format!("expected at most {EVENTS_MAX}")));
            }
        };
        let signing_key = parse_signing_key(signing_secret)
            .map_err(|description| invalid_field("signing_secret", description))?;
        let secrets = WebhookSecrets { url: url.clone(), token: token.clone(), signing_key };
        Ok(Self { url: parsed_url, secrets, events_max })
    }

    /// The URL's scheme, host and port.
    pub(super) fn origin(&self) -> String {
        let authority = self.url.authority().map_or("", |authority| authority.as_str());
        format!("{}://{authority}", self.url.scheme_str().unwrap_or_default())
    }
}

fn parse_url(text: &str) -> Result<Uri, &'static str> {
    const EXPECTED: &str = "expected http://HOST/PATH or https://HOST/PATH, at most 2048 bytes";
    let url = text.parse::<Uri>().ok().filter(|_| text.len() <= URL_BYTES_MAX).ok_or(EXPECTED)?;
    let authority = url.authority().filter(|authority| !authority.host().is_empty()).ok_or(EXPECTED)?;
    if authority.as_str().contains('@') {
        return Err("cannot have a user name; use a token such as \"Basic …\" instead");
    }
    // `Uri` accepts a port that is out of range, and then reports none.
    let has_valid_port =
        authority.as_str() == authority.host() || authority.port_u16().is_some_and(|port| port > 0);
    match url.scheme_str() {
        Some("http" | "https") if has_valid_port => Ok(url),
        _ => Err(EXPECTED),
    }
}

fn parse_signing_key(secret: &str) -> Result<Vec<u8>, &'static str> {
    let key = match secret.strip_prefix("whsec_") {
        Some(encoded) => STANDARD.decode(encoded).map_err(|_invalid| "expected Base64 after whsec_")?,
        None => secret.as_bytes().to_vec(),
    };
    match secret.is_empty() || SIGNING_KEY_BYTES.contains(&key.len()) {
        true => Ok(key),
        false => Err("expected a key of 16 to 256 bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_needs_a_scheme_a_host_and_a_valid_port() {
        for valid in ["https://a.test", "HTTP://a.test:8080/b?c=d", "http://[2001:db8::1]:80/"] {
            parse_url(valid).unwrap();
        }
        for invalid in [
            "",
            "a.test/b",
            "ftp://a.test",
            "http://a:b@a.test",
            "http://a.test:99999",
            "http://:80",
            "http://a b",
        ] {
            assert!(parse_url(invalid).is_err(), "{invalid}");
        }
    }
}
