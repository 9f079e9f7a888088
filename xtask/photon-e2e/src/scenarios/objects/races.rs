//! When many clients race with conditional writes to one key, exactly one succeeds.

use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;

use super::{Run, with_bucket};
use crate::{
    cloud::Layout,
    s3::{Connection, Key, S3Request},
};

const BUCKET: &str = "/races";
const CLIENTS: usize = 64;

/// For each of ten keys, the clients race to create it and then to replace it.
pub(in crate::scenarios) async fn conditional_write_race_has_one_winner(run: Run) -> Result<()> {
    race(run, 10).await
}

pub(in crate::scenarios) async fn thousand_conditional_write_races_have_one_winner_each(
    run: Run,
) -> Result<()> {
    race(run, 1_000).await
}

async fn race(run: Run, keys: usize) -> Result<()> {
    let (_cloud, key) = with_bucket(&run.dir, BUCKET, Layout::default()).await?;
    let mut clients = try_join_all((0..CLIENTS).map(|_| key.connect())).await?;
    for number in 0..keys {
        let path = format!("{BUCKET}/{number}");
        let etag = race_once(&key, &mut clients, &path, ("if-none-match", "*")).await?;
        // This race would have no winner if the stored object were not the acknowledged one.
        race_once(&key, &mut clients, &path, ("if-match", &etag)).await?;
    }
    Ok(())
}

/// Has every client write different data under `condition`. Checks that exactly one succeeds, and returns its
/// ETag.
async fn race_once(
    key: &Key,
    clients: &mut [Connection],
    path: &str,
    condition: (&str, &str),
) -> Result<String> {
    let puts = clients.iter_mut().enumerate().map(async |(number, client)| {
        let data = format!("by {number}, {condition:?}");
        let headers = [condition];
        let request = S3Request { headers: &headers, data: data.as_bytes(), ..S3Request::new("PUT", path) };
        let response = client.request(key, &request).await?;
        if response.status == 412 { Ok(None) } else { response.expect_status(200).map(Some) }
    });
    let winners: Vec<_> = try_join_all(puts).await?.into_iter().flatten().collect();
    let [response] = &winners[..] else {
        bail!("{} of {CLIENTS} clients have written {path} with {condition:?}", winners.len());
    };
    response.header("etag").map(str::to_owned).context("an object has no ETag")
}
