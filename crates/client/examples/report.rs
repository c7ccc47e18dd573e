//! Appends to the list under a lock, and watches the keys that record the progress.

use std::{env, fs, time::Duration};

use paxosd_client::{Client, Op, Txn};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(env::var("PAXOSD_ENDPOINTS")?.split(','))
        .ca(fs::read(env::var("PAXOSD_CA_FILE")?)?)
        .token(fs::read_to_string(env::var("PAXOSD_TOKEN_FILE")?)?)
        .build()?;
    let mut progress = client.watch("progress/").await?;

    let report = client.lock("report").run(async |lock| {
        for part in 1..=20 {
            let key = format!("progress/{}/{part}", lock.fencing_token());
            let txn = Txn::new().when(lock.is_held()).then(Op::put(&key, "done"));
            let txn = txn.then(Op::append(&format!("part {part}"))?);
            // With its own idempotency key, the transaction is safe to repeat after any error.
            let done = loop {
                match client.txn_once(&key, &txn).await {
                    Err(error) if error.is_temporary() => sleep(Duration::from_millis(200)).await,
                    done => break done?,
                }
            };
            let Some(index) = done.results.last().and_then(|it| it.index) else {
                return Err("the lock is lost".into());
            };
            eprintln!("part {part}: index {index}, revision {}", progress.next().await?.revision);
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    report.await?
}
