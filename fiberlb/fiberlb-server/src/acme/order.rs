//! Runs one ACME order to completion (RFC 8555 §7).
//!
//! What the next process would need is in the record before anything is done with it: the order and the key before the CA may sign, the
//! answers before the CA asks. So whoever takes over goes on where this one was, and no certificate comes for which there is no key.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use metadata_store::Version;
use photon_records::{Progress, unix_ms};
use uuid::Uuid;

use super::{ca::Ca, dns::DnsChallenges, error::OrderError, http::words, schedule::renewal_unix_ms};
use crate::{
    certificates::{Facts, Files, Key, Pair},
    editor::{EditError, Editor, NoteOrder, Step},
    machines::Machines,
    metadata::acme::{AcmeRecord, OrderRecord},
};

/// How long the machines have until all of them can answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// How often the CA is asked how far it is, and for how long. It may want to be asked less often.
const TIMEOUT: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(40));

/// An order that this process has claimed.
pub(super) struct OrderTask<'a> {
    pub(super) ca: &'a Ca,
    pub(super) dns: &'a DnsChallenges<'a>,
    pub(super) editor: &'a Editor,
    pub(super) machines: &'a Machines,
    pub(super) project: &'a str,
    pub(super) certificate: Uuid,
    pub(super) claim: Uuid,
}

impl OrderTask<'_> {
    /// Gets a certificate for these hosts from the CA, which `listeners` answer; returns the version since when the record has it.
    pub(super) async fn run(
        &self,
        acme: &AcmeRecord,
        listeners: BTreeSet<Uuid>,
    ) -> Result<Version, OrderError> {
        Box::pin(self.editor.authorize_order(self.project, acme)).await?;
        let account = self.ca.account(self.editor, self.project).await?;
        let (mut order, record, key) = self.begin(&account, acme).await?;
        let kind = if acme.uses_dns() { ChallengeType::Dns01 } else { ChallengeType::TlsAlpn01 };
        let answers = answers(&mut order, &kind).await?;
        let is_asked = !answers.is_empty();
        let pending = match acme.uses_dns() {
            true => OrderRecord { dns_challenges: self.dns.add(answers).await, ..record.clone() },
            false => OrderRecord { listeners, answers, ..record.clone() },
        };
        let version = self.note(Step::Asked(pending)).await?;
        if is_asked {
            match acme.uses_dns() {
                true => self.dns.publish().await?,
                false => self.until_answered(version).await?,
            }
            invite(&mut order, &kind).await?;
        }
        if order.state().status == OrderStatus::Pending
            && order.poll_ready(&TIMEOUT).await? != OrderStatus::Ready
        {
            return Err(reason(&mut order).await);
        }
        if order.state().status == OrderStatus::Ready {
            order.finalize_csr(&key.request(&acme.hosts)?).await?;
        }
        let signed = order.poll_certificate(&TIMEOUT).await?;
        self.keep(&signed, key, record.sealed_key).await
    }

    /// The order that another process has left, or a new one; with the key of the certificate.
    async fn begin(
        &self,
        account: &Account,
        acme: &AcmeRecord,
    ) -> Result<(Order, OrderRecord, Key), OrderError> {
        let left = acme.order.as_ref().filter(|order| order.directory == self.ca.directory);
        if let Some(record) = left
            && let Ok(key) = self.editor.vault().open(self.certificate, &record.sealed_key)
        {
            let found = match account.order(record.url.clone()).await.map_err(OrderError::from) {
                Ok(order) => Some(order),
                Err(order_error) if order_error.failure().is_refused => None,
                // It may have been signed already, and CAs count how often they sign for the same hosts.
                Err(order_error) => return Err(order_error),
            };
            if let Some(mut order) = found
                && order.state().status != OrderStatus::Invalid
            {
                return Ok((order, record.clone(), key));
            }
        }
        let key = Key::generate()?;
        let sealed_key = self.editor.vault().seal(self.certificate, &key)?;
        let hosts: Vec<_> = acme.hosts.iter().cloned().map(Identifier::Dns).collect();
        let order = account.new_order(&NewOrder::new(&hosts)).await?;
        let (directory, url) = (self.ca.directory.clone(), order.url().to_owned());
        Ok((order, OrderRecord { directory, url, sealed_key, ..OrderRecord::default() }, key))
    }

    /// Waits until every machine that counts would answer.
    async fn until_answered(&self, version: Version) -> Result<(), OrderError> {
        let progress = self.machines.wait_for(version, ANSWERED_WITHIN).await.map_err(EditError::from)?;
        match progress {
            Progress { machines: 0, .. } => Err(OrderError::NoMachine),
            Progress { waiting_for, .. } if waiting_for.is_empty() => Ok(()),
            Progress { waiting_for, .. } => Err(OrderError::Behind(waiting_for.join(", "))),
        }
    }

    /// Puts what the CA has signed into the record, if it can be shown.
    async fn keep(&self, signed: &str, key: Key, sealed_key: String) -> Result<Version, OrderError> {
        let (files, now_unix_ms) =
            (Files { certificate: Some(signed.as_bytes()), private_key: None }, unix_ms());
        let now_unix_s = i64::try_from(now_unix_ms / 1_000).unwrap_or(i64::MAX);
        let chain = Pair::new(files, Some(Pair { chain: Vec::new(), key }), now_unix_s)?.pem();
        let renewal_unix_ms = renewal_unix_ms(&Facts::read(&chain), now_unix_ms, rand::random());
        self.note(Step::Issued { chain, sealed_key, renewal_unix_ms }).await
    }

    /// Notes how far the order is, if it is still ours.
    async fn note(&self, step: Step) -> Result<Version, OrderError> {
        let change = NoteOrder { certificate: self.certificate, claim: self.claim, step };
        let (is_ours, version) = self.editor.order(self.project, &change).await?;
        if is_ours { Ok(version) } else { Err(OrderError::Lost) }
    }
}

/// What the CA wants to be answered, by hosts. It knows by itself which ones were ours just before.
async fn answers(order: &mut Order, kind: &ChallengeType) -> Result<BTreeMap<String, String>, OrderError> {
    let mut answers = BTreeMap::new();
    if order.state().status != OrderStatus::Pending {
        return Ok(answers);
    }
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let host = authorization.identifier().to_string();
        match authorization.status {
            AuthorizationStatus::Valid => continue,
            AuthorizationStatus::Pending => {}
            _ => return Err(OrderError::refused("an earlier authorization failed".to_owned()).about(&host)),
        }
        let Some(challenge) = authorization.challenge(kind.clone()) else {
            let why = if *kind == ChallengeType::Dns01 {
                "it does not offer the DNS-01 challenge"
            } else {
                "it does not offer the TLS-ALPN-01 challenge"
            };
            return Err(OrderError::refused(why.to_owned()).about(&host));
        };
        answers.insert(host, challenge.key_authorization().dns_value());
    }
    Ok(answers)
}

/// Has the CA ask for each host.
async fn invite(order: &mut Order, kind: &ChallengeType) -> Result<(), OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = authorization.identifier().to_string();
        // Whoever had the order before may have said so already, which some CAs do not take twice.
        if let Some(mut challenge) = authorization.challenge(kind.clone())
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await.map_err(|error| OrderError::from(error).about(&host))?;
        }
    }
    Ok(())
}

/// Why the CA does not sign. It says so where it has asked.
async fn reason(order: &mut Order) -> OrderError {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { continue };
        let problem = state.challenges.iter().find_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = problem {
            return OrderError::refused(words(problem)).about(&state.identifier().to_string());
        }
    }
    OrderError::refused("no reason given".to_owned())
}
