//! `paxosd keys import`: copies the keys of an etcd out of a file of `etcdctl snapshot save`.
//!
//! They are written through etcd's API, many in one transaction. A key is created only if it does
//! not exist, so the command can be repeated after an error.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::mem;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::read;
use crate::cli::args::{Format, ImportArgs};
use crate::cli::ask::{Effect, ask, http_client};
use crate::cli::endpoint::{Call, Gateways, gateways};
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::config::Env;
use crate::etcd::messages::{
    Compare, CompareTarget, KeyValue, LeaseGrantRequest, LeaseGrantResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, RequestOp, TxnRequest,
    TxnResponse,
};
use crate::etcd::{Saved, SavedError};
use crate::http::HttpClient;
use crate::types::Role;

const CALLS: [Call; 1] = [(Role::Client, "/v3")];

/// The most keys of one transaction, and about how many bytes they have. A longer key comes alone.
const KEYS_MAX: usize = 100;
const BYTES_MAX: usize = 512 << 10;

/// What was done, or would be done.
#[derive(Debug, Default, Serialize)]
struct Summary {
    /// The revision of etcd at which the file was saved.
    revision: u64,
    /// Keys that are new here, and the bytes of their names and values.
    imported: u64,
    bytes: usize,
    /// Keys that had the same value.
    unchanged: u64,
    /// Keys that had another value, and have the new one now.
    replaced: u64,
    /// Keys that have another value, and keep it.
    kept: u64,
    /// The leases of these keys.
    leases: BTreeSet<i64>,
}

/// Writes keys to the cluster.
struct Import<'a> {
    args: &'a ImportArgs,
    client: HttpClient,
    gateways: Gateways,
    /// How long each lease lasts, in seconds.
    leases: BTreeMap<i64, i64>,
    waiting: Vec<KeyValue>,
    waiting_bytes: usize,
    summary: Summary,
}

/// Copies the keys of a file.
pub(super) async fn import(args: &ImportArgs, env: &Env) -> Result<(), Failure> {
    let broken = |error: SavedError| unusable(&args.file, &error);
    let file = File::open(&args.file);
    let file =
        file.map_err(|error| Failure::io(format!("open {}", args.file.display()), &error))?;
    let mut saved = Saved::open(file).map_err(broken)?;
    let gateways = gateways(&args.gateways, &CALLS, env)?;
    let mut import = Import {
        args,
        client: http_client(gateways.config.as_ref(), env)?,
        gateways,
        leases: saved.leases().clone(),
        waiting: Vec::new(),
        waiting_bytes: 0,
        summary: Summary { revision: saved.revision(), ..Summary::default() },
    };
    let mut leased = Vec::new();
    for key in saved.keys().map_err(broken)? {
        match key.map_err(broken)? {
            key if key.lease == 0 => import.add(key).await?,
            key => leased.push(key),
        }
    }
    import.write().await?;
    // Keys with leases may be locks, and the oldest one holds its lock. So each gets a revision of
    // its own, in their order. They come last, because their time begins now.
    leased.sort_by_key(|key| key.create_revision);
    for key in leased {
        import.add(key).await?;
        import.write().await?;
    }
    match args.gateways.output {
        Format::Json => output::line(&serde_json::json!(import.summary).to_string()),
        Format::Text => output::line(&import.summary.text(args.dry_run)),
    }
}

fn unusable(file: &Path, error: &SavedError) -> Failure {
    let message = format!("{} cannot be imported: {error}", file.display());
    Failure::new(Exit::Error, message).hint("save a new one with `etcdctl snapshot save`")
}

impl Import<'_> {
    async fn add(&mut self, key: KeyValue) -> Result<(), Failure> {
        let bytes = key.key.len() + key.value.len();
        if self.args.dry_run {
            self.summary.imported += 1;
            self.summary.bytes += bytes;
            self.summary.leases.extend(Some(key.lease).filter(|lease| *lease != 0));
            return Ok(());
        }
        if self.waiting.len() == KEYS_MAX || self.waiting_bytes + bytes > BYTES_MAX {
            self.write().await?;
        }
        self.waiting_bytes += bytes;
        self.waiting.push(key);
        Ok(())
    }

    /// Writes the keys that wait.
    async fn write(&mut self) -> Result<(), Failure> {
        self.waiting_bytes = 0;
        let mut keys = mem::take(&mut self.waiting);
        if let Err(failure) = self.write_all(&mut keys).await {
            let Summary { imported, .. } = self.summary;
            let failure = failure.about(&format!("stopped after {}", counted(imported, "new key")));
            return Err(failure.also_hint("then import the file again: it continues"));
        }
        Ok(())
    }

    async fn write_all(&mut self, keys: &mut Vec<KeyValue>) -> Result<(), Failure> {
        for key in &mut *keys {
            key.lease = self.lease(key.lease).await?;
        }
        let create = |key: &KeyValue| {
            let compare = Compare {
                target: CompareTarget::Create,
                key: key.key.clone(),
                create_revision: Some(0),
                ..Compare::default()
            };
            TxnRequest { compare: vec![compare], success: vec![put(key)], failure: Vec::new() }
        };
        let created = self.txn(keys, create).await?;
        for (key, _) in keys.iter().zip(&created).filter(|(_, is_created)| **is_created) {
            self.summary.imported += 1;
            self.summary.bytes += key.key.len() + key.value.len();
        }
        let mut created = created.into_iter();
        keys.retain(|_| !created.next().unwrap_or(false));

        let overwrite = self.args.overwrite;
        let compare = |key: &KeyValue| {
            let compare = Compare {
                target: CompareTarget::Value,
                key: key.key.clone(),
                value: Some(key.value.clone()),
                ..Compare::default()
            };
            TxnRequest { compare: vec![compare], ..TxnRequest::default() }
        };
        let same = self.txn(keys, compare).await?;
        if overwrite {
            // Apart from the comparison, because a long value fits into a request only once.
            let mut same = same.iter();
            keys.retain(|_| same.next() == Some(&false));
            self.txn(keys, |key| TxnRequest { success: vec![put(key)], ..TxnRequest::default() })
                .await?;
        }
        for is_same in same {
            let count = match (is_same, overwrite) {
                (true, _) => &mut self.summary.unchanged,
                (false, true) => &mut self.summary.replaced,
                (false, false) => &mut self.summary.kept,
            };
            *count += 1;
        }
        Ok(())
    }

    /// Applies a transaction for each key, all together. Returns whether their conditions held.
    async fn txn(
        &self,
        keys: &[KeyValue],
        txn: impl Fn(&KeyValue) -> TxnRequest,
    ) -> Result<Vec<bool>, Failure> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let inside = |key| RequestOp { request_txn: Some(txn(key)), ..RequestOp::default() };
        let all =
            TxnRequest { success: keys.iter().map(inside).collect(), ..TxnRequest::default() };
        let answer: TxnResponse = self.call("/kv/txn", &all).await?;
        let held = |txn: Option<TxnResponse>| txn.is_some_and(|txn| txn.succeeded);
        Ok(answer.responses.into_iter().map(|answer| held(answer.response_txn)).collect())
    }

    /// The lease of a key. If it does not exist here, it is created with its full time. A lease
    /// that had ended in etcd is none.
    async fn lease(&mut self, id: i64) -> Result<i64, Failure> {
        let Some(ttl) = self.leases.get(&id).copied() else { return Ok(0) };
        if !self.summary.leases.contains(&id) {
            let ask = LeaseTimeToLiveRequest { ID: id, keys: false };
            let known: LeaseTimeToLiveResponse = self.call("/lease/timetolive", &ask).await?;
            if known.TTL < 0 {
                let grant = LeaseGrantRequest { TTL: ttl, ID: id };
                let _: LeaseGrantResponse = self.call("/lease/grant", &grant).await?;
            }
            self.summary.leases.insert(id);
        }
        Ok(id)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        message: &impl Serialize,
    ) -> Result<T, Failure> {
        let Gateways { endpoints, path: root, .. } = &self.gateways;
        let body = Bytes::from(serde_json::json!(message).to_string());
        let request = |_| {
            let mut request = Request::new(Full::new(body.clone()));
            *request.method_mut() = Method::POST;
            (format!("{root}{path}"), request)
        };
        let patience = Duration::from_millis(self.args.gateways.timeout_ms);
        let reply = ask(&self.client, endpoints, patience, Effect::Write, request).await;
        read(&reply.map_err(|failure| {
            if failure.message.contains("database space exceeded") {
                return failure.hint("the store is full; delete keys");
            }
            failure
        })?)
    }
}

fn put(key: &KeyValue) -> RequestOp {
    let KeyValue { key, value, lease, .. } = key.clone();
    let put = PutRequest { key, value, lease, ..PutRequest::default() };
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

impl Summary {
    fn text(&self, is_dry: bool) -> String {
        let Self { revision, imported, bytes, unchanged, replaced, kept, leases } = self;
        let begin = if is_dry { "would import" } else { "imported" };
        let mut lines = vec![format!(
            "{begin} {} with {} KiB, from revision {revision}",
            counted(*imported, "key"),
            bytes.div_ceil(1024),
        )];
        if *unchanged > 0 {
            lines.push(format!("{} had the same value already", counted(*unchanged, "key")));
        }
        if *replaced > 0 {
            lines.push(format!(
                "{} had another value, which was replaced",
                counted(*replaced, "key")
            ));
        }
        if *kept > 0 {
            let kept = counted(*kept, "key");
            lines.push(format!("{kept} with another value stayed as before; see --overwrite"));
        }
        if !leases.is_empty() {
            let ids: Vec<String> = leases.iter().map(|id| format!("{id:x}")).collect();
            let count = counted(u64::try_from(ids.len()).unwrap_or(u64::MAX), "lease");
            lines.push(format!(
                "{count} with the full time; without a renewal, the keys end with it: {}",
                ids.join(", ")
            ));
        }
        lines.join("\n")
    }
}

fn counted(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_became_of_each_key() {
        let summary = Summary {
            revision: 70,
            imported: 1,
            bytes: 2000,
            unchanged: 2,
            replaced: 3,
            kept: 4,
            leases: [255, 7].into(),
        };
        let expected = "\
            imported 1 key with 2 KiB, from revision 70\n\
            2 keys had the same value already\n\
            3 keys had another value, which was replaced\n\
            4 keys with another value stayed as before; see --overwrite\n\
            2 leases with the full time; without a renewal, the keys end with it: 7, ff";
        assert_eq!(summary.text(false), expected);
        let empty = Summary { revision: 1, ..Summary::default() };
        assert_eq!(empty.text(true), "would import 0 keys with 0 KiB, from revision 1");
    }
}
