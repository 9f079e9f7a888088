//! Delivers a notification by SMTP. It never falls back from TLS to plaintext.

use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue, MimeVersion},
    },
    transport::smtp::{
        SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT,
        authentication::Credentials,
        client::{Certificate, CertificateStore, Tls, TlsParameters},
        extension::ClientId,
    },
};
use photon_runtime::machine;
use rustls::pki_types::DnsName;

use super::{
    channel::{BoxError, Channel},
    ledger::Event,
};

pub(super) async fn send(channel: &Channel, event: &Event) -> Result<(), BoxError> {
    let uri = channel.uri();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let mut parameters = TlsParameters::builder(host.to_owned());
    for certificate in channel.trusted() {
        let certificate = Certificate::from_der(certificate.to_vec())?;
        parameters = parameters.certificate_store(CertificateStore::None).add_root_certificate(certificate);
    }
    let (tls, default_port) = match uri.scheme_str() {
        Some("smtps") => (Tls::Wrapper(parameters.build()?), SUBMISSIONS_PORT),
        _ if channel.is_plain_mail() => (Tls::None, SMTP_PORT),
        _ => (Tls::Required(parameters.build()?), SUBMISSION_PORT),
    };
    let port = uri.port_u16().unwrap_or(default_port);
    // The builder is named for its default, which is to use no TLS.
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
    let sender = mailbox(&channel.from)?.email;
    let host_name = machine::host().unwrap_or_default();
    transport = transport.hello_name(hello_name(uri.path().trim_matches('/'), &host_name, sender.domain()));
    if !channel.user.is_empty() {
        transport = transport.credentials(Credentials::new(channel.user.clone(), channel.secret.clone()));
    }
    let message = compose(channel, event)?;
    // The error's text already includes its causes.
    transport.build::<Tokio1Executor>().send(message).await.map_err(|error| error.to_string())?;
    Ok(())
}

/// Chooses the name for EHLO. Many relays require a fully qualified one (RFC 5321 §2.3.5).
fn hello_name(configured: &str, host: &str, sender_domain: &str) -> ClientId {
    let is_qualified =
        |name: &&str| name.contains('.') && !name.ends_with(".localdomain") && !name.ends_with(".local");
    let qualified = [host, sender_domain].into_iter().filter(is_qualified);
    let mut names = [configured].into_iter().chain(qualified).chain([host]);
    let name = names.find(|name| DnsName::try_from(*name).is_ok() && !name.contains('_'));
    name.map(|name| ClientId::Domain(name.to_owned())).unwrap_or_default()
}

pub(super) fn compose(channel: &Channel, event: &Event) -> Result<Message, BoxError> {
    let from = mailbox(&channel.from)?;
    let domain = from.email.domain().to_owned();
    let mut message = Message::builder().from(from).subject(event.title());
    message = message.message_id(Some(format!("<{}@{domain}>", event.id)));
    for recipient in &channel.to {
        message = message.to(mailbox(recipient)?);
    }
    for (name, value) in [
        ("X-Photon-Event", &*event.event),
        ("X-Photon-Kind", &event.kind),
        ("Auto-Submitted", "auto-generated"),
    ] {
        message =
            message.raw_header(HeaderValue::new(HeaderName::new_from_ascii_str(name), value.to_owned()));
    }
    let advice = match event.event.as_str() {
        "began" => format!("Fix: {}", event.fix),
        "ended" => {
            message = message.in_reply_to(format!("<{}.began@{domain}>", event.incident));
            "This problem is resolved.".to_owned()
        }
        _ => "This is a test.".to_owned(),
    };
    let Event { subject, message: description, time, node, .. } = event;
    let body = format!("{subject}: {description}\n\n{advice}\n\nTime: {time}\nReported by: {node}\n");
    Ok(message.header(MimeVersion::default()).header(ContentType::TEXT_PLAIN).body(body)?)
}

pub(super) fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|_invalid| format!("{text:?} is not a mail address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hello_name_is_qualified_if_possible() {
        for (configured, host, sender_domain, expected) in [
            ("out.example.net", "n1.example.org", "example.org", "out.example.net"),
            ("", "n1.example.org", "example.org", "n1.example.org"),
            ("", "n1", "example.org", "example.org"),
            ("", "localhost.localdomain", "example.org", "example.org"),
            ("a/b", "my host.example.org", "example.org", "example.org"),
            ("", "n1", "localhost", "n1"),
        ] {
            assert_eq!(hello_name(configured, host, sender_domain).to_string(), expected);
        }
    }
}
