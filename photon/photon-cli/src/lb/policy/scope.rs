//! What a policy command names: a listener, or a site with all its listeners.

use anyhow::Result;
use fiberlb_proto::v1::{
    GetListenerRequest, GetLoadBalancerRequest, GetPolicyRequest, Listener, ListenerProtocol, Policy,
};
use tonic::Code;

use crate::{
    failure::Misuse,
    lb::{Session, check_response, listener, name_or_id},
};

#[derive(Debug)]
pub(super) struct Scope {
    /// For a site, its HTTPS listener.
    pub(super) listener: Listener,
    pub(super) is_site: bool,
    /// Whether the name fits no other listener.
    pub(super) is_alone: bool,
}

impl Scope {
    /// Finds a listener or a site by name or ID. Another load balancer must have exactly one listener. With
    /// `http_only`, any load balancer stands for its only plain HTTP listener.
    pub(super) async fn resolve(reference: &str, http_only: bool, session: &Session) -> Result<Self> {
        let error_context = || format!("could not find listener {reference}");
        let single = |listener| Self { listener, is_site: false, is_alone: true };
        let request = GetListenerRequest { project: session.project(), listener: reference.to_owned() };
        let not_found = match session.client.listeners().get_listener(session.request(request)).await {
            Err(status) if status.code() == Code::NotFound => status,
            response => return check_response(response, error_context).map(single),
        };
        let mut listeners = listener::list_all(session, reference).await.unwrap_or_default();
        listeners.retain(|listener| !http_only || listener.protocol() == ListenerProtocol::Http);
        let https =
            listeners.iter().filter(|listener| listener.protocol() == ListenerProtocol::TerminatedHttps);
        if let Some(listener) = https.min_by_key(|listener| listener.protocol_port != super::HTTPS_PORT) {
            let request =
                GetLoadBalancerRequest { project: session.project(), load_balancer: reference.to_owned() };
            let response = session.client.load_balancers().get_load_balancer(session.request(request)).await;
            if check_response(response, error_context)?.site.is_some() {
                session.ensure_knows_site_settings("a policy of a whole site").await?;
                return Ok(Self {
                    listener: listener.clone(),
                    is_site: true,
                    is_alone: listeners.len() == 1,
                });
            }
        }
        if listeners.len() > 1 {
            let names: Vec<String> =
                listeners.iter().map(|listener| name_or_id(&listener.name, &listener.id)).collect();
            let names = names.join(", ");
            return Err(Misuse(format!("{reference} has several listeners; name one of: {names}")).into());
        }
        listeners.pop().map_or_else(|| check_response(Err(not_found), error_context), Ok).map(single)
    }

    pub(super) async fn policy(&self, policy: &str, session: &Session) -> Result<Policy> {
        let listener = self.listener.id.clone();
        let request = GetPolicyRequest { project: session.project(), listener, policy: policy.to_owned() };
        let response = session.client.policies().get_policy(session.request(request)).await;
        check_response(response, || format!("policy {policy} cannot be shown"))
    }

    /// Whether a change of the policy is for all listeners of a site.
    pub(super) async fn is_site_policy(&self, policy: &str, session: &Session) -> Result<bool> {
        Ok(self.is_site && self.policy(policy, session).await?.whole_site)
    }
}
