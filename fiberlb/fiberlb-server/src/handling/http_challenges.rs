//! Responses to HTTP-01 challenges (RFC 8555 §8.3). Pure.

use std::{collections::BTreeMap, sync::Arc};

use fiberlb_http::Request;
use uuid::Uuid;

use super::{
    LocalResponse,
    view::{canonical_host, host_name},
};
use crate::metadata::acme::OrderRecord;

pub(crate) const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The pending challenges that one listener answers: each host with its key authorization.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HttpChallenges(Vec<(String, String)>);

impl HttpChallenges {
    /// The challenges by listener. An order names only listeners of its own project.
    pub(crate) fn collect<'a>(orders: impl Iterator<Item = &'a OrderRecord>) -> BTreeMap<Uuid, Arc<Self>> {
        let mut by_listener = BTreeMap::<Uuid, Arc<Self>>::new();
        for order in orders.filter(|order| !order.http_answers.is_empty()) {
            for listener in &order.listeners {
                Arc::make_mut(by_listener.entry(*listener).or_default()).0.extend(order.http_answers.clone());
            }
        }
        by_listener
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(host, _)| host)
    }

    /// The response if the request is for a pending challenge. Other tokens are left to the members.
    pub(super) fn respond(&self, request: &Request<'_>) -> Option<LocalResponse> {
        let token = request.target.strip_prefix(CHALLENGE_PATH)?;
        let host = canonical_host(request.host);
        let (_, answer) = self.0.iter().find(|(challenged, answer)| {
            challenged == host_name(&host) && answer.split('.').next() == Some(token)
        })?;
        Some(LocalResponse::ok(answer.clone()))
    }
}
