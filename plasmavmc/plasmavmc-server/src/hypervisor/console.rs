//! The serial console of a guest.
//!
//! QEMU writes all output to a log file, which any number of readers follow independently. Writers share one
//! socket connection. It is closed when idle, because an open connection that is not drained would stall the
//! guest.

use std::{
    io,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    net::UnixStream,
    sync::{Mutex, mpsc},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    guest_dir::{CONSOLE, GuestDir},
    protocol::LOG,
};

/// The maximum size of one output chunk.
const CHUNK_BYTES: usize = 32 << 10;
/// How often a following reader checks for new output.
const POLL_INTERVAL: Duration = Duration::from_millis(30);
/// The input connection closes after this long without progress. Input that the guest has not read by then is
/// lost.
const INPUT_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const INPUT_QUEUE_MAX: usize = 16;

/// The serial console of a guest. Clones share the input connection.
#[derive(Debug, Clone)]
pub(crate) struct Console {
    dir: Arc<GuestDir>,
    input: Arc<Mutex<InputConnection>>,
}

/// The connection shared by all writers.
#[derive(Debug, Default)]
struct InputConnection {
    /// `None` while disconnected.
    sender: Option<mpsc::Sender<Bytes>>,
    task: JoinSet<()>,
}

impl Console {
    pub(super) fn new(dir: Arc<GuestDir>) -> Self {
        Self { dir, input: Arc::default() }
    }

    /// Streams the last `last_bytes` of output, or all retained output if that is 0. With `follows`, the
    /// stream continues until the guest is removed.
    pub(crate) fn read(
        &self,
        last_bytes: u64,
        follows: bool,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
        let start = LogCursor::Unopened { dir: Arc::clone(&self.dir), last_bytes };
        stream::try_unfold(start, move |cursor: LogCursor| cursor.next(follows))
    }

    /// Queues input, which the guest may read later.
    pub(crate) async fn write_input(&self, data: &[u8]) -> io::Result<()> {
        let mut input = self.input.lock().await;
        if input.sender.is_none() {
            let stream = self.dir.connect(CONSOLE).await?;
            let (sender, receiver) = mpsc::channel(INPUT_QUEUE_MAX);
            let mut task = JoinSet::new();
            task.spawn(forward_input(stream, receiver, Arc::downgrade(&self.input)));
            input.sender = Some(sender);
            input.task = task;
        }
        let sent = match &input.sender {
            Some(sender) => sender.send(Bytes::copy_from_slice(data)).await.is_ok(),
            None => false,
        };
        if !sent {
            input.sender = None;
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(())
    }
}

/// Forwards input to the guest until the connection is idle. Output is discarded, because it is also in the
/// log.
async fn forward_input(
    stream: UnixStream,
    mut receiver: mpsc::Receiver<Bytes>,
    input: Weak<Mutex<InputConnection>>,
) {
    let (mut reader, mut writer) = stream.into_split();
    let forward = async {
        loop {
            match timeout(INPUT_IDLE_TIMEOUT, receiver.recv()).await {
                Ok(Some(mut data)) => {
                    // A slow guest is tolerated as long as it makes progress.
                    while !data.is_empty() {
                        let result = timeout(INPUT_IDLE_TIMEOUT, writer.write_buf(&mut data)).await;
                        if !matches!(result, Ok(Ok(_bytes))) {
                            return;
                        }
                    }
                }
                Ok(None) => return,
                Err(_idle) => {
                    let Some(input) = input.upgrade() else { return };
                    // A task that holds the lock is about to send input.
                    if let Ok(mut input) = input.try_lock()
                        && receiver.is_empty()
                    {
                        input.sender = None;
                        return;
                    }
                }
            }
        }
    };
    let mut discard = sink();
    tokio::select! {
        () = forward => {}
        _ = copy(&mut reader, &mut discard) => {}
    }
}

/// A reader's position in the log.
enum LogCursor {
    Unopened { dir: Arc<GuestDir>, last_bytes: u64 },
    Open(File),
}

impl LogCursor {
    async fn next(self, follows: bool) -> io::Result<Option<(Bytes, Self)>> {
        let mut log = match self {
            Self::Unopened { dir, last_bytes } => File::from_std(open(&dir, last_bytes)?),
            Self::Open(log) => log,
        };
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if log.read_buf(&mut chunk).await? > 0 {
                return Ok(Some((chunk.freeze(), Self::Open(log))));
            }
            if !follows || log.metadata().await?.nlink() == 0 {
                return Ok(None);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Opens the log at the requested position, or after its trimmed part if that is later.
fn open(dir: &GuestDir, last_bytes: u64) -> io::Result<std::fs::File> {
    let log = std::fs::File::open(dir.file(LOG))?;
    let bytes = log.metadata()?.len();
    let start = if last_bytes == 0 { 0 } else { bytes.saturating_sub(last_bytes) };
    let result = seek(&log, SeekFrom::Data(start));
    if result == Err(Errno::NXIO) {
        // There is no data past this offset yet.
        seek(&log, SeekFrom::End(0))?;
    } else {
        result?;
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::FileExt as _, pin::pin};

    use futures::{StreamExt as _, TryStreamExt as _};
    use tempfile::TempDir;

    use super::*;

    fn console() -> (TempDir, Arc<GuestDir>, Console) {
        let temp_dir = TempDir::new().unwrap();
        let dir = Arc::new(GuestDir::create(temp_dir.path().join("guest")).unwrap());
        (temp_dir, Arc::clone(&dir), Console::new(dir))
    }

    async fn text(console: &Console, last_bytes: u64) -> Vec<u8> {
        let chunks: Vec<Bytes> = console.read(last_bytes, false).try_collect().await.unwrap();
        chunks.concat()
    }

    #[tokio::test]
    async fn read_starts_at_requested_offset() {
        let (_temp_dir, dir, console) = console();
        fs::write(dir.file(LOG), "one two").unwrap();
        assert_eq!(
            (text(&console, 0).await, text(&console, 3).await),
            (b"one two".to_vec(), b"two".to_vec())
        );
        // A trimmed log starts with a hole.
        let log = fs::File::create(dir.file(LOG)).unwrap();
        log.write_all_at(b"the end", 1 << 20).unwrap();
        assert_eq!(text(&console, 0).await, b"the end");
    }

    #[tokio::test(start_paused = true)]
    async fn reader_follows_until_log_is_deleted() {
        let (_temp_dir, dir, console) = console();
        fs::write(dir.file(LOG), "").unwrap();
        let mut output = pin!(console.read(0, true));
        fs::write(dir.file(LOG), "boot").unwrap();
        assert_eq!(output.next().await.unwrap().unwrap(), "boot");
        fs::remove_file(dir.file(LOG)).unwrap();
        assert!(output.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn input_times_out_if_guest_does_not_read() {
        let (_temp_dir, dir, console) = console();
        let _socket = dir.listen(CONSOLE).unwrap();
        let text = vec![b'a'; 1 << 20];
        let writes = async { while console.write_input(&text).await.is_ok() {} };
        timeout(INPUT_IDLE_TIMEOUT * 10, writes).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn idle_input_connection_is_closed() {
        let (_temp_dir, dir, console) = console();
        console.write_input(b"a").await.unwrap_err();
        let socket = dir.listen(CONSOLE).unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = tokio::net::UnixListener::from_std(socket).unwrap();
        for word in ["one", "two"] {
            console.write_input(word.as_bytes()).await.unwrap();
            let (mut guest, _) = socket.accept().await.unwrap();
            let mut received_text = String::new();
            guest.read_to_string(&mut received_text).await.unwrap();
            assert_eq!(received_text, word);
        }
    }
}
