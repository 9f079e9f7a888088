//! Certificates that come from a CA: how far they are, and waiting for them.

use std::time::Duration;

use anyhow::Result;
use fiberlb_proto::v1::{Acme, AcmeSpec, Certificate, GetCertificateRequest};
use photon_runtime::operator::told;
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};

use super::{Session, Unserved, answer, called, change::Wait};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A CA takes some seconds. What takes longer comes without anybody who waits.
const AT_MOST: Duration = Duration::from_secs(120);
/// While an order is under way.
const ASKED: &str = "order in progress";

/// How a certificate comes from a CA, as the API has it.
#[derive(Debug, Serialize)]
pub(super) struct AcmeRow {
    dns_names: Vec<String>,
    pub(super) placeholder: bool,
    next_order_unix_ms: i64,
    failure: String,
}

impl From<Acme> for AcmeRow {
    fn from(acme: Acme) -> Self {
        Self {
            dns_names: acme.dns_names,
            placeholder: acme.placeholder,
            next_order_unix_ms: acme.next_order_unix_ms,
            failure: acme.failure,
        }
    }
}

impl AcmeRow {
    /// When there will be a new certificate, or why there is none.
    pub(super) fn renewal(&self, now: OffsetDateTime) -> String {
        let next = OffsetDateTime::from_unix_timestamp(self.next_order_unix_ms / 1_000).ok();
        let next = next.filter(|next| *next > now);
        match (self.failure.as_str(), next) {
            ("", Some(next)) => next.date().to_string(),
            ("", None) => ASKED.to_owned(),
            (failure, Some(next)) => {
                let (date, hour, minute) = (next.date(), next.hour(), next.minute());
                format!("{failure}; next attempt: {date} {hour:02}:{minute:02} UTC")
            }
            (failure, None) => failure.to_owned(),
        }
    }
}

/// What the API has for hosts that were typed, if any were.
pub(super) fn spec(dns_names: Vec<String>) -> Option<AcmeSpec> {
    (!dns_names.is_empty()).then_some(AcmeSpec { dns_names })
}

/// What has come of an order, or why it fails; `None`: nothing yet. `before` is the fingerprint of the certificate that was there.
fn outcome(certificate: &Certificate, before: &str) -> Option<Result<(), String>> {
    // Somebody has brought one meanwhile.
    let Some(acme) = &certificate.acme else { return Some(Ok(())) };
    if !acme.failure.is_empty() {
        return Some(Err(AcmeRow::from(acme.clone()).renewal(OffsetDateTime::now_utc())));
    }
    (!acme.placeholder && certificate.fingerprint != before).then_some(Ok(()))
}

impl Session {
    /// A certificate.
    ///
    /// # Errors
    /// The call's status.
    pub(super) async fn certificate(&self, named: &str) -> Result<Certificate> {
        let request = GetCertificateRequest { project: self.project(), certificate: named.to_owned() };
        let found = self.client.certificates().get_certificate(self.request(request)).await;
        answer(found, || format!("certificate {named} cannot be shown"))
    }

    /// Waits until a CA has signed a certificate, in place of the one with the fingerprint `before`, and every machine shows it; returns what
    /// there is then, and [`Unserved`] if that is not what was ordered.
    ///
    /// # Errors
    /// The call's status.
    pub(super) async fn until_issued(&self, named: &str, before: &str) -> Result<(Certificate, Result<()>)> {
        let words = || "waiting for the CA to issue the certificate".to_owned();
        let looked = timeout(AT_MOST, told(self.look_at_order(named, before), words));
        let (found, outcome) = match looked.await {
            Ok(looked) => looked?,
            Err(_elapsed) => {
                let why = format!("the CA did not issue it within {} s", AT_MOST.as_secs());
                (self.certificate(named).await?, Err(why))
            }
        };
        let Err(why) = outcome else {
            self.until_served(found.version, &Wait { no_wait: false }).await?;
            return Ok((found, Ok(())));
        };
        let (name, next) = (called(&found.name, &found.id), self.next_step(&found));
        let unserved = Unserved(format!("certificate {name} was ordered, but {why}{next}"));
        Ok((found, Err(unserved.into())))
    }

    /// What to type if the next attempt is too late.
    fn next_step(&self, certificate: &Certificate) -> String {
        let now_unix_ms = OffsetDateTime::now_utc().unix_timestamp().saturating_mul(1_000);
        let later = certificate.acme.as_ref().filter(|acme| acme.next_order_unix_ms > now_unix_ms);
        let Some(acme) = later else { return String::new() };
        let (name, hosts) = (called(&certificate.name, &certificate.id), acme.dns_names.join(","));
        format!("; to retry now: {}", self.command(&["certificate", "update", &name, "--acme", &hosts]))
    }

    async fn look_at_order(&self, named: &str, before: &str) -> Result<(Certificate, Result<(), String>)> {
        loop {
            let found = self.certificate(named).await?;
            if let Some(outcome) = outcome(&found, before) {
                return Ok((found, outcome));
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_ends_with_another_certificate_or_a_reason() {
        let certificate = |placeholder: bool, failure: &str| {
            let acme = Acme { placeholder, failure: failure.to_owned(), ..Acme::default() };
            Certificate { fingerprint: "new".to_owned(), acme: Some(acme), ..Certificate::default() }
        };
        assert_eq!(outcome(&certificate(true, ""), ""), None);
        assert_eq!(outcome(&certificate(false, ""), "new"), None);
        assert_eq!(outcome(&certificate(false, ""), "old"), Some(Ok(())));
        assert_eq!(outcome(&certificate(true, "no"), ""), Some(Err("no".to_owned())));
        assert_eq!(outcome(&Certificate::default(), ""), Some(Ok(())));
    }

    #[test]
    fn renewal_is_a_day_or_a_reason() {
        let now = OffsetDateTime::from_unix_timestamp(1_800_000_000).unwrap();
        let renewal = |next_unix_s: i64, failure: &str| {
            let row = AcmeRow {
                dns_names: Vec::new(),
                placeholder: false,
                next_order_unix_ms: next_unix_s * 1_000,
                failure: failure.to_owned(),
            };
            row.renewal(now)
        };
        assert_eq!(renewal(1_800_086_400, ""), "2027-01-16");
        assert_eq!(renewal(1_800_000_000, ""), ASKED);
        assert_eq!(renewal(1_800_000_600, "no"), "no; next attempt: 2027-01-15 08:10 UTC");
        assert_eq!(renewal(0, "no"), "no");
    }
}
