//! Delivers a notification by SMTP, always over TLS.

use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue, MimeVersion},
    },
    transport::smtp::{
        SUBMISSION_PORT, SUBMISSIONS_PORT,
        authentication::Credentials,
        client::{Certificate, CertificateStore, Tls, TlsParameters},
    },
};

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
        _ => (Tls::Required(parameters.build()?), SUBMISSION_PORT),
    };
    let port = uri.port_u16().unwrap_or(default_port);
    // The builder is named for its default, which is to use no TLS.
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
    if !channel.user.is_empty() {
        transport = transport.credentials(Credentials::new(channel.user.clone(), channel.secret.clone()));
    }
    let message = compose(channel, event)?;
    // The error's text already includes its causes.
    transport.build::<Tokio1Executor>().send(message).await.map_err(|error| error.to_string())?;
    Ok(())
}

pub(super) fn compose(channel: &Channel, event: &Event) -> Result<Message, BoxError> {
    let from = mailbox("from", &channel.from)?;
    let domain = from.email.domain().to_owned();
    let mut message = Message::builder().from(from).subject(event.title());
    message = message.message_id(Some(format!("<{}@{domain}>", event.id)));
    for recipient in &channel.to {
        message = message.to(mailbox("to", recipient)?);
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

fn mailbox(field: &str, text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|_invalid| format!("{field}: {text:?} is not a mail address"))
}
