//! A destination of notifications, and its validation.

use std::{error::Error, fmt, time::Duration};

use http::Uri;
use photon_join_proto::cloud::AddChannelRequest;
use photon_runtime::{advice::invalid_field, errors::chain};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::Status;

use super::{
    ledger::{Event, one_line},
    mail, webhook,
};

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

const SEND_TIMEOUT: Duration = Duration::from_secs(15);
const FIELD_BYTES_MAX: usize = 2_048;
const CA_BYTES_MAX: usize = 16 << 10;
const RECIPIENTS_MAX: usize = 20;
const HEARTBEAT_PREFIX: &str = "heartbeat+";
const SCHEMES: [&str; 7] =
    ["http", "https", "smtp", "smtps", "smtp+plain", "heartbeat+http", "heartbeat+https"];

/// The fields have the meaning of those of [`AddChannelRequest`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Channel {
    url: String,
    pub(super) secret: String,
    ca: String,
    pub(super) from: String,
    pub(super) to: Vec<String>,
    pub(super) user: String,
    /// For a heartbeat, the ID of the cloud's activation record when it was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) activation: Option<String>,
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Channel({})", self.server())
    }
}

impl Channel {
    pub(super) fn new(request: AddChannelRequest) -> Result<Self, Status> {
        let AddChannelRequest { name, url, secret, ca, from, to, user } = request;
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        require(
            is_plain && (1..=63).contains(&name.len()),
            "name",
            "expected 1 to 63 letters, digits, - and _",
        )?;
        for (field, value) in
            [("url", &url), ("secret", &secret), ("from", &from), ("to", &to.concat()), ("user", &user)]
        {
            require(
                value.len() <= FIELD_BYTES_MAX,
                field,
                &format!("expected at most {FIELD_BYTES_MAX} bytes"),
            )?;
        }
        require(ca.len() <= CA_BYTES_MAX, "ca", &format!("expected at most {CA_BYTES_MAX} bytes"))?;
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        let channel = Self {
            url: format!("{}://{rest}", scheme.to_ascii_lowercase()),
            secret,
            ca,
            from,
            to,
            user,
            activation: None,
        };
        channel.validate()?;
        Ok(channel)
    }

    fn validate(&self) -> Result<(), Status> {
        let uri = self.uri();
        let host = uri.host().unwrap_or_default();
        let has_scheme = SCHEMES.contains(&self.scheme());
        require(
            has_scheme && !host.is_empty(),
            "url",
            &format!("expected {}:// and a host", SCHEMES.join("://, ")),
        )?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        require(!authority.contains('@'), "url", "it must not contain a user or password")?;
        require(authority == host || uri.port_u16().is_some(), "url", "expected a port of at most 65535")?;
        require(self.ca.is_empty() || !self.trusted().is_empty(), "ca", "expected certificates in PEM")?;
        require(!self.is_heartbeat() || self.secret.is_empty(), "secret", "a heartbeat is not signed")?;
        if !self.is_mail() {
            let is_unset = self.from.is_empty() && self.to.is_empty() && self.user.is_empty();
            return require(is_unset, "from", "needs an smtp:// or smtps:// URL, as do to and user");
        }
        let has_recipients = (1..=RECIPIENTS_MAX).contains(&self.to.len());
        require(has_recipients, "to", &format!("expected 1 to {RECIPIENTS_MAX} addresses"))?;
        require(
            self.user.is_empty() == self.secret.is_empty(),
            "user",
            "must be given together with a password",
        )?;
        let needs_tls = !self.user.is_empty() || !self.ca.is_empty();
        require(
            !(needs_tls && self.is_plain_mail()),
            "user",
            "needs TLS, as does ca: use smtp:// or smtps://",
        )?;
        let check =
            |field, text| mail::mailbox(text).map(drop).map_err(|defect| invalid_field(field, defect));
        check("from", &self.from)?;
        self.to.iter().try_for_each(|recipient| check("to", recipient))
    }

    fn is_mail(&self) -> bool {
        self.url.starts_with("smtp")
    }

    pub(super) fn is_plain_mail(&self) -> bool {
        self.scheme() == "smtp+plain"
    }

    pub(super) fn is_heartbeat(&self) -> bool {
        self.url.starts_with(HEARTBEAT_PREFIX)
    }

    fn scheme(&self) -> &str {
        self.url.split_once("://").unwrap_or_default().0
    }

    pub(super) fn uri(&self) -> Uri {
        self.url.trim_start_matches(HEARTBEAT_PREFIX).parse().unwrap_or_default()
    }

    /// Returns the URL without its path, which for many webhooks is the secret.
    pub(super) fn server(&self) -> String {
        let uri = self.uri();
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        format!("{}://{authority}", self.scheme())
    }

    /// Returns the channel's own CA certificates.
    pub(super) fn trusted(&self) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(self.ca.as_bytes()).map_while(Result::ok).collect()
    }

    /// Delivers an event. A heartbeat is called without it.
    pub(super) async fn send(&self, event: &Event) -> Result<(), String> {
        let attempt = Box::pin(async {
            if self.is_mail() {
                mail::send(self, event).await
            } else if self.is_heartbeat() {
                webhook::ping(self).await
            } else {
                webhook::send(self, event).await
            }
        });
        let reason = match timeout(SEND_TIMEOUT, attempt).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => chain(error.as_ref()).to_string(),
            Err(_elapsed) => format!("no answer within {} s", SEND_TIMEOUT.as_secs()),
        };
        Err(one_line(&format!("{}: {reason}", self.server())))
    }
}

fn require(condition: bool, field: &str, description: &str) -> Result<(), Status> {
    if condition { Ok(()) } else { Err(invalid_field(field, description)) }
}

#[cfg(test)]
mod tests {
    use photon_runtime::advice::ErrorDetail;

    use photon_join_proto::cloud::Problem;

    use super::{super::ledger::Ledger, *};

    fn webhook(url: &str) -> AddChannelRequest {
        AddChannelRequest { name: "ops".to_owned(), url: url.to_owned(), ..AddChannelRequest::default() }
    }

    fn mail_to(to: &str) -> AddChannelRequest {
        let from = "Cloud <cloud@example.org>".to_owned();
        AddChannelRequest { from, to: vec![to.to_owned()], ..webhook("SMTP://example.org") }
    }

    #[test]
    fn invalid_channel_is_refused_with_its_field() {
        for (request, field) in [
            (webhook("example.org/hook"), "url"),
            (webhook("file:///etc/passwd"), "url"),
            (webhook("https://user:password@example.org"), "url"),
            (webhook("https://example.org:70000"), "url"),
            (webhook("heartbeat+smtp://example.org"), "url"),
            (
                AddChannelRequest { secret: "key".to_owned(), ..webhook("heartbeat+https://example.org") },
                "secret",
            ),
            (
                AddChannelRequest {
                    url: "smtp+plain://example.org".to_owned(),
                    user: "cloud".to_owned(),
                    secret: "password".to_owned(),
                    ..mail_to("a@example.org")
                },
                "user",
            ),
            (webhook("smtp://example.org"), "to"),
            (mail_to("a@example.org\r\nBcc: b@example.org"), "to"),
            (AddChannelRequest { ca: "text".to_owned(), ..webhook("https://example.org") }, "ca"),
            (AddChannelRequest { name: "a/b".to_owned(), ..webhook("https://example.org") }, "name"),
        ] {
            let error = Channel::new(request).unwrap_err();
            assert_eq!(ErrorDetail::of(&error).field, field, "{error}");
        }
    }

    #[test]
    fn secret_path_is_not_shown() {
        let channel = Channel::new(webhook("HTTPS://[::1]:8443/secret?key=secret")).unwrap();
        assert_eq!(format!("{channel:?}"), "Channel(https://[::1]:8443)");
    }

    #[test]
    fn text_of_a_problem_adds_no_mail_header() {
        let text = "é\r\nBcc: b@example.org".to_owned();
        let problem =
            Problem { kind: text.clone(), subject: text.clone(), message: text, ..Problem::default() };
        let mut ledger = Ledger::default();
        ledger.observe(&[problem], |_| true, "a", 0);
        ledger.address(&["ops".to_owned()].into());
        let channel = Channel::new(mail_to("a@example.org")).unwrap();

        let message = mail::compose(&channel, &ledger.pending("ops")[0]).unwrap();

        assert!(!String::from_utf8(message.formatted()).unwrap().contains("\nBcc"));
    }
}
