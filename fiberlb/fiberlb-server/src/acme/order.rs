//! Runs one ACME order to completion (RFC 8555 §7).
//!
//! State is stored in the record before it is acted on: the order and the key before the CA can issue, and
//! the challenge responses before the CA validates. Another process can therefore resume the order, and no
//! certificate is issued whose key is lost.

use std::{collections::BTreeMap, mem, time::Duration};

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use metadata_store::Version;
use photon_records::{Progress, unix_ms};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    Responders, ca::Ca, dns::DnsChallenges, error::OrderError, http::describe_problem,
    schedule::renewal_unix_ms,
};
use crate::{
    certificates::{CertificateInfo, Files, Key, Pair},
    editor::{EditError, Editor, OrderStep, RecordOrderStep},
    metadata::acme::{AcmeRecord, Challenge, OrderRecord},
    nodes::NodeCache,
};

/// How long to wait for all nodes to serve the challenges.
const CHALLENGE_ROLLOUT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for the CA to finish validating a failed order's other hosts. A new order would inherit their pending
/// authorizations, and fail with them.
const FALLBACK_DELAY: Duration = Duration::from_secs(1);
/// How the order's status is polled. The CA may request longer intervals.
const POLL_POLICY: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(40));

/// An order that this process has claimed.
pub(super) struct OrderTask<'a> {
    pub(super) ca: &'a Ca,
    pub(super) dns: &'a DnsChallenges<'a>,
    pub(super) editor: &'a Editor,
    pub(super) nodes: &'a NodeCache,
    pub(super) responders: &'a Responders,
    pub(super) project: &'a str,
    pub(super) certificate: Uuid,
    pub(super) claim: Uuid,
}

impl OrderTask<'_> {
    /// Obtains a certificate for the hosts in `acme`, trying the next of `challenges` whenever the CA cannot
    /// validate a host. Returns the version at which the certificate was stored.
    pub(super) async fn run(
        &self,
        acme: &AcmeRecord,
        challenges: &[Challenge],
    ) -> Result<Version, OrderError> {
        Box::pin(self.editor.authorize_order(self.project, acme)).await?;
        let mut acme = acme.clone();
        let mut reasons = Vec::new();
        let mut has_asked_ca = false;
        for &challenge in challenges {
            if challenge == Challenge::Dns
                && let Err(status) = Box::pin(self.editor.authorize_dns01(self.project, &acme)).await
            {
                if challenges.len() == 1 {
                    return Err(EditError::from(status).into());
                }
                reasons.push(format!("{}: {}", challenge.name(), status.message()));
                continue;
            }
            if mem::replace(&mut has_asked_ca, true) {
                sleep(FALLBACK_DELAY).await;
            }
            match Box::pin(self.attempt(&acme, challenge)).await {
                Err(error @ OrderError::NotValidated { .. }) if challenges.len() > 1 => {
                    reasons.push(format!("{}: {error}", challenge.name()));
                    acme.order = None;
                }
                result => return result,
            }
        }
        if reasons.is_empty() {
            reasons.push("the project has no listener to serve the challenge".to_owned());
        }
        Err(OrderError::AllChallengesFailed(reasons.join("; ")))
    }

    async fn attempt(&self, acme: &AcmeRecord, challenge: Challenge) -> Result<Version, OrderError> {
        let account = self.ca.account(self.editor, self.project).await?;
        let (mut order, record, key) = self.resume_or_create(&account, acme).await?;
        let responses = challenge_responses(&mut order, challenge).await?;
        let has_challenges = !responses.is_empty();
        let mut pending = OrderRecord {
            // With the CA's cached authorizations, an order proves nothing about its challenge type.
            challenge: if has_challenges { Some(challenge) } else { record.challenge.or(acme.solved_by) },
            listeners: self.responders.listeners(challenge),
            answers: BTreeMap::new(),
            http_answers: BTreeMap::new(),
            ..record.clone()
        };
        let mut dns_records = Vec::new();
        match challenge {
            Challenge::TlsAlpn => pending.answers = responses,
            Challenge::Http => pending.http_answers = responses,
            Challenge::Dns => dns_records.extend(
                responses.into_iter().map(|(host, value)| (acme.dns_domain(&host).to_owned(), value)),
            ),
        }
        pending.dns_challenges = self.dns.add(dns_records).await;
        let version = self.record_step(OrderStep::Placed(pending)).await?;
        if has_challenges {
            match challenge {
                Challenge::Dns => self.dns.publish().await?,
                Challenge::TlsAlpn | Challenge::Http => self.wait_for_nodes(version).await?,
            }
            start_validation(&mut order, &challenge_type(challenge)).await?;
        }
        if order.state().status == OrderStatus::Pending {
            let polled = order.poll_ready(&POLL_POLICY).await;
            // Some CAs put the challenge's error on the order, which the library then returns.
            if order.state().status == OrderStatus::Invalid || polled? != OrderStatus::Ready {
                return Err(validation_error(&mut order).await);
            }
        }
        if order.state().status == OrderStatus::Ready {
            order.finalize_csr(&key.signing_request(&acme.ordered_hosts())?).await?;
        }
        let issued_pem = order.poll_certificate(&POLL_POLICY).await?;
        self.store_certificate(&issued_pem, key, record.sealed_key).await
    }

    /// Resumes an unfinished order or creates a new one. Also returns the certificate's private key.
    async fn resume_or_create(
        &self,
        account: &Account,
        acme: &AcmeRecord,
    ) -> Result<(Order, OrderRecord, Key), OrderError> {
        let unfinished = acme.order.as_ref().filter(|order| order.directory == self.ca.directory);
        if let Some(record) = unfinished
            && let Ok(key) = self.editor.vault().open(self.certificate, &record.sealed_key)
        {
            let resumed = match account.order(record.url.clone()).await.map_err(OrderError::from) {
                Ok(order) => Some(order),
                Err(order_error) if order_error.failure().is_refused => None,
                // Do not start a new order: this one may have been issued already, and CAs rate-limit
                // duplicate certificates.
                Err(order_error) => return Err(order_error),
            };
            if let Some(mut order) = resumed
                && order.state().status != OrderStatus::Invalid
            {
                return Ok((order, record.clone(), key));
            }
        }
        let key = Key::generate()?;
        let sealed_key = self.editor.vault().seal(self.certificate, &key)?;
        let hosts: Vec<_> = acme.ordered_hosts().into_iter().map(Identifier::Dns).collect();
        let order = account.new_order(&NewOrder::new(&hosts)).await?;
        let directory = self.ca.directory.clone();
        let url = order.url().to_owned();
        Ok((order, OrderRecord { directory, url, sealed_key, ..OrderRecord::default() }, key))
    }

    /// Waits until all live nodes have applied `version`, and so serve the challenges.
    async fn wait_for_nodes(&self, version: Version) -> Result<(), OrderError> {
        let progress =
            self.nodes.wait_for(version, CHALLENGE_ROLLOUT_TIMEOUT).await.map_err(EditError::from)?;
        match progress {
            Progress { machines: 0, .. } => Err(OrderError::NoNode),
            Progress { waiting_for, .. } if waiting_for.is_empty() => Ok(()),
            Progress { waiting_for, .. } => Err(OrderError::NodesLagging(waiting_for.join(", "))),
        }
    }

    /// Validates the issued certificate and stores it in the record.
    async fn store_certificate(
        &self,
        issued_pem: &str,
        key: Key,
        sealed_key: String,
    ) -> Result<Version, OrderError> {
        let files = Files { certificate: Some(issued_pem.as_bytes()), private_key: None };
        let now_unix_ms = unix_ms();
        let now_unix_s = i64::try_from(now_unix_ms / 1_000).unwrap_or(i64::MAX);
        let chain = Pair::new(files, Some(Pair { chain: Vec::new(), key }), now_unix_s)?.pem();
        let renewal_unix_ms =
            renewal_unix_ms(&CertificateInfo::from_pem(&chain), now_unix_ms, rand::random());
        self.record_step(OrderStep::Issued { chain, sealed_key, renewal_unix_ms }).await
    }

    /// Records the order's progress. Fails if this process has lost the claim.
    async fn record_step(&self, step: OrderStep) -> Result<Version, OrderError> {
        let change = RecordOrderStep { certificate: self.certificate, claim: self.claim, step };
        let (holds_claim, version) = self.editor.edit_order(self.project, &change).await?;
        if holds_claim { Ok(version) } else { Err(OrderError::ClaimLost) }
    }
}

fn challenge_type(challenge: Challenge) -> ChallengeType {
    match challenge {
        Challenge::TlsAlpn => ChallengeType::TlsAlpn01,
        Challenge::Http => ChallengeType::Http01,
        Challenge::Dns => ChallengeType::Dns01,
    }
}

/// The challenge response for each host that needs validation. Hosts with a valid authorization are skipped.
async fn challenge_responses(
    order: &mut Order,
    kind: Challenge,
) -> Result<BTreeMap<String, String>, OrderError> {
    let mut responses = BTreeMap::new();
    if order.state().status != OrderStatus::Pending {
        return Ok(responses);
    }
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let host = authorization.identifier().to_string();
        match authorization.status {
            AuthorizationStatus::Valid => continue,
            AuthorizationStatus::Pending => {}
            _ => {
                return Err(OrderError::refused("an earlier authorization failed".to_owned()).for_host(&host));
            }
        }
        let Some(challenge) = authorization.challenge(challenge_type(kind)) else {
            let reason = format!("it does not offer the {} challenge", kind.name());
            return Err(OrderError::NotValidated { host, reason });
        };
        let key_authorization = challenge.key_authorization();
        let response = match kind {
            Challenge::Http => key_authorization.as_str().to_owned(),
            Challenge::TlsAlpn | Challenge::Dns => key_authorization.dns_value(),
        };
        responses.insert(host, response);
    }
    Ok(responses)
}

/// Requests validation of each pending challenge.
async fn start_validation(order: &mut Order, kind: &ChallengeType) -> Result<(), OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = authorization.identifier().to_string();
        // A previous process may have requested it already, and some CAs reject a second request.
        if let Some(mut challenge) = authorization.challenge(kind.clone())
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await.map_err(|error| OrderError::from(error).for_host(&host))?;
        }
    }
    Ok(())
}

/// The reason why an order became invalid, which the CA reports on the failed challenge.
async fn validation_error(order: &mut Order) -> OrderError {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { continue };
        let problem = state.challenges.iter().find_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = problem {
            let host = state.identifier().to_string();
            return OrderError::NotValidated { host, reason: describe_problem(problem) };
        }
    }
    let reason = order.state().error.as_ref().map(describe_problem);
    OrderError::refused(reason.unwrap_or_else(|| "no reason given".to_owned()))
}
