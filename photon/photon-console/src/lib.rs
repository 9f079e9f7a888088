//! The web console's server: static pages, sessions, and a proxy to the public APIs. The pages are in `web/`.
//!
//! # Invariants
//! - Every upstream call except a login carries the user's own token or session, so the services decide all
//!   access. The node's certificate only vouches for the browser's address.
//! - The token is checked again on every request, and every second while a stream or WebSocket is open.
//! - There are no cookies. Browsers send them to every port of a host, where tenants' load balancers listen
//!   too.
//! - Only embedded files are served as anything a browser would render. Objects are always attachments.
//! - Uploads and downloads are streamed.

mod assets;
mod config;
#[cfg(test)]
mod coverage;
mod error;
mod expiring;
mod guard;
mod images;
mod interruptions;
mod listener;
mod login;
mod project_files;
mod proxy;
mod s3;
mod session;
mod terminal;
mod upstream;

use std::{path::PathBuf, sync::Arc};

use axum::{
    Router, middleware,
    routing::{any, get, post},
};
use photon_runtime::{Authenticator, Budget, CommonRef, Context, StartError, Tasks, audit::AuditLog};
use tonic::Status;

pub use self::config::ConsoleConfig;
use self::{expiring::Expiring, listener::Identity, session::Sessions, upstream::Upstream};

/// A running console.
#[derive(Clone, Debug)]
pub struct Console {
    url: String,
    sessions: Arc<Sessions>,
}

/// State shared by all requests.
#[derive(Debug)]
struct App {
    sessions: Arc<Sessions>,
    upstream: Upstream,
    audit: AuditLog,
    downloads: Expiring<s3::Download>,
    /// Counts open terminals per project. Operators use the key `None`.
    terminals: Budget<Option<String>>,
    assets_dir: Option<PathBuf>,
    tasks: Tasks,
}

type AppState = axum::extract::State<Arc<App>>;

impl Console {
    /// Serves the console until the process shuts down. Returns `None` if it has no address.
    ///
    /// # Errors
    /// When an address cannot be bound, or a certificate cannot be read.
    pub async fn start(
        config: &ConsoleConfig,
        common: CommonRef<'_>,
        authenticator: Authenticator,
        context: &Context,
    ) -> Result<Option<Self>, StartError> {
        let Some(url) = config.url() else { return Ok(None) };
        let tls = context.tls.as_ref().ok_or_else(|| StartError::new("the console needs [tls]"))?;
        let sessions = Arc::new(Sessions::new(authenticator));
        let router = router(App {
            sessions: Arc::clone(&sessions),
            upstream: Upstream::new(&config.apis, common.auth.machines_file.clone(), tls)?,
            audit: context.audit.clone(),
            downloads: Expiring::new(s3::DOWNLOAD_LINK_LIFETIME),
            terminals: Budget::default(),
            assets_dir: config.assets_dir.clone(),
            tasks: context.tasks.clone(),
        });
        if let Some(address) = config.tls_listen {
            let identity = Identity::new(config, common.tls)?;
            listener::start(address, Some(identity), router.clone(), &context.tasks).await?;
        }
        if let Some(address) = config.plain_address() {
            listener::start(address, None, router, &context.tasks).await?;
        }
        Ok(Some(Self { url, sessions }))
    }

    /// Returns a one-time URL that starts a session with this token's permissions. The code is in the
    /// fragment, which link previews do not send.
    ///
    /// # Errors
    /// If the token is invalid or too many links are outstanding.
    pub fn login_link(&self, token: &str) -> Result<String, Status> {
        Ok(format!("{}/#/login?code={}", self.url, self.sessions.create_code(token)?))
    }
}

fn router(app: App) -> Router {
    Router::new()
        .route("/session", post(login::with_token).get(session::describe).delete(login::log_out))
        .route("/login/{method}", post(login::forward))
        .route("/api/{service}/{method}", post(proxy::call))
        .route("/s3", any(s3::proxy))
        .route("/downloads", post(s3::create_download))
        .route("/downloads/{code}", get(s3::download))
        .route("/images", post(images::upload))
        .route("/interruptions", post(interruptions::list))
        .route("/project-files", post(project_files::list))
        .route("/terminal", get(terminal::open))
        .route_layer(middleware::from_fn(guard::same_origin))
        .fallback(get(assets::serve))
        .layer(middleware::map_response(guard::add_headers))
        .with_state(Arc::new(app))
}
