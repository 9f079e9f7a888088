//! Computes the MD5 of all uploads on one thread with SIMD, so that 16 uploads cost little more than one.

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

/// The maximum number of queued blocks.
const QUEUE_MAX: usize = 1_024;
/// New blocks can join the batch after each step of this size.
const STEP_BYTES: usize = 64 << 10;
/// The time to hash 1 KiB without batching.
const SCALAR_NS_PER_KIB: u64 = 1_500;
/// The longest that a block waits for a batch, however slow the disks are.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(50);

struct Job {
    md5: Md5,
    data: Bytes,
    /// How long the block may wait for others to join its batch.
    deadline: Instant,
    reply: oneshot::Sender<Md5>,
}

/// A handle to the hashing thread, which exits when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Hashing {
    queue: SyncSender<Job>,
    stats: Arc<UploadStats>,
}

/// Statistics of the uploads in flight.
#[derive(Debug, Default)]
struct UploadStats {
    streams: AtomicUsize,
    /// A moving average of the time to write a block.
    write_latency_ns: AtomicU64,
}

/// An upload that is being hashed, one block after the other.
#[derive(Debug)]
pub(crate) struct HashedStream(Hashing);

impl Hashing {
    pub(crate) fn start() -> io::Result<Self> {
        let (queue, receiver) = sync_channel(QUEUE_MAX);
        let stats = Arc::<UploadStats>::default();
        let thread_stats = Arc::clone(&stats);
        thread::Builder::new().name("md5".to_owned()).spawn(move || run(&receiver, &thread_stats))?;
        Ok(Self { queue, stats })
    }

    /// Registers an upload until the returned value is dropped.
    pub(crate) fn stream(&self) -> HashedStream {
        self.stats.streams.fetch_add(1, Ordering::Relaxed);
        HashedStream(self.clone())
    }
}

impl HashedStream {
    /// Hashes the next block concurrently with its write, and returns both results.
    pub(crate) async fn update<T>(&self, md5: Md5, data: Bytes, write: impl Future<Output = T>) -> (Md5, T) {
        let write = async {
            let start = Instant::now();
            let result = write.await;
            self.0.stats.record_write_latency(start.elapsed());
            result
        };
        tokio::join!(self.hash(md5, data), write)
    }

    async fn hash(&self, mut md5: Md5, data: Bytes) -> Md5 {
        let (reply, digest) = oneshot::channel();
        let deadline = Instant::now() + self.0.stats.batch_delay(data.len());
        let job = Job { md5: md5.clone(), data: data.clone(), deadline, reply };
        if self.0.queue.try_send(job).is_ok()
            && let Ok(digest) = digest.await
        {
            return digest;
        }
        // Hash on this thread if the queue is full or the hashing thread is gone.
        update(&mut [Piece { of: &mut md5, data: &data }]);
        md5
    }
}

impl UploadStats {
    /// Updates the moving average. Concurrent updates may be lost.
    fn record_write_latency(&self, latency: Duration) {
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX) / 8;
        let average = self.write_latency_ns.load(Ordering::Relaxed);
        self.write_latency_ns.store((average - average / 8).saturating_add(latency), Ordering::Relaxed);
    }

    /// How long a block waits for a batch: three quarters of a typical write, which leaves time to hash it,
    /// but at least the time to hash it alone.
    fn batch_delay(&self, bytes: usize) -> Duration {
        let delay = Duration::from_nanos(self.write_latency_ns.load(Ordering::Relaxed) / 4 * 3);
        delay.min(BATCH_DELAY_MAX).max(Duration::from_nanos(bytes as u64 / 1_024 * SCALAR_NS_PER_KIB))
    }
}

impl Drop for HashedStream {
    fn drop(&mut self) {
        self.0.stats.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

fn run(receiver: &Receiver<Job>, stats: &UploadStats) {
    let mut jobs: Vec<Job> = Vec::with_capacity(LANES);
    loop {
        if jobs.is_empty() {
            let Ok(first) = receiver.recv() else { return };
            jobs.push(first);
        }
        // Partly hashed blocks wait for new ones too, because finishing alone costs as much as a full batch.
        while jobs.len() < LANES.min(stats.streams.load(Ordering::Relaxed))
            && let Some(deadline) = jobs.iter().map(|job| job.deadline).min()
            && let Ok(next) = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            jobs.push(next);
        }
        while jobs.len() < LANES
            && let Ok(next) = receiver.try_recv()
        {
            jobs.push(next);
        }
        step(&mut jobs);
    }
}

/// Hashes the next step of each block, and replies to the finished jobs.
fn step(jobs: &mut Vec<Job>) {
    let parts: Vec<Bytes> =
        jobs.iter_mut().map(|job| job.data.split_to(job.data.len().min(STEP_BYTES))).collect();
    let mut pieces: Vec<_> =
        jobs.iter_mut().zip(&parts).map(|(job, data)| Piece { of: &mut job.md5, data }).collect();
    update(&mut pieces);
    for Job { md5, reply, .. } in jobs.extract_if(.., |job| job.data.is_empty()) {
        // The upload may have been cancelled.
        drop(reply.send(md5));
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[test]
    fn batch_delay_follows_write_latency() {
        let stats = UploadStats::default();
        let initial_delay = stats.batch_delay(1 << 20);
        assert!(
            (Duration::from_millis(1)..Duration::from_millis(2)).contains(&initial_delay),
            "{initial_delay:?}"
        );
        (0..50).for_each(|_| stats.record_write_latency(Duration::from_millis(20)));
        let typical_delay = stats.batch_delay(1 << 20);
        assert!(
            (Duration::from_millis(14)..=Duration::from_millis(15)).contains(&typical_delay),
            "{typical_delay:?}"
        );
        stats.record_write_latency(Duration::MAX);
        assert_eq!(stats.batch_delay(1 << 20), BATCH_DELAY_MAX);
    }

    #[tokio::test]
    async fn concurrent_streams_get_their_own_digests() {
        let hashing = Hashing::start().unwrap();
        let data = |number: usize| Bytes::from(vec![u8::try_from(number).unwrap(); number * 7_001]);
        let digests = join_all((0..40).map(|number| {
            let hashing = hashing.stream();
            async move {
                let half = data(number);
                let (state, ()) = hashing.update(Md5::default(), half.clone(), async {}).await;
                hashing.update(state, half, async {}).await.0.finish()
            }
        }));
        for (number, actual) in digests.await.into_iter().enumerate() {
            let mut md5 = Md5::default();
            update(&mut [Piece { of: &mut md5, data: &[data(number), data(number)].concat() }]);
            assert_eq!(actual, md5.finish(), "{number}");
        }
    }
}
