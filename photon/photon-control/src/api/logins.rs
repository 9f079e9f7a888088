//! The `Logins` service. It runs on the join port, which needs no credentials, and on the control port.

use photon_join_proto::login::{
    GetLoginMethodsRequest, GetOidcRedirectRequest, LogInRequest, LogInWithOidcRequest, LoginMethods,
    NewSession, OidcRedirect,
    logins_server::{Logins, LoginsServer},
};
use photon_runtime::{
    Origin, Principal, Service as _,
    audit::{self, AuditLog, FORWARDED_FOR},
    principal,
};
use tonic::{Code, Request, Response, Status};

use super::{Reply, not_a_voter, require_field};
use crate::{
    PhotonJoin,
    control::identity::{Client, Identity},
};

const REQUEST_BYTES_MAX: usize = 16 << 10;

#[derive(Clone)]
pub(crate) struct LoginApi {
    /// `None` if this node is not a voter.
    identity: Option<Identity>,
    audit: AuditLog,
}

impl LoginApi {
    pub(super) fn service(identity: Option<Identity>, audit: AuditLog) -> LoginsServer<Self> {
        LoginsServer::new(Self { identity, audit }).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    fn identity(&self) -> Result<&Identity, Status> {
        self.identity.as_ref().ok_or_else(not_a_voter)
    }

    /// Only a web console may name another address. The dispatcher does not audit its calls, because they
    /// carry only a service's certificate.
    fn client<T>(&self, request: &Request<T>, action: &str, description: &str) -> Result<Client, Status> {
        let is_console = matches!(principal(request), Ok(Principal::Service { service, .. }) if service == PhotonJoin::NAME);
        let (address, audit) = if is_console {
            let address =
                request.metadata().get(FORWARDED_FOR).and_then(|value| value.to_str().ok()?.parse().ok());
            (address, self.audit.begin("console", action, address))
        } else {
            (request.extensions().get::<Origin>().map(|origin| origin.address), audit::current())
        };
        let address = address.ok_or_else(|| Status::internal("the client's address is not known"))?;
        Ok(Client { address, description: description.to_owned(), audit })
    }
}

/// Records the outcome of a login.
async fn conclude(client: &Client, result: Result<NewSession, Status>) -> Reply<NewSession> {
    client.audit.finish(result.as_ref().map_or_else(Status::code, |_| Code::Ok)).await;
    result.map(Response::new)
}

#[tonic::async_trait]
impl Logins for LoginApi {
    async fn get_login_methods(&self, _request: Request<GetLoginMethodsRequest>) -> Reply<LoginMethods> {
        Ok(Response::new(LoginMethods { oidc_issuer: self.identity()?.provider_settings().await?.issuer }))
    }

    async fn log_in(&self, request: Request<LogInRequest>) -> Reply<NewSession> {
        let LogInRequest { user, password, client, .. } = request.get_ref();
        require_field("user", user)?;
        require_field("password", password)?;
        let identity = self.identity()?;
        let client = self.client(&request, "LogIn", client)?;
        conclude(&client, identity.log_in(request.get_ref(), &client).await).await
    }

    async fn get_oidc_redirect(&self, request: Request<GetOidcRedirectRequest>) -> Reply<OidcRedirect> {
        Ok(Response::new(self.identity()?.oidc_redirect(request.into_inner().redirect_uri).await?))
    }

    async fn log_in_with_oidc(&self, request: Request<LogInWithOidcRequest>) -> Reply<NewSession> {
        let message = request.get_ref();
        require_field("ticket", &message.ticket)?;
        require_field("state", &message.state)?;
        require_field("code", &message.code)?;
        let identity = self.identity()?;
        let client = self.client(&request, "LogInWithOidc", &message.client)?;
        conclude(&client, identity.log_in_with_oidc(message, &client).await).await
    }
}
