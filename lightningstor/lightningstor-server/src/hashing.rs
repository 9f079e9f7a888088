//! The MD5 of all uploads, on one thread, which hashes what waits side by side: sixteen uploads cost little more than one.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lightningstor_md5::{LANES, Md5, Piece, update};
use tokio::sync::oneshot;

/// Blocks that wait.
const QUEUE_MAX: usize = 1_024;
/// So much of each block is hashed before another one may join.
const STEP_BYTES: usize = 64 << 10;
/// How long it takes to hash a KiB alone.
const ALONE_NS: u64 = 1_500;
/// No block waits longer for others, however long disks take.
const TIMEOUT_MAX: Duration = Duration::from_millis(50);

struct Job {
    md5: Md5,
    data: Bytes,
    /// Until then it may wait for others.
    until: Instant,
    answer: oneshot::Sender<Md5>,
}

/// Hashes blocks. Clones share the thread, which ends with the last of them.
#[derive(Debug, Clone)]
pub(crate) struct Hashing {
    queue: SyncSender<Job>,
    under_way: Arc<UnderWay>,
}

/// What is known of the uploads that are under way.
#[derive(Debug, Default)]
struct UnderWay {
    streams: AtomicUsize,
    /// How long it lately took to write a block.
    writing_ns: AtomicU64,
}

/// An upload that is being hashed, one block after the other.
#[derive(Debug)]
pub(crate) struct HashedStream(Hashing);

impl Hashing {
    pub(crate) fn start() -> io::Result<Self> {
        let (queue, waiting) = sync_channel(QUEUE_MAX);
        let under_way = Arc::<UnderWay>::default();
        let known = Arc::clone(&under_way);
        thread::Builder::new().name("md5".to_owned()).spawn(move || run(&waiting, &known))?;
        Ok(Self { queue, under_way })
    }

    /// Begins an upload, which lasts as long as the value.
    pub(crate) fn stream(&self) -> HashedStream {
        self.under_way.streams.fetch_add(1, Ordering::Relaxed);
        HashedStream(self.clone())
    }
}

impl HashedStream {
    /// Hashes the next block while it is being written. Returns what has become of the writing as well.
    pub(crate) async fn update<T>(
        &self,
        md5: Md5,
        data: Bytes,
        writing: impl Future<Output = T>,
    ) -> (Md5, T) {
        let writing = async {
            let started = Instant::now();
            let written = writing.await;
            self.0.under_way.note_writing(started.elapsed());
            written
        };
        tokio::join!(self.hash(md5, data), writing)
    }

    async fn hash(&self, mut md5: Md5, data: Bytes) -> Md5 {
        let (answer, hashed) = oneshot::channel();
        let until = Instant::now() + self.0.under_way.patience(data.len());
        let job = Job { md5: md5.clone(), data: data.clone(), until, answer };
        if self.0.queue.try_send(job).is_ok()
            && let Ok(hashed) = hashed.await
        {
            return hashed;
        }
        // Without the thread, or if very many wait for it, it takes longer.
        update(&mut [Piece { of: &mut md5, data: &data }]);
        md5
    }
}

impl UnderWay {
    /// Who notes this at the same time may be passed over.
    fn note_writing(&self, took: Duration) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX) / 8;
        let before = self.writing_ns.load(Ordering::Relaxed);
        self.writing_ns.store((before - before / 8).saturating_add(took), Ordering::Relaxed);
    }

    /// How long a block waits for others: for three quarters of the time in which it is being written, which leaves enough to hash it;
    /// or as long as it takes to hash it alone.
    fn patience(&self, bytes: usize) -> Duration {
        let writing = Duration::from_nanos(self.writing_ns.load(Ordering::Relaxed) / 4 * 3);
        writing.min(TIMEOUT_MAX).max(Duration::from_nanos(bytes as u64 / 1_024 * ALONE_NS))
    }
}

impl Drop for HashedStream {
    fn drop(&mut self) {
        self.0.under_way.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

fn run(waiting: &Receiver<Job>, under_way: &UnderWay) {
    let mut jobs: Vec<Job> = Vec::with_capacity(LANES);
    loop {
        if jobs.is_empty() {
            let Ok(first) = waiting.recv() else { return };
            jobs.push(first);
        }
        // Who has begun waits as well when others have ended: alone, the rest would take as long as all of them.
        while jobs.len() < LANES.min(under_way.streams.load(Ordering::Relaxed))
            && let Some(until) = jobs.iter().map(|job| job.until).min()
            && let Ok(next) = waiting.recv_timeout(until.saturating_duration_since(Instant::now()))
        {
            jobs.push(next);
        }
        while jobs.len() < LANES
            && let Ok(next) = waiting.try_recv()
        {
            jobs.push(next);
        }
        step(&mut jobs);
    }
}

/// Hashes the beginning of each block, and answers those that have come to their end.
fn step(jobs: &mut Vec<Job>) {
    let parts: Vec<Bytes> =
        jobs.iter_mut().map(|job| job.data.split_to(job.data.len().min(STEP_BYTES))).collect();
    let mut pieces: Vec<_> =
        jobs.iter_mut().zip(&parts).map(|(job, data)| Piece { of: &mut job.md5, data }).collect();
    update(&mut pieces);
    for Job { md5, answer, .. } in jobs.extract_if(.., |job| job.data.is_empty()) {
        // Its upload was given up.
        drop(answer.send(md5));
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[test]
    fn block_waits_for_others_while_it_is_being_written() {
        let under_way = UnderWay::default();
        let alone = under_way.patience(1 << 20);
        assert!((Duration::from_millis(1)..Duration::from_millis(2)).contains(&alone), "{alone:?}");
        (0..50).for_each(|_| under_way.note_writing(Duration::from_millis(20)));
        let usual = under_way.patience(1 << 20);
        assert!((Duration::from_millis(14)..=Duration::from_millis(15)).contains(&usual), "{usual:?}");
        under_way.note_writing(Duration::MAX);
        assert_eq!(under_way.patience(1 << 20), TIMEOUT_MAX);
    }

    #[tokio::test]
    async fn streams_are_not_mixed_up_whatever_their_lengths() {
        let hashing = Hashing::start().unwrap();
        let data = |number: usize| Bytes::from(vec![u8::try_from(number).unwrap(); number * 7_001]);
        let hashed = join_all((0..40).map(|number| {
            let hashing = hashing.stream();
            async move {
                let half = data(number);
                let (once, ()) = hashing.update(Md5::default(), half.clone(), async {}).await;
                hashing.update(once, half, async {}).await.0.finish()
            }
        }));
        for (number, found) in hashed.await.into_iter().enumerate() {
            let mut md5 = Md5::default();
            update(&mut [Piece { of: &mut md5, data: &[data(number), data(number)].concat() }]);
            assert_eq!(found, md5.finish(), "{number}");
        }
    }
}
