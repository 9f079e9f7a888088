//! Serial consoles of instances, and programs in them. Both are at the machine of the instance; whichever process is called, that one's answers.

use std::{future::ready, io, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Fuse},
    stream::{self, BoxStream},
};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    OpenConsoleRequest, OpenConsoleResponse, ReadConsoleRequest, ReadConsoleResponse, RunProgramRequest,
    RunProgramResponse, consoles_server::Consoles,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Api, Caller,
    concurrency::CallKind,
    peers::{PeerCredentials, Seat},
};
use crate::{
    editor::{EditError, Stored},
    hypervisor::{Console, Guest, Outcome, Program},
    metadata::{keys::Kind, records::InstanceRecord},
    spec::Invalid,
};

/// What somebody sees first who opens a console: about a screen.
const SHOWN_BYTES: u64 = 2 << 10;
const TIMEOUT_S: u32 = 60;
const TIMEOUT_S_MAX: u32 = 3_600;

impl Api {
    /// Where the guest of an instance is.
    async fn seat(
        &self,
        stored: &Stored<InstanceRecord>,
        papers: PeerCredentials,
    ) -> Result<Seat<Guest>, Status> {
        let off = || Status::failed_precondition(format!("instance {} is not running", stored.record.name));
        match self.node(&stored.record.machine, papers).await? {
            Seat::Here(reconciler) => reconciler.guest(stored.id).map(Seat::Here).ok_or_else(off),
            Seat::There(peer) => Ok(Seat::There(peer)),
        }
    }

    /// Connects a caller with the screen or the serial console.
    async fn attach(
        &self,
        request: Request<Streaming<OpenConsoleRequest>>,
        is_screen: bool,
    ) -> Result<Response<Output>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let mut typed = request.into_inner();
        let first = typed.message().await?.unwrap_or_default();
        let stored = self.get(&caller, &first.project, (Kind::Instance, &first.instance)).await?;
        let shown = match self.seat(&stored, papers).await? {
            Seat::Here(guest) if is_screen => relay(guest.screen().await?, typed),
            Seat::Here(guest) => talk(guest.console(), first.data, typed),
            Seat::There(mut peer) => {
                let first =
                    OpenConsoleRequest { project: stored.project, instance: stored.id.to_string(), ..first };
                // If the caller is gone, so is the call that goes on from here.
                let request =
                    peer.request(stream::iter([first]).chain(typed.filter_map(|typed| ready(typed.ok()))));
                let answered = if is_screen {
                    peer.consoles.open_screen(request).await
                } else {
                    peer.consoles.open_console(request).await
                };
                answered.map_err(|status| peer.refusal(&status))?.into_inner().boxed()
            }
        };
        Ok(Response::new(shown))
    }
}

type Output = BoxStream<'static, Result<OpenConsoleResponse, Status>>;

/// Passes bytes both ways, until either side ends.
fn relay(socket: UnixStream, mut input: Streaming<OpenConsoleRequest>) -> Output {
    let (reader, mut writer) = socket.into_split();
    let upload = async move {
        while let Ok(Some(message)) = input.message().await
            && writer.write_all(&message.data).await.is_ok()
        {}
    };
    let download = stream::try_unfold(reader, |mut reader| async move {
        let mut data = Vec::with_capacity(64 << 10);
        Ok((reader.read_buf(&mut data).await? > 0).then_some((OpenConsoleResponse { data }, reader)))
    });
    download.take_until(upload).boxed()
}

#[tonic::async_trait]
impl Consoles for Api {
    type ReadConsoleStream = BoxStream<'static, Result<ReadConsoleResponse, Status>>;
    type OpenConsoleStream = Output;
    type OpenScreenStream = Output;

    async fn read_console(
        &self,
        request: Request<ReadConsoleRequest>,
    ) -> Result<Response<Self::ReadConsoleStream>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Read)?);
        let ReadConsoleRequest { project, instance, last_bytes, follows } = request.into_inner();
        let stored = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let written = match self.seat(&stored, papers).await? {
            Seat::Here(guest) => {
                let shown = |data| ReadConsoleResponse { data };
                written(&guest.console(), last_bytes, follows).map(move |data| data.map(shown)).boxed()
            }
            Seat::There(mut peer) => {
                let (project, instance) = (stored.project, stored.id.to_string());
                let request = peer.request(ReadConsoleRequest { project, instance, last_bytes, follows });
                let answered = peer.consoles.read_console(request).await;
                answered.map_err(|status| peer.refusal(&status))?.into_inner().boxed()
            }
        };
        Ok(Response::new(written))
    }

    async fn open_console(
        &self,
        request: Request<Streaming<OpenConsoleRequest>>,
    ) -> Result<Response<Output>, Status> {
        self.attach(request, false).await
    }

    async fn open_screen(
        &self,
        request: Request<Streaming<OpenConsoleRequest>>,
    ) -> Result<Response<Output>, Status> {
        self.attach(request, true).await
    }

    async fn run_program(
        &self,
        request: Request<RunProgramRequest>,
    ) -> Result<Response<RunProgramResponse>, Status> {
        let (papers, caller) = (PeerCredentials::of(&request), Caller::admit(&request, Action::Write)?);
        let request = request.into_inner();
        let stored = self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        let program = program(&request).map_err(EditError::from)?;
        let _permit = self.concurrency.admit(CallKind::Exec, &stored.project)?;
        match self.seat(&stored, papers).await? {
            Seat::Here(guest) => {
                let Outcome { exit_code, output, error_output, is_cut } =
                    guest.run(&program).await.map_err(Status::from)?;
                let (output, error_output) = (output.into(), error_output.into());
                Ok(Response::new(RunProgramResponse { exit_code, output, error_output, is_cut }))
            }
            Seat::There(mut peer) => {
                let (project, instance) = (stored.project, stored.id.to_string());
                let request = peer.request(RunProgramRequest { project, instance, ..request });
                peer.consoles.run_program(request).await.map_err(|status| peer.refusal(&status))
            }
        }
    }
}

fn program(request: &RunProgramRequest) -> Result<Program, Invalid> {
    let RunProgramRequest { words, input, timeout_s, .. } = request;
    if words.first().is_none_or(String::is_empty) {
        return Err(Invalid::new("words", "nothing", "a program with its arguments, such as /bin/uname -a"));
    }
    let timeout_s = if *timeout_s == 0 { TIMEOUT_S } else { *timeout_s };
    if timeout_s > TIMEOUT_S_MAX {
        return Err(Invalid::new("timeout_s", timeout_s, format!("at most {TIMEOUT_S_MAX}")));
    }
    let timeout = Duration::from_secs(timeout_s.into());
    Ok(Program { words: words.clone(), input: input.clone(), timeout })
}

/// What a guest writes.
type Written = BoxStream<'static, Result<Vec<u8>, Status>>;
/// Ends when there is nothing more to type.
type Typing = Fuse<BoxFuture<'static, Result<(), Status>>>;

fn written(console: &Console, last_bytes: u64, follows: bool) -> Written {
    let lost = |error: io::Error| Status::unavailable(format!("the console cannot be read: {error}"));
    console.read(last_bytes, follows).map(move |data| data.map(Vec::from).map_err(lost)).boxed()
}

/// Types what a caller says, and shows what the guest writes, until that ends.
fn talk(
    console: Console,
    first: Vec<u8>,
    typed: Streaming<OpenConsoleRequest>,
) -> BoxStream<'static, Result<OpenConsoleResponse, Status>> {
    let shown = written(&console, SHOWN_BYTES, true);
    let typing: Typing = type_in(console, first, typed).boxed().fuse();
    let shown = stream::unfold((shown, typing), next);
    shown.map(|data| Ok(OpenConsoleResponse { data: data? })).boxed()
}

async fn next(
    (mut written, mut typing): (Written, Typing),
) -> Option<(Result<Vec<u8>, Status>, (Written, Typing))> {
    let data = tokio::select! {
        data = written.next() => data?,
        Err(status) = &mut typing => Err(status),
    };
    Some((data, (written, typing)))
}

async fn type_in(
    console: Console,
    first: Vec<u8>,
    mut typed: Streaming<OpenConsoleRequest>,
) -> Result<(), Status> {
    let mut data = first;
    loop {
        if !data.is_empty() {
            let lost =
                |error: io::Error| Status::unavailable(format!("cannot write to the console: {error}"));
            console.type_in(&data).await.map_err(lost)?;
        }
        let Some(next) = typed.message().await? else { return Ok(()) };
        data = next.data;
    }
}
