//! Runs the logins that access rules require, before a request is sent to a member.
//!
//! The request stays in the client's buffer meanwhile. Every outcome other than success ends it.

use std::{future::poll_fn, net::IpAddr, pin::pin, rc::Rc, task::Poll, time::Duration};

use fiberlb_http::Request;
use tokio::time::timeout;

use super::{Client, LocalReply, Next, PendingRequest, routing::with_route_headers};
use crate::{
    handling::{AuthResponse, Credentials, Grant, HeadEdits, LocalResponse, Login},
    proxy::{Failure, Route, WorkerContext, auth_request::AuthRequest},
    proxy_protocol::AddressPair,
};

/// How long a password may wait for its verification.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(15);

/// The logins of a request, with the parts of it that they need.
pub(super) struct PendingLogins {
    logins: Vec<Login>,
    /// The listener's own route, which leads to the pools of the auth servers.
    route: Rc<Route>,
    client: IpAddr,
    credentials: Option<Credentials>,
    host: String,
    auth_headers: Vec<u8>,
}

/// Why a request is not forwarded.
enum Denial {
    Local(LocalResponse),
    AuthServer(AuthResponse),
    Failed(Failure),
}

impl PendingLogins {
    pub(super) fn new(
        logins: Vec<Login>,
        route: Rc<Route>,
        request: &Request<'_>,
        edits: &HeadEdits<'_>,
    ) -> Self {
        let asks_server = logins.iter().any(|login| matches!(login, Login::Forward(_)));
        Self {
            logins,
            route,
            client: edits.handling.client(edits.peer, request).ip(),
            credentials: Credentials::from_request(request),
            host: request.host.to_owned(),
            auth_headers: if asks_server { edits.auth_headers(request) } else { Vec::new() },
        }
    }

    async fn run(
        &self,
        worker: &WorkerContext,
        addresses: AddressPair,
        shares_connection: bool,
    ) -> Result<Grant, Denial> {
        let mut grant = Grant::default();
        for login in &self.logins {
            match login {
                Login::Basic(auth) => {
                    let challenge = || Denial::Local(auth.challenge());
                    let credentials = self.credentials.as_ref().ok_or_else(challenge)?;
                    let verify = auth.verify(credentials, &self.route.listener.tenant.project, self.client);
                    match timeout(PASSWORD_TIMEOUT, verify).await {
                        Ok(true) => auth.grant(credentials, &mut grant),
                        Ok(false) => return Err(challenge()),
                        Err(_elapsed) => return Err(Denial::Local(LocalResponse::too_many_logins())),
                    }
                }
                Login::Forward(_) if self.host.is_empty() => {
                    return Err(Denial::Local(LocalResponse::without_host()));
                }
                Login::Forward(auth) => {
                    let request = AuthRequest {
                        auth,
                        host: &self.host,
                        headers: &self.auth_headers,
                        addresses,
                        shares_connection,
                    };
                    let response = request.send(worker, &self.route).await.map_err(Denial::Failed)?;
                    if !response.admits() {
                        return Err(Denial::AuthServer(response));
                    }
                    auth.grant(response, &mut grant);
                }
            }
        }
        Ok(grant)
    }
}

impl Client {
    /// Runs the logins, and dispatches the request if they pass. Otherwise it responds to the client.
    pub(super) async fn log_in(
        &mut self,
        pending: &mut PendingRequest,
        logins: Box<PendingLogins>,
    ) -> Result<(), Next> {
        let outcome = self.run_logins(&logins).await;
        let (request, upload) = match self.buffered_request(&pending.route) {
            Ok(parsed) => parsed,
            Err(failure) => return Err(self.fail_request(Some(pending), &failure)),
        };
        match outcome {
            Ok(grant) => {
                pending.grant = Some(Box::new(grant));
                self.dispatch(&request, upload, pending);
                Ok(())
            }
            Err(Denial::Local(response)) => {
                let reply = LocalReply::new(response, upload, &request);
                Err(self.send_local_reply(pending, reply))
            }
            Err(Denial::AuthServer(response)) => {
                let reply = LocalReply::new(response, upload, &request);
                Err(self.relay_denial(pending, reply).await)
            }
            Err(Denial::Failed(failure)) => Err(self.fail_request(Some(pending), &failure)),
        }
    }

    /// Ends early if the client resets its HTTP/2 stream.
    async fn run_logins(&mut self, logins: &PendingLogins) -> Result<Grant, Denial> {
        let addresses = AddressPair { client: self.address, server: self.server };
        let mut running = pin!(logins.run(&self.worker, addresses, !self.login.has_started()));
        let client = &mut self.transport;
        poll_fn(|cx| match client.poll_write(&[], cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(Denial::Failed(Failure::from_client_error(error)))),
            _ => running.as_mut().poll(cx),
        })
        .await
    }

    async fn relay_denial(&mut self, pending: &PendingRequest, reply: LocalReply<AuthResponse>) -> Next {
        let response = &reply.response;
        let keeps_client = self.keeps_client(&reply);
        pending.route.counters.record_response(response.status);
        self.log.set_status(response.status);
        let encoded = response.to_http1(pending.is_head, keeps_client);
        let encoded = with_route_headers(&encoded, &pending.route, pending.rewrite.as_deref());
        let mut written = self.transport.reply(response.status, response.reason(), &encoded);
        if written.is_ok() {
            // A login page may not fit in the socket's buffer or the stream's window.
            let flush = poll_fn(|cx| self.transport.poll_write(&[], cx).map_ok(drop));
            let flushed = timeout(pending.route.listener.client_data_timeout, flush).await;
            written = flushed.unwrap_or_else(|elapsed| Err(elapsed.into()));
        }
        self.finish_reply(pending, reply, keeps_client, written)
    }
}
