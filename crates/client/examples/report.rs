//! Appends to the list under a lock, and watches the keys that record the progress.

use std::{env, fs, time::Duration};

use paxosd_client::{Client, Condition, Op, Txn};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(env::var("PAXOSD_ENDPOINTS")?.split(','))
        .ca(fs::read(env::var("PAXOSD_CA_FILE")?)?)
        .token(fs::read_to_string(env::var("PAXOSD_TOKEN_FILE")?)?)
        .build()?;
    let mut progress = client.watch("progress/").await?;

    let report = client.lock("report").run(async |lock| {
        for part in 1..=20 {
            let index = client.append(&format!("part {part}")).await?.index;
            let key = format!("progress/{index}");
            let txn = Txn::new().when(lock.is_held()).when(Condition::absent(&key));
            let txn = txn.then(Op::put(&key, "done"));
            // The put makes its own condition false, so a repetition cannot apply it twice.
            while let Err(error) = client.txn(&txn).await {
                if !error.is_temporary() {
                    return Err(error);
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            eprintln!("part {part}: index {index}, revision {}", progress.next().await?.revision);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    });
    Ok(report.await??)
}
