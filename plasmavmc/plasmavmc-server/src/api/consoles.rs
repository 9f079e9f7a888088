//! API handlers for consoles and for running programs in a guest. Calls are forwarded to the instance's node.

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
    peers::{Peer, PeerCredentials, Route},
};
use crate::{
    editor::{EditError, Stored},
    hypervisor::{Console, Guest, Program, ProgramOutput},
    metadata::{keys::Kind, records::InstanceRecord},
    spec::InvalidField,
};

/// The history replayed when a console is opened: about one screen.
const SCROLLBACK_BYTES: u64 = 2 << 10;
const TIMEOUT_S: u32 = 60;
const TIMEOUT_S_MAX: u32 = 3_600;

impl Api {
    /// Returns the local guest, or a connection to the node that runs it.
    async fn locate_guest(
        &self,
        stored: &Stored<InstanceRecord>,
        credentials: PeerCredentials,
    ) -> Result<Route<Guest>, Status> {
        let not_running =
            || Status::failed_precondition(format!("instance {} is not running", stored.record.name));
        match self.route_to_node(&stored.record.machine, credentials).await? {
            Route::Local(reconciler) => reconciler.guest(stored.id).map(Route::Local).ok_or_else(not_running),
            Route::Remote(peer) => Ok(Route::Remote(peer)),
        }
    }

    /// Runs a program through the guest's agent, on whichever node the guest is.
    pub(super) async fn run_in_guest(
        &self,
        stored: Stored<InstanceRecord>,
        credentials: PeerCredentials,
        request: RunProgramRequest,
    ) -> Result<Response<RunProgramResponse>, Status> {
        let program = parse_program(&request).map_err(EditError::from)?;
        let _permit = self.concurrency.admit(CallKind::Exec, &stored.project)?;
        match self.locate_guest(&stored, credentials).await? {
            Route::Local(guest) => {
                let ProgramOutput { exit_code, output, error_output, is_truncated: is_cut } =
                    guest.run(&program).await.map_err(Status::from)?;
                let output = output.into();
                let error_output = error_output.into();
                Ok(Response::new(RunProgramResponse { exit_code, output, error_output, is_cut }))
            }
            Route::Remote(mut peer) => {
                let project = stored.project;
                let instance = stored.id.to_string();
                let request = peer.request(RunProgramRequest { project, instance, ..request });
                peer.consoles.run_program(request).await.map_err(|status| forwarding_error(&peer, &status))
            }
        }
    }

    /// Connects a caller with the screen or the serial console.
    async fn attach(
        &self,
        request: Request<Streaming<OpenConsoleRequest>>,
        is_screen: bool,
    ) -> Result<Response<Output>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let mut input = request.into_inner();
        let first = input.message().await?.unwrap_or_default();
        let stored = self.get(&caller, &first.project, (Kind::Instance, &first.instance)).await?;
        let output = match self.locate_guest(&stored, credentials).await? {
            Route::Local(guest) if is_screen => relay(guest.screen().await?, input),
            Route::Local(guest) => serial_session(guest.console(), first.data, input),
            Route::Remote(mut peer) => {
                let first =
                    OpenConsoleRequest { project: stored.project, instance: stored.id.to_string(), ..first };
                // The forwarded call ends when the caller disconnects.
                let remaining_input = input.filter_map(|message| ready(message.ok()));
                let request = peer.request(stream::iter([first]).chain(remaining_input));
                let response = if is_screen {
                    peer.consoles.open_screen(request).await
                } else {
                    peer.consoles.open_console(request).await
                };
                response.map_err(|status| peer.map_error(&status))?.into_inner().boxed()
            }
        };
        Ok(Response::new(output))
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
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Read)?;
        let ReadConsoleRequest { project, instance, last_bytes, follows } = request.into_inner();
        let stored = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let output = match self.locate_guest(&stored, credentials).await? {
            Route::Local(guest) => {
                let to_response = |data| ReadConsoleResponse { data };
                console_output(&guest.console(), last_bytes, follows)
                    .map(move |data| data.map(to_response))
                    .boxed()
            }
            Route::Remote(mut peer) => {
                let project = stored.project;
                let instance = stored.id.to_string();
                let request = peer.request(ReadConsoleRequest { project, instance, last_bytes, follows });
                let response = peer.consoles.read_console(request).await;
                response.map_err(|status| peer.map_error(&status))?.into_inner().boxed()
            }
        };
        Ok(Response::new(output))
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
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let stored = self.get(&caller, &request.project, (Kind::Instance, &request.instance)).await?;
        self.run_in_guest(stored, credentials, request).await
    }
}

/// Converts the error of a forwarded program. A broken connection must not become `UNAVAILABLE`, which clients retry.
fn forwarding_error(peer: &Peer, status: &Status) -> Status {
    let error = peer.map_error(status);
    if photon_dial::is_local(status) && !photon_dial::was_not_sent(status) {
        return Status::unknown(format!(
            "the program may have run, or may still be running: {}",
            error.message()
        ));
    }
    error
}

fn parse_program(request: &RunProgramRequest) -> Result<Program, InvalidField> {
    let RunProgramRequest { words, input, timeout_s, .. } = request;
    if words.first().is_none_or(String::is_empty) {
        return Err(InvalidField::new(
            "words",
            "nothing",
            "a program with its arguments, such as /bin/uname -a",
        ));
    }
    let timeout_s = if *timeout_s == 0 { TIMEOUT_S } else { *timeout_s };
    if timeout_s > TIMEOUT_S_MAX {
        return Err(InvalidField::new("timeout_s", timeout_s, format!("at most {TIMEOUT_S_MAX}")));
    }
    let timeout = Duration::from_secs(timeout_s.into());
    Ok(Program { argv: words.clone(), input: input.clone(), timeout })
}

type ConsoleOutput = BoxStream<'static, Result<Vec<u8>, Status>>;
/// Forwards the caller's input, and completes when the input ends.
type InputTask = Fuse<BoxFuture<'static, Result<(), Status>>>;

fn console_output(console: &Console, last_bytes: u64, follows: bool) -> ConsoleOutput {
    let unavailable = |error: io::Error| Status::unavailable(format!("the console cannot be read: {error}"));
    console.read(last_bytes, follows).map(move |data| data.map(Vec::from).map_err(unavailable)).boxed()
}

/// Writes the caller's input to the serial console and streams its output until the output ends.
fn serial_session(
    console: Console,
    first: Vec<u8>,
    input: Streaming<OpenConsoleRequest>,
) -> BoxStream<'static, Result<OpenConsoleResponse, Status>> {
    let output = console_output(&console, SCROLLBACK_BYTES, true);
    let input_task: InputTask = forward_input(console, first, input).boxed().fuse();
    let output = stream::unfold((output, input_task), next_output);
    output.map(|data| Ok(OpenConsoleResponse { data: data? })).boxed()
}

async fn next_output(
    (mut output, mut input_task): (ConsoleOutput, InputTask),
) -> Option<(Result<Vec<u8>, Status>, (ConsoleOutput, InputTask))> {
    let data = tokio::select! {
        data = output.next() => data?,
        Err(status) = &mut input_task => Err(status),
    };
    Some((data, (output, input_task)))
}

async fn forward_input(
    console: Console,
    first: Vec<u8>,
    mut input: Streaming<OpenConsoleRequest>,
) -> Result<(), Status> {
    let mut data = first;
    loop {
        if !data.is_empty() {
            let unavailable =
                |error: io::Error| Status::unavailable(format!("cannot write to the console: {error}"));
            console.write_input(&data).await.map_err(unavailable)?;
        }
        let Some(next) = input.message().await? else { return Ok(()) };
        data = next.data;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tonic::Code;

    use super::*;
    use crate::api::Peers;

    async fn forward_to(address: std::net::SocketAddr) -> Status {
        let credentials = PeerCredentials::from_request(&Request::new(()));
        let mut peer = Peers::default().connect("host-2", &format!("http://{address}"), credentials).unwrap();
        let status = peer.consoles.run_program(RunProgramRequest::default()).await.unwrap_err();
        forwarding_error(&peer, &status)
    }

    #[tokio::test]
    async fn broken_connection_to_the_node_is_an_unknown_outcome() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let node = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            // An empty HTTP/2 SETTINGS frame.
            socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            // The preface has 24 bytes. Close the connection after the HEADERS frame of the call.
            socket.read_exact(&mut [0; 24]).await.unwrap();
            let mut header = [0; 9];
            while header[3] != 1 {
                socket.read_exact(&mut header).await.unwrap();
                let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
                socket.read_exact(&mut payload).await.unwrap();
            }
        };

        let (status, ()) = tokio::join!(forward_to(address), node);

        assert_eq!(status.code(), Code::Unknown, "{status}");
    }

    #[tokio::test]
    async fn unreachable_node_is_unavailable() {
        // A bound socket that does not listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();

        let status = forward_to(socket.local_addr().unwrap()).await;

        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
}
