//! Diagnoses connection errors.
//!
//! The underlying libraries report bad frames, broken pipes and TLS alerts. The real cause is nearly always
//! one of a few: nothing is listening, the certificate is from another CA, or only one side uses TLS.

use std::{error::Error as StdError, io};

use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// The message for a connection that closed before the response arrived. Servers that require client
/// certificates do this to clients without one, often before the client can read the alert.
pub const CLOSED: &str = "it closed the connection before it answered";

/// The alerts with which a server rejects a client certificate.
const CLIENT_CERTIFICATE_ALERTS: [AlertDescription; 6] = [
    AlertDescription::CertificateRequired,
    AlertDescription::CertificateExpired,
    AlertDescription::UnknownCA,
    AlertDescription::BadCertificate,
    AlertDescription::CertificateUnknown,
    AlertDescription::DecryptError,
];

/// Describes the first recognized error in a source chain.
pub(crate) fn diagnose<'a>(causes: impl Iterator<Item = &'a (dyn StdError + 'static)>) -> Option<String> {
    let mut closed = false;
    for cause in causes {
        if let Some(message) = describe_cause(cause) {
            return Some(message);
        }
        closed |= is_disconnect(cause);
    }
    closed.then(|| CLOSED.to_owned())
}

fn describe_cause(cause: &(dyn StdError + 'static)) -> Option<String> {
    if let Some(error) = cause.downcast_ref::<TlsError>() {
        return Some(describe_tls_error(error));
    }
    if let Some(error) = cause.downcast_ref::<io::Error>() {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>());
        if let Some(message) =
            inner.map(describe_tls_error).or_else(|| describe_io_error(error).map(str::to_owned))
        {
            return Some(message);
        }
    }
    if let Some(alert) = parse_alert(&cause.to_string()) {
        return Some(describe_alert(alert));
    }
    // An HTTP/2 client misreads the first bytes of any other protocol as a frame length.
    cause.to_string().contains("frame with invalid size").then(|| {
        "it does not speak gRPC in plaintext: use https:// if it has TLS, or the right port".to_owned()
    })
}

fn describe_io_error(error: &io::Error) -> Option<&'static str> {
    let text = error.to_string();
    Some(match error.kind() {
        io::ErrorKind::ConnectionRefused => "nothing is listening there (connection refused)",
        io::ErrorKind::TimedOut => "it does not answer (connecting timed out)",
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => "there is no route to it",
        _ if text.starts_with("failed to lookup address") => "its name cannot be resolved",
        _ if text.contains("tls handshake eof") => {
            "it ended the TLS handshake: it may have no TLS (then use http://), or be shutting down"
        }
        _ => return None,
    })
}

/// Whether the error only indicates that the peer disconnected.
fn is_disconnect(cause: &(dyn StdError + 'static)) -> bool {
    let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
    let is_disconnect_kind = matches!(
        kind,
        Some(
            io::ErrorKind::BrokenPipe
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::UnexpectedEof
        )
    );
    is_disconnect_kind || cause.to_string() == "connection closed"
}

fn describe_tls_error(error: &TlsError) -> String {
    match error {
        TlsError::InvalidCertificate(certificate_error) => describe_certificate_error(certificate_error),
        TlsError::AlertReceived(alert) => describe_alert(*alert),
        TlsError::InvalidMessage(_) => "it does not speak TLS: use http://, or the right port".to_owned(),
        other => format!("TLS failed: {other}"),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not signed by the CA that was given".to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet; compare the clocks".to_owned()
        }
        CertificateError::NotValidForName => "its certificate is not for this address".to_owned(),
        CertificateError::NotValidForNameContext { presented, .. } => {
            format!("its certificate is not for this address, but for {}", presented.join(", "))
        }
        other => format!("its certificate cannot be used: {other}"),
    }
}

/// Parses a TLS alert from an error message, because h2 keeps only the text of the error that closed its
/// connection.
fn parse_alert(text: &str) -> Option<AlertDescription> {
    let alert_name = text.rsplit_once("received fatal alert: ")?.1;
    CLIENT_CERTIFICATE_ALERTS.into_iter().find(|alert| alert_name == format!("{alert:?}"))
}

fn describe_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => "it asks for a certificate, and none was given".to_owned(),
        AlertDescription::CertificateExpired => "the certificate that was given has expired".to_owned(),
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => {
            "it does not accept the certificate that was given, which its CA has not signed".to_owned()
        }
        other => format!("it refuses the connection by TLS alert {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diagnose_one(error: &(dyn StdError + 'static)) -> Option<String> {
        diagnose(std::iter::once(error))
    }

    #[test]
    fn common_causes_have_specific_messages() {
        let tls = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let invalid = rustls::InvalidMessage::InvalidContentType;
        for (error, expected) in [
            (io::ErrorKind::ConnectionRefused.into(), "nothing is listening there"),
            (tls(TlsError::InvalidCertificate(CertificateError::UnknownIssuer)), "not signed by the CA"),
            (tls(TlsError::InvalidCertificate(CertificateError::NotValidForName)), "not for this address"),
            (tls(TlsError::AlertReceived(AlertDescription::CertificateRequired)), "asks for a certificate"),
            (tls(TlsError::AlertReceived(AlertDescription::UnknownCA)), "its CA has not signed"),
            (tls(TlsError::InvalidMessage(invalid)), "does not speak TLS"),
            (io::Error::other("received fatal alert: CertificateRequired"), "asks for a certificate"),
            (io::Error::other("frame with invalid size"), "does not speak gRPC in plaintext"),
            (io::ErrorKind::BrokenPipe.into(), CLOSED),
        ] {
            let message = diagnose_one(&error).unwrap_or_default();
            assert!(message.contains(expected), "{error:?}: {message}");
        }
        assert_eq!(diagnose_one(&io::Error::other("something else")), None);
    }

    #[test]
    fn specific_cause_is_preferred_over_disconnect() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        let alert = TlsError::AlertReceived(AlertDescription::CertificateRequired);
        let causes: [&(dyn StdError + 'static); 2] = [&closed, &alert];
        assert!(
            diagnose(causes.into_iter()).is_some_and(|message| message.contains("asks for a certificate"))
        );
    }
}
