//! Diagnoses connection errors.
//!
//! The libraries below tell of frames, pipes and alerts. Nearly always one of a few things is behind that: nobody listens,
//! the certificate is of another CA, one side speaks TLS and the other does not.

use std::{error::Error as StdError, io};

use rustls::{AlertDescription, CertificateError, Error as TlsError};

/// A connection ended while an answer was expected. Who asks for certificates does that to callers that show none, often
/// before they can read why.
pub const CLOSED: &str = "it closed the connection before it answered";

/// What a server says of a caller's certificate.
const ALERTS: [AlertDescription; 6] = [
    AlertDescription::CertificateRequired,
    AlertDescription::CertificateExpired,
    AlertDescription::UnknownCA,
    AlertDescription::BadCertificate,
    AlertDescription::CertificateUnknown,
    AlertDescription::DecryptError,
];

/// What the first known one among the causes means.
pub(crate) fn problem<'a>(causes: impl Iterator<Item = &'a (dyn StdError + 'static)>) -> Option<String> {
    let mut closed = false;
    for cause in causes {
        if let Some(words) = known(cause) {
            return Some(words);
        }
        closed |= is_end(cause);
    }
    closed.then(|| CLOSED.to_owned())
}

fn known(cause: &(dyn StdError + 'static)) -> Option<String> {
    if let Some(error) = cause.downcast_ref::<TlsError>() {
        return Some(of_tls(error));
    }
    if let Some(error) = cause.downcast_ref::<io::Error>() {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>());
        if let Some(words) = inner.map(of_tls).or_else(|| of_io(error).map(str::to_owned)) {
            return Some(words);
        }
    }
    if let Some(alert) = told_alert(&cause.to_string()) {
        return Some(of_alert(alert));
    }
    // HTTP/2 reads the first bytes of whatever is not HTTP/2 as the length of a frame.
    cause.to_string().contains("frame with invalid size").then(|| {
        "it does not speak gRPC in plaintext: use https:// if it has TLS, or the right port".to_owned()
    })
}

fn of_io(error: &io::Error) -> Option<&'static str> {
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

/// Whether this says that the other side went away, and nothing else.
fn is_end(cause: &(dyn StdError + 'static)) -> bool {
    let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
    let by_kind = matches!(
        kind,
        Some(
            io::ErrorKind::BrokenPipe
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::UnexpectedEof
        )
    );
    by_kind || cause.to_string() == "connection closed"
}

fn of_tls(error: &TlsError) -> String {
    match error {
        TlsError::InvalidCertificate(wrong) => of_its_certificate(wrong),
        TlsError::AlertReceived(alert) => of_alert(*alert),
        TlsError::InvalidMessage(_) => "it does not speak TLS: use http://, or the right port".to_owned(),
        other => format!("TLS failed: {other}"),
    }
}

fn of_its_certificate(wrong: &CertificateError) -> String {
    match wrong {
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

/// HTTP/2 keeps nothing but the words of what ended its connection.
fn told_alert(text: &str) -> Option<AlertDescription> {
    let told = text.rsplit_once("received fatal alert: ")?.1;
    ALERTS.into_iter().find(|alert| told == format!("{alert:?}"))
}

fn of_alert(alert: AlertDescription) -> String {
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

    fn words(error: &(dyn StdError + 'static)) -> Option<String> {
        problem(std::iter::once(error))
    }

    #[test]
    fn each_common_cause_has_words_of_its_own() {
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
            let found = words(&error).unwrap_or_default();
            assert!(found.contains(expected), "{error:?}: {found}");
        }
        assert_eq!(words(&io::Error::other("something else")), None);
    }

    #[test]
    fn reason_behind_a_closed_connection_is_preferred() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        let alert = TlsError::AlertReceived(AlertDescription::CertificateRequired);
        let causes: [&(dyn StdError + 'static); 2] = [&closed, &alert];
        assert!(problem(causes.into_iter()).is_some_and(|words| words.contains("asks for a certificate")));
    }
}
