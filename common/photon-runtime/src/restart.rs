//! Rehearses the next start of this process: it reads the configuration and the files that it names, as they are
//! now. The process does that itself, because only it has the user and the sandbox of its successor.

use std::{convert::Infallible, env, future::pending, path::PathBuf, sync::Arc, time::Duration};

use nix::unistd::{AccessFlags, access};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    auth::Authenticator,
    config::{CommonRef, HasCommon as _, Sources, check_address, load},
    errors::chain,
    health::Health,
    roster::Roster,
    service::Service,
    start_error::StartError,
    tls::Tls,
};

const INTERVAL: Duration = Duration::from_secs(30);
const FAILURE_INTERVAL: Duration = Duration::from_secs(5);
/// A certificate and its key, or a file that an editor saves, are inconsistent for a moment.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
const FIX: &str = "on that node, correct it or put the file back before anything restarts; under systemd, \
    `photon up --install` restores the owners of files";

/// Checks the files and addresses that every service has, and returns its certificate.
pub(crate) fn check_common(service: &str, common: &CommonRef<'_>) -> Result<Option<Tls>, StartError> {
    let tls = Tls::load(common.tls, common.auth, service)?;
    Authenticator::load(common.auth)?;
    common.auth.machines_file.as_deref().map(Roster::read).transpose()?;
    check_address("server.listen", common.server.listen)?;
    check_address("server.admin_listen", common.server.admin_listen)?;
    Ok(tls)
}

/// Returns an error if a process of this service would not start now. Blocks.
pub(crate) fn check<S: Service>(sources: &Sources) -> Result<(), StartError> {
    check_program()?;
    let config = load(sources, S::validate)?;
    let tls = check_common(S::NAME, &config.common())?;
    S::rehearse(&config, tls.as_ref())
}

fn check_program() -> Result<(), StartError> {
    let program = env::args_os().next().map(PathBuf::from).filter(|program| program.is_absolute());
    let Some(program) = program else { return Ok(()) };
    access(&program, AccessFlags::X_OK).map_err(|error| {
        let target = program.read_link().unwrap_or(program);
        StartError::new(format!("its program {} cannot be run: {}", target.display(), error.desc()))
    })
}

/// Maintains the warning `restart`.
pub(crate) async fn rehearse(
    health: Health,
    sources: Sources,
    check: fn(&Sources) -> Result<(), StartError>,
) -> Infallible {
    // A pipe can be read only once.
    if sources.file.as_ref().is_some_and(|file| !file.is_file()) {
        pending::<()>().await;
    }
    let service = sources.service;
    let sources = Arc::new(sources);
    let find_failure = async || {
        let sources = Arc::clone(&sources);
        let task = spawn_blocking(move || Some(chain(&*check(&sources).err()?.into_inner()).to_string()));
        task.await.ok().flatten()
    };
    let mut rehearsal = health.rehearsal();
    let mut notice = None;
    let mut failure = None;
    loop {
        rehearsal.next(if failure.is_some() { FAILURE_INTERVAL } else { INTERVAL }).await;
        let had_failed = failure.is_some();
        failure = rehearsal.attempt("its files", find_failure()).await;
        if failure.is_some() && !had_failed {
            sleep(CONFIRMATION_DELAY).await;
            failure = rehearsal.attempt("its files", find_failure()).await;
        }
        match &failure {
            Some(cause) => {
                let notice = notice.get_or_insert_with(|| health.notice("restart"));
                notice.warn(format!("{service} would not start again: {cause}"), FIX);
            }
            None => notice.iter().for_each(|notice| notice.ok()),
        }
    }
}
