//! ACME certificates: order status, and waiting for issuance.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{Acme, AcmeChallenge, AcmeSpec, Certificate, GetCertificateRequest};
use photon_runtime::operator::with_progress;
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};

use super::{NotApplied, Session, change::Wait, check_response, name_or_id};
use crate::failure::Misuse;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Issuance normally takes seconds. A slower order continues in the background.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(120);
const ORDER_IN_PROGRESS: &str = "order in progress";

/// The ACME state of a certificate, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct AcmeRow {
    dns_names: Vec<String>,
    pub(super) placeholder: bool,
    next_order_unix_ms: i64,
    failure: String,
    challenge: &'static str,
    dns_alias: String,
    pub(super) directory: String,
}

/// How the CA validates the host names.
#[derive(Debug, Default, Args)]
pub(crate) struct ChallengeArgs {
    /// How the CA validates the names. Default: auto, which tries each type that is possible.
    #[arg(long, value_enum, ignore_case = true, value_name = "TYPE")]
    acme_challenge: Option<Challenge>,
    /// Validate by DNS-01 in this `photon dns` domain, for names whose zones are elsewhere. Each needs a CNAME
    /// from _acme-challenge.NAME to _acme-challenge.DOMAIN.
    #[arg(long, value_name = "DOMAIN")]
    acme_dns_alias: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Challenge {
    Auto,
    #[value(name = "tls-alpn-01", alias = "tls-alpn")]
    TlsAlpn,
    #[value(name = "http-01", alias = "http")]
    Http,
    #[value(name = "dns-01", alias = "dns")]
    Dns,
}

impl From<Acme> for AcmeRow {
    fn from(acme: Acme) -> Self {
        Self {
            challenge: acme.challenge().as_str_name().trim_start_matches("ACME_CHALLENGE_"),
            dns_alias: acme.dns_alias,
            directory: acme.directory,
            dns_names: acme.dns_names,
            placeholder: acme.placeholder,
            next_order_unix_ms: acme.next_order_unix_ms,
            failure: acme.failure,
        }
    }
}

impl AcmeRow {
    /// Formats the next renewal date, or the reason why the last order failed.
    pub(super) fn renewal(&self, now: OffsetDateTime) -> String {
        let next = OffsetDateTime::from_unix_timestamp(self.next_order_unix_ms / 1_000).ok();
        let next = next.filter(|next| *next > now);
        match (self.failure.as_str(), next) {
            ("", Some(next)) => next.date().to_string(),
            ("", None) => ORDER_IN_PROGRESS.to_owned(),
            (failure, Some(next)) => {
                let date = next.date();
                let hour = next.hour();
                let minute = next.minute();
                format!("{failure}; next attempt: {date} {hour:02}:{minute:02} UTC")
            }
            (failure, None) => failure.to_owned(),
        }
    }
}

impl ChallengeArgs {
    pub(super) fn is_given(&self) -> bool {
        self.acme_challenge.is_some() || self.acme_dns_alias.is_some()
    }

    /// Fails if the server would silently ignore these options.
    pub(super) async fn ensure_supported(&self, session: &Session) -> Result<()> {
        if self.is_given() { session.ensure_server_knows("choosing a challenge").await } else { Ok(()) }
    }

    /// Returns the ACME spec for these host names, or `None` if the list is empty.
    pub(super) fn spec(self, dns_names: Vec<String>) -> Result<Option<AcmeSpec>> {
        if dns_names.is_empty() && self.is_given() {
            let message = "--acme-challenge and --acme-dns-alias apply only when a certificate is ordered";
            return Err(Misuse(message.to_owned()).into());
        }
        Ok((!dns_names.is_empty()).then(|| AcmeSpec { dns_names, ..self.order() }))
    }

    /// Returns an ACME spec without host names.
    pub(super) fn order(self) -> AcmeSpec {
        let challenge = match self.acme_challenge {
            None | Some(Challenge::Auto) => AcmeChallenge::Unspecified,
            Some(Challenge::TlsAlpn) => AcmeChallenge::TlsAlpn01,
            Some(Challenge::Http) => AcmeChallenge::Http01,
            Some(Challenge::Dns) => AcmeChallenge::Dns01,
        };
        let dns_alias = self.acme_dns_alias.unwrap_or_default();
        AcmeSpec { dns_names: Vec::new(), challenge: challenge.into(), dns_alias }
    }
}

/// Returns the result of an order, or `None` while it is pending. `old_fingerprint` identifies the
/// certificate being replaced.
fn order_outcome(certificate: &Certificate, old_fingerprint: &str) -> Option<Result<(), String>> {
    // A certificate was uploaded in the meantime, replacing the ACME one.
    let Some(acme) = &certificate.acme else { return Some(Ok(())) };
    if !acme.failure.is_empty() {
        return Some(Err(AcmeRow::from(acme.clone()).renewal(OffsetDateTime::now_utc())));
    }
    (!acme.placeholder && certificate.fingerprint != old_fingerprint).then_some(Ok(()))
}

impl Session {
    /// Fetches a certificate by name or ID.
    pub(super) async fn certificate(&self, name_or_id: &str) -> Result<Certificate> {
        let request = GetCertificateRequest { project: self.project(), certificate: name_or_id.to_owned() };
        let response = self.client.certificates().get_certificate(self.request(request)).await;
        check_response(response, || format!("certificate {name_or_id} cannot be shown"))
    }

    /// Waits until the CA has issued a certificate other than `old_fingerprint` and every node serves it.
    /// Returns the current certificate and the order's result, which is [`NotApplied`] if it failed or timed
    /// out.
    pub(crate) async fn wait_until_issued(
        &self,
        reference: &str,
        old_fingerprint: &str,
    ) -> Result<(Certificate, Result<()>)> {
        let progress_message = || "waiting for the CA to issue the certificate".to_owned();
        let poll = timeout(
            ISSUE_TIMEOUT,
            with_progress(self.poll_order(reference, old_fingerprint), progress_message),
        );
        let (certificate, outcome) = match poll.await {
            Ok(result) => result?,
            Err(_elapsed) => {
                let reason = format!("the CA did not issue it within {} s", ISSUE_TIMEOUT.as_secs());
                (self.certificate(reference).await?, Err(reason))
            }
        };
        let Err(reason) = outcome else {
            self.wait_until_applied(certificate.version, &Wait { no_wait: false }).await?;
            return Ok((certificate, Ok(())));
        };
        let name = name_or_id(&certificate.name, &certificate.id);
        let hint = self.retry_hint(&certificate);
        let unserved = NotApplied(format!("certificate {name} was ordered, but {reason}{hint}"));
        Ok((certificate, Err(unserved.into())))
    }

    /// Returns a hint on how to retry immediately, if the next attempt is scheduled for later.
    fn retry_hint(&self, certificate: &Certificate) -> String {
        let now_unix_ms = OffsetDateTime::now_utc().unix_timestamp().saturating_mul(1_000);
        let deferred_order = certificate.acme.as_ref().filter(|acme| acme.next_order_unix_ms > now_unix_ms);
        let Some(acme) = deferred_order else { return String::new() };
        let name = name_or_id(&certificate.name, &certificate.id);
        let hosts = acme.dns_names.join(",");
        format!("; to retry now: {}", self.command(&["certificate", "update", &name, "--acme", &hosts]))
    }

    async fn poll_order(
        &self,
        name_or_id: &str,
        old_fingerprint: &str,
    ) -> Result<(Certificate, Result<(), String>)> {
        loop {
            let certificate = self.certificate(name_or_id).await?;
            if let Some(outcome) = order_outcome(&certificate, old_fingerprint) {
                return Ok((certificate, outcome));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_completes_on_new_fingerprint_or_failure() {
        let certificate = |placeholder: bool, failure: &str| {
            let acme = Acme { placeholder, failure: failure.to_owned(), ..Acme::default() };
            Certificate { fingerprint: "new".to_owned(), acme: Some(acme), ..Certificate::default() }
        };
        assert_eq!(order_outcome(&certificate(true, ""), ""), None);
        assert_eq!(order_outcome(&certificate(false, ""), "new"), None);
        assert_eq!(order_outcome(&certificate(false, ""), "old"), Some(Ok(())));
        assert_eq!(order_outcome(&certificate(true, "no"), ""), Some(Err("no".to_owned())));
        assert_eq!(order_outcome(&Certificate::default(), ""), Some(Ok(())));
    }

    #[test]
    fn renewal_shows_date_or_failure() {
        let now = OffsetDateTime::from_unix_timestamp(1_800_000_000).unwrap();
        let renewal = |next_unix_s: i64, failure: &str| {
            let row = AcmeRow {
                dns_names: Vec::new(),
                placeholder: false,
                next_order_unix_ms: next_unix_s * 1_000,
                failure: failure.to_owned(),
                challenge: "",
                dns_alias: String::new(),
                directory: String::new(),
            };
            row.renewal(now)
        };
        assert_eq!(renewal(1_800_086_400, ""), "2027-01-16");
        assert_eq!(renewal(1_800_000_000, ""), ORDER_IN_PROGRESS);
        assert_eq!(renewal(1_800_000_600, "no"), "no; next attempt: 2027-01-15 08:10 UTC");
        assert_eq!(renewal(0, "no"), "no");
    }
}
