//! Implements the core's `Bucket` for S3 and for a directory. All calls block. Objects are
//! encrypted and decrypted here, and prefetched during a replay.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxosd_config::Env;
use paxosd_core::backup::archive::Bucket;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::folder::{Folder, looks_remote};
use super::s3::{self, S3};
use super::seal::EncryptionKeys;
use crate::args::archive::AccessArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::print_to_stderr;

/// How long a command that only reads the archive retries a failed request.
const READER_RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the archiver retries a failed request. The time is short, because the archiver's main
/// loop tries again soon anyway.
const WRITER_RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of objects that are downloaded before they are needed.
const PREFETCH_OBJECTS_MAX: usize = 32;
/// The maximum total size of the objects that are downloaded before they are needed.
const PREFETCH_BYTES_MAX: u64 = 64 << 20;

/// The name, the size in bytes and the modification time in Unix milliseconds of each object.
pub(crate) type Listing = Vec<(String, u64, u64)>;

/// An open archive: the S3 bucket or the directory that holds a cluster's continuous backup.
pub(crate) struct Archive {
    /// The `s3://` URL of the archive, or the absolute path of its directory.
    pub(crate) url: String,
    /// The S3 bucket or the directory that holds the objects.
    store: ObjectStorage,
    encryption_keys: EncryptionKeys,
    /// The objects that will be read next, in order.
    prefetch_queue: Mutex<VecDeque<Prefetch>>,
    /// The number of bytes uploaded or downloaded so far, for the progress display.
    pub(crate) bytes_transferred: Arc<AtomicU64>,
    /// Runs the asynchronous I/O behind this type's blocking calls.
    pub(crate) runtime: Runtime,
}

/// Where the objects of an archive are stored.
#[derive(Clone)]
enum ObjectStorage {
    S3(Arc<S3>),
    Folder(Arc<Folder>),
}

/// An object that will be read soon. `download` is set once its download has started.
struct Prefetch {
    name: String,
    /// The size of the object, in bytes.
    size: u64,
    download: Option<JoinHandle<io::Result<Bytes>>>,
}

impl Archive {
    /// Opens the archive at `url` without sending any request. If `is_for_writing` is set, a
    /// missing directory is created.
    pub(crate) fn open(
        url: &str,
        access: &AccessArgs,
        is_for_writing: bool,
        env: &Env,
    ) -> Result<Self, Failure> {
        let keys =
            access.key_file.as_deref().map(EncryptionKeys::read).transpose()?.unwrap_or_default();
        let (url, store) = if let Some(place) = url.strip_prefix("s3://") {
            let retries = if is_for_writing { WRITER_RETRY_TIMEOUT } else { READER_RETRY_TIMEOUT };
            (
                url.trim_end_matches('/').to_owned(),
                ObjectStorage::S3(s3::open(place, access, retries, env)?.into()),
            )
        } else {
            let folder = open_directory(url, is_for_writing)?;
            (folder.path.display().to_string(), ObjectStorage::Folder(folder.into()))
        };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Failure::io("start the runtime", &error))?;
        Ok(Self {
            url,
            store,
            encryption_keys: keys,
            prefetch_queue: Mutex::default(),
            bytes_transferred: Arc::default(),
            runtime,
        })
    }

    /// Converts an I/O error of this archive into a failure with an exit code and a hint.
    pub(crate) fn io_failure(&self, error: &io::Error) -> Failure {
        let is_refused = error.kind() == ErrorKind::PermissionDenied;
        let exit = if is_refused { Exit::Refused } else { Exit::Error };
        let failure =
            Failure::new(exit, format!("the archive {} cannot be used: {error}", self.url));
        match (self.url.starts_with("s3:"), is_refused) {
            (false, _) => failure,
            (true, true) => {
                failure.hint("check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their permissions")
            }
            (true, false) => failure
                .hint("try again later; or check the bucket, AWS_REGION and AWS_ENDPOINT_URL"),
        }
    }

    fn spawn_download(&self, name: String) -> JoinHandle<io::Result<Bytes>> {
        match self.store.clone() {
            ObjectStorage::S3(s3) => self.runtime.spawn(async move { s3.get(&name).await }),
            ObjectStorage::Folder(folder) => self.runtime.spawn_blocking(move || folder.get(&name)),
        }
    }

    /// If `name` is the next object in the prefetch queue, starts further downloads, and removes
    /// and returns the download of `name`, if one was started.
    fn take_prefetched(&self, name: &str) -> Option<JoinHandle<io::Result<Bytes>>> {
        let mut prefetch_queue = self.prefetch_queue.lock();
        let mut bytes = 0;
        prefetch_queue.front().filter(|next| next.name == name)?;
        for Prefetch { name, size, download: fetch } in
            prefetch_queue.iter_mut().take(PREFETCH_OBJECTS_MAX)
        {
            bytes = size.saturating_add(bytes);
            if bytes <= PREFETCH_BYTES_MAX && fetch.is_none() {
                *fetch = Some(self.spawn_download(name.clone()));
            }
        }
        prefetch_queue.pop_front()?.download
    }

    fn count_transferred_bytes(&self, bytes: &[u8]) {
        self.bytes_transferred
            .fetch_add(u64::try_from(bytes.len()).unwrap_or(0), Ordering::Relaxed);
    }
}

impl Bucket for Archive {
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.count_transferred_bytes(&bytes);
        let pieces = self.encryption_keys.encrypt(name, bytes)?;
        match &self.store {
            ObjectStorage::S3(s3) => self.runtime.block_on(s3.put(name, pieces)),
            ObjectStorage::Folder(folder) => folder.put(name, &pieces),
        }
    }

    fn get(&self, name: &str) -> io::Result<Bytes> {
        let fetch =
            self.take_prefetched(name).unwrap_or_else(|| self.spawn_download(name.to_owned()));
        let object = match self.runtime.block_on(fetch)? {
            // Retry once: a new object may not have reached every server of the store yet.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.runtime.block_on(self.spawn_download(name.to_owned()))??
            }
            fetched => fetched?,
        };
        self.count_transferred_bytes(&object);
        self.encryption_keys.decrypt(name, &object)
    }

    fn list(&self) -> io::Result<Listing> {
        match &self.store {
            ObjectStorage::S3(s3) => self.runtime.block_on(s3.list()),
            ObjectStorage::Folder(folder) => folder.list(),
        }
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        match &self.store {
            ObjectStorage::S3(s3) => self.runtime.block_on(s3.delete(names)),
            ObjectStorage::Folder(folder) => folder.delete(names),
        }
    }

    fn list_part(&self, chain: &str, after: &str, count: usize) -> io::Result<Listing> {
        match &self.store {
            ObjectStorage::S3(s3) => {
                self.runtime.block_on(s3.list_chain_objects_after(chain, after, count))
            }
            ObjectStorage::Folder(folder) => folder.list_chain_objects_after(chain, after, count),
        }
    }

    fn fetch_ahead(&self, objects: Vec<(String, u64)>) {
        let mut prefetch_queue = self.prefetch_queue.lock();
        prefetch_queue.drain(..).filter_map(|it| it.download).for_each(|fetch| fetch.abort());
        prefetch_queue.extend(objects.into_iter().map(|(name, size)| Prefetch {
            name,
            size,
            download: None,
        }));
    }
}

fn open_directory(place: &str, is_for_writing: bool) -> Result<Folder, Failure> {
    let path = Path::new(place);
    // Accept a name that looks remote if the directory exists: an earlier version may have created
    // it.
    if place.is_empty() || looks_remote(place) && !path.is_dir() {
        return Err(Failure::new(Exit::Usage, format!("`{place}` is not an archive"))
            .hint("write s3://BUCKET/PATH or a directory; AWS_ENDPOINT_URL names a server")
            .append_hint("mount the disk of another machine first, and name its mount point"));
    }
    let folder = Folder::open(path, is_for_writing)
        .map_err(|error| Failure::io(format!("open the archive {place}"), &error))?;
    if is_for_writing && (path.is_relative() || looks_remote(place)) {
        let hint = "write an absolute path, or s3://BUCKET/PATH";
        print_to_stderr(&format!(
            "warning: the archive is the local directory {}\n  hint: {hint}",
            folder.path.display()
        ));
    }
    Ok(folder)
}
