//! The serial console of a guest.
//!
//! What the guest writes, its process puts into a file, whoever is there to read. Everybody reads that file, so nobody takes anything from others. All
//! who type share one connection. QEMU would hold the guest up if that were open and nobody read it, so there is none while nobody types.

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
    folder::{CONSOLE, Folder},
    protocol::LOG,
};

/// Told at once.
const PIECE_BYTES: usize = 32 << 10;
/// Between two looks for something new.
const LOOK_EVERY: Duration = Duration::from_millis(30);
/// The connection stays for so long after somebody has typed. What the guest has not taken by then is lost.
const TYPES_ON_WITHIN: Duration = Duration::from_secs(5);
/// What was typed and is on its way.
const TYPED_MAX: usize = 16;

/// The serial console of a guest. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Console {
    folder: Arc<Folder>,
    keyboard: Arc<Mutex<Keyboard>>,
}

/// The connection of those who type.
#[derive(Debug, Default)]
struct Keyboard {
    /// `None`: nobody types.
    typed: Option<mpsc::Sender<Bytes>>,
    task: JoinSet<()>,
}

impl Console {
    pub(super) fn new(folder: Arc<Folder>) -> Self {
        Self { folder, keyboard: Arc::default() }
    }

    /// What the guest has written, from so many bytes before the end on; 0: from the beginning, as far as that is kept. With `follows`, it goes on
    /// with what the guest writes, until that is forgotten.
    pub(crate) fn read(
        &self,
        last_bytes: u64,
        follows: bool,
    ) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
        let begin = Place::Before { folder: Arc::clone(&self.folder), last_bytes };
        stream::try_unfold(begin, move |place: Place| place.next(follows))
    }

    /// Types something. It may take the guest its time to read that.
    pub(crate) async fn type_in(&self, data: &[u8]) -> io::Result<()> {
        let mut keyboard = self.keyboard.lock().await;
        if keyboard.typed.is_none() {
            let stream = self.folder.connect(CONSOLE).await?;
            let (typed, received) = mpsc::channel(TYPED_MAX);
            let mut task = JoinSet::new();
            task.spawn(pass_on(stream, received, Arc::downgrade(&self.keyboard)));
            (keyboard.typed, keyboard.task) = (Some(typed), task);
        }
        let sent = match &keyboard.typed {
            Some(typed) => typed.send(Bytes::copy_from_slice(data)).await.is_ok(),
            None => false,
        };
        if !sent {
            keyboard.typed = None;
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(())
    }
}

/// Gives the guest what is typed, until nobody types any more. What the guest says meanwhile is in its log as well.
async fn pass_on(stream: UnixStream, mut typed: mpsc::Receiver<Bytes>, keyboard: Weak<Mutex<Keyboard>>) {
    let (mut said, mut heard) = stream.into_split();
    let typing = async {
        loop {
            match timeout(TYPES_ON_WITHIN, typed.recv()).await {
                Ok(Some(mut data)) => {
                    // It may take its time, as long as it reads anything.
                    while !data.is_empty() {
                        let taken = timeout(TYPES_ON_WITHIN, heard.write_buf(&mut data)).await;
                        if !matches!(taken, Ok(Ok(_bytes))) {
                            return;
                        }
                    }
                }
                Ok(None) => return,
                Err(_quiet) => {
                    let Some(keyboard) = keyboard.upgrade() else { return };
                    // Whoever has it is about to type.
                    if let Ok(mut keyboard) = keyboard.try_lock()
                        && typed.is_empty()
                    {
                        keyboard.typed = None;
                        return;
                    }
                }
            }
        }
    };
    let mut nowhere = sink();
    tokio::select! {
        () = typing => {}
        _ = copy(&mut said, &mut nowhere) => {}
    }
}

/// Where somebody is who reads.
enum Place {
    Before { folder: Arc<Folder>, last_bytes: u64 },
    At(File),
}

impl Place {
    async fn next(self, follows: bool) -> io::Result<Option<(Bytes, Self)>> {
        let mut log = match self {
            Self::Before { folder, last_bytes } => File::from_std(open(&folder, last_bytes)?),
            Self::At(log) => log,
        };
        loop {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            if log.read_buf(&mut piece).await? > 0 {
                return Ok(Some((piece.freeze(), Self::At(log))));
            }
            if !follows || log.metadata().await?.nlink() == 0 {
                return Ok(None);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Opens the log where somebody wants to begin, or behind what is not kept any more.
fn open(folder: &Folder, last_bytes: u64) -> io::Result<std::fs::File> {
    let log = std::fs::File::open(folder.file(LOG))?;
    let bytes = log.metadata()?.len();
    let begin = if last_bytes == 0 { 0 } else { bytes.saturating_sub(last_bytes) };
    let sought = seek(&log, SeekFrom::Data(begin));
    if sought == Err(Errno::NXIO) {
        // There is nothing behind that yet.
        seek(&log, SeekFrom::End(0))?;
    } else {
        sought?;
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::FileExt as _, pin::pin};

    use futures::{StreamExt as _, TryStreamExt as _};
    use tempfile::TempDir;

    use super::*;

    fn console() -> (TempDir, Arc<Folder>, Console) {
        let place = TempDir::new().unwrap();
        let folder = Arc::new(Folder::make(place.path().join("guest")).unwrap());
        (place, Arc::clone(&folder), Console::new(folder))
    }

    async fn text(console: &Console, last_bytes: u64) -> Vec<u8> {
        let pieces: Vec<Bytes> = console.read(last_bytes, false).try_collect().await.unwrap();
        pieces.concat()
    }

    #[tokio::test]
    async fn log_is_read_from_where_somebody_wants_to_begin() {
        let (_place, folder, console) = console();
        fs::write(folder.file(LOG), "one two").unwrap();
        assert_eq!(
            (text(&console, 0).await, text(&console, 3).await),
            (b"one two".to_vec(), b"two".to_vec())
        );
        // A long one has lost its beginning.
        let log = fs::File::create(folder.file(LOG)).unwrap();
        log.write_all_at(b"the end", 1 << 20).unwrap();
        assert_eq!(text(&console, 0).await, b"the end");
    }

    #[tokio::test(start_paused = true)]
    async fn reader_follows_until_the_guest_is_forgotten() {
        let (_place, folder, console) = console();
        fs::write(folder.file(LOG), "").unwrap();
        let mut written = pin!(console.read(0, true));
        fs::write(folder.file(LOG), "boot").unwrap();
        assert_eq!(written.next().await.unwrap().unwrap(), "boot");
        fs::remove_file(folder.file(LOG)).unwrap();
        assert!(written.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn guest_that_reads_nothing_keeps_nobody_waiting() {
        let (_place, folder, console) = console();
        let _socket = folder.listen(CONSOLE).unwrap();
        let text = vec![b'a'; 1 << 20];
        let typed = async { while console.type_in(&text).await.is_ok() {} };
        timeout(TYPES_ON_WITHIN * 10, typed).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn connection_ends_when_nobody_types_any_more() {
        let (_place, folder, console) = console();
        console.type_in(b"a").await.unwrap_err();
        let socket = folder.listen(CONSOLE).unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = tokio::net::UnixListener::from_std(socket).unwrap();
        for word in ["one", "two"] {
            console.type_in(word.as_bytes()).await.unwrap();
            let (mut guest, _) = socket.accept().await.unwrap();
            let mut heard = String::new();
            guest.read_to_string(&mut heard).await.unwrap();
            assert_eq!(heard, word);
        }
    }
}
