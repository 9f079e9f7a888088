//! TCP connections to guests through the control API, for `photon vm ssh`.

use std::{collections::HashMap, io, net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    future::pending,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use photon_runtime::advice::{ErrorDetail, Fix, invalid_field};
use prismnet_proto::v1::{OpenTunnelRequest, OpenTunnelResponse, ResolvedMember};
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::{Status, Streaming};

use super::{Api, Caller, members::Attachment, members::placeholder_address};
use crate::{metadata::keys::Kind, why::Traffic};

const PER_PROJECT_MAX: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const CHUNK_BYTES: usize = 32 << 10;

/// Counts the open tunnels of each project.
#[derive(Debug, Default)]
pub(crate) struct Tunnels(Mutex<HashMap<String, Arc<Semaphore>>>);

impl Tunnels {
    fn admit(&self, project: &str) -> Result<OwnedSemaphorePermit, Status> {
        let mut semaphores = self.0.lock();
        let entry = semaphores.entry(project.to_owned());
        let semaphore = Arc::clone(entry.or_insert_with(|| Arc::new(Semaphore::new(PER_PROJECT_MAX))));
        semaphore.try_acquire_owned().map_err(|_full| {
            Status::resource_exhausted(format!("the project has {PER_PROJECT_MAX} tunnels open at this node"))
        })
    }
}

impl Api {
    pub(super) async fn tunnel(
        &self,
        caller: &Caller,
        mut requests: Streaming<OpenTunnelRequest>,
    ) -> Result<BoxStream<'static, Result<OpenTunnelResponse, Status>>, Status> {
        let first = requests.message().await?.unwrap_or_default();
        let port_ref = self.find(caller, &first.project, Kind::Port, &first.port).await?;
        let port = u16::try_from(first.protocol_port).ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| invalid_field("protocol_port", "1 to 65535 is accepted"))?;
        if self.data_plane.is_none() {
            return Err(Status::failed_precondition(
                "this PrismNET process has no [node], and so reaches no guest",
            ));
        }
        let permit = self.tunnels.admit(&port_ref.project)?;
        let target = self.resolve_port(&port_ref, caller, None, Attachment::Create).await?;
        if target.address == placeholder_address(port_ref.id).to_string() {
            return Err(Status::unavailable("the guest has no IPv4 address from its LAN's DHCP server yet"));
        }
        let (reader, mut writer) = match connect(&target, port).await {
            Ok(stream) => stream.into_split(),
            Err(error) => {
                let view = self.tenant_view(caller, port_ref.project.clone()).await?;
                let blocker =
                    self.find_blocker(&view, &port_ref.project, &target, Traffic::Tcp(port)).await?;
                let no_response =
                    || Status::unavailable(format!("{}:{port} does not answer: {error}", target.address));
                let blocked = |(message, fix): (String, Option<Fix>)| {
                    ErrorDetail::default().with_fix(fix).status(tonic::Code::FailedPrecondition, message)
                };
                return Err(blocker.map_or_else(no_response, blocked));
            }
        };
        // This future completes only if the caller disconnects, because the guest may still reply after the
        // last uploaded byte.
        let upload = async move {
            let _permit = permit;
            let mut next = Some(first);
            while let Some(request) = next
                && writer.write_all(&request.data).await.is_ok()
            {
                let Ok(message) = requests.message().await else { return };
                next = message;
            }
            drop(writer);
            pending::<()>().await;
        };
        let download = stream::try_unfold(reader, async |mut reader| {
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            let bytes_read = reader.read_buf(&mut data).await?;
            Ok((bytes_read > 0).then_some((OpenTunnelResponse { data }, reader)))
        });
        Ok(download.take_until(upload).boxed())
    }
}

async fn connect(target: &ResolvedMember, port: u16) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    SockRef::from(&socket).bind_device_by_index_v4(NonZeroU32::new(target.interface))?;
    socket.set_nodelay(true)?;
    let address = SocketAddr::new(target.address.parse().map_err(io::Error::other)?, port);
    timeout(CONNECT_TIMEOUT, socket.connect(address)).await?
}
