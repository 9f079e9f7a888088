//! The primary server role: authenticates a message by TSIG and dispatches it to transfers, updates or the
//! query path.
//!
//! Keys belong to one zone, and nothing is transferred or updated without one.

mod activity;
mod audit;
pub(crate) mod lag;
pub(crate) mod notify;
pub(crate) mod replays;
mod transfer;
mod update;

use std::{iter, net::IpAddr, sync::Arc};

use flashdns_core::{
    Name, Transport,
    message::{Message, Rcode, opcode},
    rtype,
    tsig::{self, Session},
};
use photon_projects::ownership::OwnerState;
use photon_runtime::{Budget, BudgetPermit, audit::AuditLog, errors::chain};
use tokio::sync::Semaphore;

use self::{
    activity::{Activity, Outcome},
    replays::{Replays, UpdateId},
};
use crate::{
    clock,
    editor::Editor,
    metadata::settings::TsigKey,
    responder::Responder,
    secrets::Secrets,
    served_zones::{Directory, ServedZone},
    serving_status::ServingStatus,
};

/// Maximum number of concurrent outgoing transfers. Further ones wait.
const TRANSFERS_MAX: usize = 16;
/// Maximum number of concurrent updates. Further ones get SERVFAIL, so that a slow store does not block other
/// signed messages.
const UPDATES_MAX: usize = 128;
/// One project's share of the concurrent transfers and updates. Further ones get SERVFAIL.
const PROJECT_TRANSFERS_MAX: usize = TRANSFERS_MAX / 4;
const PROJECT_UPDATES_MAX: usize = UPDATES_MAX / 4;

/// The messages of one response, encoded on demand.
type Responses = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// The state that the DNS listeners and the API share.
#[derive(Debug, Clone)]
pub(crate) struct Primary {
    pub(crate) responder: Responder,
    pub(crate) directory: Directory,
    pub(crate) secrets: Secrets,
    pub(crate) editor: Editor,
    pub(crate) status: ServingStatus,
    pub(crate) activity: Activity,
    pub(crate) audit_log: Option<AuditLog>,
    replays: Replays,
    transfers: Arc<Semaphore>,
    updates: Arc<Semaphore>,
    project_transfers: Budget,
    project_updates: Budget,
}

/// The reason why a user's key allows neither transfers nor updates.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Suspension {
    #[error("the key is suspended, because its owner's access has ended")]
    AccessEnded,
    #[error("the key's owner cannot be checked yet")]
    UsersNotLoaded,
}

impl Suspension {
    fn rcode(self) -> Rcode {
        match self {
            Self::AccessEnded => Rcode::Refused,
            Self::UsersNotLoaded => Rcode::ServFail,
        }
    }
}

fn single_response(message: &Message) -> Responses {
    Box::new(iter::once(message.encode()))
}

/// Acquires a permit from the budget of the zone's project. The operator's zones need none.
fn project_permit(
    budget: &Budget,
    zone: &ServedZone,
    limit: usize,
) -> Result<Option<BudgetPermit<String>>, Rcode> {
    zone.project()
        .map(|project| budget.try_acquire(project.to_owned(), limit).ok_or(Rcode::ServFail))
        .transpose()
}

impl Primary {
    pub(crate) fn new(responder: Responder, secrets: Secrets, editor: Editor) -> Primary {
        let transfers = Arc::new(Semaphore::new(TRANSFERS_MAX));
        let updates = Arc::new(Semaphore::new(UPDATES_MAX));
        Primary {
            responder,
            directory: Directory::default(),
            secrets,
            editor,
            status: ServingStatus::new(),
            activity: Activity::default(),
            audit_log: None,
            replays: Replays::default(),
            transfers,
            updates,
            project_transfers: Budget::default(),
            project_updates: Budget::default(),
        }
    }

    /// Responds to a message that the query path deferred.
    pub(crate) async fn respond(&self, wire: &[u8], client: IpAddr, transport: Transport) -> Responses {
        let parsed = Message::parse(wire).and_then(|request| Some((request.question.clone()?, request)));
        let Some((question, request)) = parsed else {
            return single_response(
                &Message::parse_header(wire).unwrap_or_default().response(Rcode::FormErr),
            );
        };
        let Some(key_name) = tsig::key_name(&request) else {
            return self.refuse(&request, client, Rcode::Refused, "it has no TSIG key");
        };
        let zone_and_key = self.find_key(&question.owner, key_name);
        let secret = match zone_and_key.as_ref().map(|(_, key)| self.secrets.open_tsig(key)).transpose() {
            Ok(secret) => secret,
            Err(error) => {
                tracing::warn!(key = %key_name, error = %chain(&error), "could not use a TSIG key");
                return single_response(&request.response(Rcode::ServFail));
            }
        };
        let mut session = match Session::accept(secret, wire, &request, clock::unix_s()) {
            Ok(session) => session,
            Err((error, response)) => {
                self.activity.tsig_failures.inc();
                self.record_refusal(&request, client, &error.to_string());
                return Box::new(iter::once(response));
            }
        };
        let zone_and_key = zone_and_key.filter(|(zone, _)| {
            question.owner == *zone.current.zone.name() && question.class == rtype::CLASS_IN
        });
        let suspension = zone_and_key.as_ref().and_then(|(_, key)| self.suspension(key));
        let responses = match (request.opcode(), question.rtype, zone_and_key) {
            (opcode::UPDATE, rtype::SOA, Some((zone, key))) => {
                let id = UpdateId::new(session.last_mac());
                single_response(&request.response(self.update(&zone, &key, &request, id, client).await))
            }
            (opcode::UPDATE, _, Some(_)) => self.refuse(&request, client, Rcode::FormErr, "it is malformed"),
            (_, rtype::AXFR | rtype::IXFR, _) if let Some(suspension) = suspension => {
                self.refuse(&request, client, suspension.rcode(), &suspension.to_string())
            }
            (_, rtype::AXFR | rtype::IXFR, Some((zone, key))) if key.transfer => {
                match self.transfer(&zone, &request, client, transport).await {
                    Ok(responses) => {
                        self.activity.transfers.count(Outcome::Ok);
                        responses
                    }
                    Err(Rcode::ServFail) => {
                        self.activity.transfers.count(Outcome::Failed);
                        single_response(&request.response(Rcode::ServFail))
                    }
                    Err(rcode) => self.refuse(&request, client, rcode, "it is malformed"),
                }
            }
            (_, rtype::AXFR | rtype::IXFR, Some(_)) => {
                self.refuse(&request, client, Rcode::Refused, "the key does not allow transfers")
            }
            (opcode::UPDATE, ..) | (_, rtype::AXFR | rtype::IXFR, _) => {
                self.refuse(&request, client, Rcode::NotAuth, "the key belongs to another zone")
            }
            _ => self.query(&request, client, transport, session.overhead()),
        };
        Box::new(responses.map(move |mut response| {
            session.sign(&mut response, clock::unix_s());
            response
        }))
    }

    fn suspension(&self, key: &TsigKey) -> Option<Suspension> {
        match self.editor.projects.as_ref()?.owner_state(key.ownership.as_ref()?) {
            OwnerState::Unknown => Some(Suspension::UsersNotLoaded),
            state => (!state.is_valid()).then_some(Suspension::AccessEnded),
        }
    }

    fn refuse(&self, request: &Message, client: IpAddr, rcode: Rcode, reason: &str) -> Responses {
        self.record_refusal(request, client, reason);
        single_response(&request.response(rcode))
    }

    /// Counts and logs a refused message (RFC 8945 §5.2).
    fn record_refusal(&self, request: &Message, client: IpAddr, reason: &str) {
        let Some(question) = &request.question else { return };
        let kind = match (request.opcode(), question.rtype) {
            (opcode::UPDATE, _) => {
                self.activity.updates.count(Outcome::Refused);
                "update"
            }
            (_, rtype::AXFR | rtype::IXFR) => {
                self.activity.transfers.count(Outcome::Refused);
                "transfer"
            }
            _ => "query",
        };
        if self.activity.may_log() {
            let key = tsig::key_name(request).map(Name::to_string).unwrap_or_default();
            tracing::warn!(zone = %question.owner, %client, key, reason, "{kind} refused");
        }
    }

    /// The key of this name in the closest enclosing zone that has one.
    fn find_key(&self, owner: &Name, key: &Name) -> Option<(Arc<ServedZone>, TsigKey)> {
        let key = key.to_string();
        iter::successors(Some(owner.clone()), Name::parent).find_map(|name| {
            let zone = self.directory.get(&name)?;
            let key = zone.current.settings.tsig_key(&key)?.clone();
            Some((zone, key))
        })
    }

    /// Answers an ordinary query, such as a secondary's for the SOA, leaving space for the TSIG record.
    fn query(&self, request: &Message, client: IpAddr, transport: Transport, reserved: usize) -> Responses {
        let size = match transport {
            Transport::Udp { limit } => request.udp_payload().unwrap_or(0).min(limit).max(512),
            Transport::Tcp => u16::MAX,
        };
        let mut reply = vec![0; usize::from(size).saturating_sub(reserved)];
        let Some(length) = self.responder.answer(&request.encode(), client, transport, &mut reply).length()
        else {
            return single_response(&request.response(Rcode::NoError).truncated());
        };
        reply.truncate(length);
        Box::new(iter::once(reply))
    }
}
