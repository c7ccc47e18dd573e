//! An archive in S3 or in a directory, with calls that block.

use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    ClientConfigKey, ClientOptions, Error, ObjectMeta, ObjectStore, ObjectStoreExt as _,
    RetryConfig,
};
use tokio::runtime::Runtime;

use super::args::AccessArgs;
use super::seal::Keys;
use crate::backup::archive::Bucket;
use crate::cli::exit::{Exit, Failure};
use crate::config::{Env, variable};

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// How often a failed request is repeated. The library's default hides a wrong address for minutes.
const RETRIES_MAX: usize = 4;

/// The codes with which S3 refuses a caller.
const REFUSALS: [&str; 3] = ["AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch"];

pub(super) struct Archive {
    pub(super) url: String,
    store: Box<dyn ObjectStore>,
    keys: Keys,
    /// Bytes that were stored or read so far.
    pub(super) moved: Arc<AtomicU64>,
    pub(super) runtime: Runtime,
}

impl Archive {
    /// Makes no call yet. A missing directory is made if the command `writes`.
    pub(super) fn open(
        url: &str,
        access: &AccessArgs,
        writes: bool,
        env: &Env,
    ) -> Result<Self, Failure> {
        let keys = access.key_file.as_deref().map(Keys::read).transpose()?.unwrap_or_default();
        let store = match url.split_once("://") {
            Some(("s3", place)) => s3(place, access, env)?,
            None if !url.is_empty() && !url.starts_with("s3:") => directory(url, writes)?,
            Some(_) | None => {
                return Err(Failure::new(Exit::Usage, format!("`{url}` is not an archive")).hint(
                    "write s3://BUCKET/PATH or a directory; AWS_ENDPOINT_URL names a server",
                ));
            }
        };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Failure::io("start the runtime", &error))?;
        Ok(Self { url: url.to_owned(), store, keys, moved: Arc::default(), runtime })
    }

    /// The failure of a command because of `error`.
    pub(super) fn failure(&self, error: &io::Error) -> Failure {
        let is_refused = error.kind() == ErrorKind::PermissionDenied;
        let exit = if is_refused { Exit::Refused } else { Exit::Error };
        let failure =
            Failure::new(exit, format!("the archive {} cannot be used: {error}", self.url));
        match (self.url.starts_with("s3:"), is_refused) {
            (false, _) => failure,
            (true, true) => {
                failure.hint("check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their rights")
            }
            (true, false) => {
                failure.hint("check the name of the bucket, AWS_REGION and AWS_ENDPOINT_URL")
            }
        }
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        self.runtime.block_on(call).map_err(|error| plain(&error))
    }

    fn count(&self, bytes: &[u8]) {
        self.moved.fetch_add(u64::try_from(bytes.len()).unwrap_or(0), Ordering::Relaxed);
    }
}

impl Bucket for Archive {
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.count(&bytes);
        let object = self.keys.seal(name, bytes)?.into_iter().collect();
        self.wait(self.store.put(&name.into(), object)).map(drop)
    }

    fn get(&self, name: &str) -> io::Result<Bytes> {
        let object = self.wait(async { self.store.get(&name.into()).await?.bytes().await })?;
        self.count(&object);
        self.keys.open(name, &object)
    }

    fn list(&self) -> io::Result<Vec<(String, u64, u64)>> {
        let listed = |ObjectMeta { location, size, last_modified, .. }| {
            (location.into(), size, last_modified.timestamp_millis().unsigned_abs())
        };
        self.wait(async {
            // Only folders with names like those of chains: `lost+found` cannot be read.
            let mut folders = self.store.list_with_delimiter(None).await?.common_prefixes;
            folders.retain(|it| it.as_ref().chars().all(|it| it.is_ascii_hexdigit() || it == '-'));
            let objects = stream::iter(folders).flat_map(|folder| self.store.list(Some(&folder)));
            objects.map_ok(listed).try_collect().await
        })
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(Path::from(&**name))).collect();
        self.wait(async {
            let mut results = self.store.delete_stream(stream::iter(paths).boxed());
            while let Some(result) = results.next().await {
                // Another archiver may have been quicker.
                if !matches!(result, Err(Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }
}

fn directory(path: &str, makes: bool) -> Result<Box<dyn ObjectStore>, Failure> {
    let failed = |error| Failure::io(format!("open the archive {path}"), &error);
    if makes {
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
    }
    std::fs::read_dir(path).map_err(failed)?;
    let store = LocalFileSystem::new_with_prefix(path).map_err(|error| failed(plain(&error)))?;
    Ok(Box::new(store.with_fsync(true).with_automatic_cleanup(true)))
}

fn s3(place: &str, access: &AccessArgs, env: &Env) -> Result<Box<dyn ObjectStore>, Failure> {
    let has_keys =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|it| variable(env, it).is_some());
    // Without them, the library would call the cloud's metadata address.
    if has_keys != [true; 2] && !access.cloud_credentials {
        return Err(Failure::new(
            Exit::Usage,
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        )
        .hint("set both; or add --cloud-credentials for the role of this machine or pod"));
    }
    let wrong =
        |why: String| Failure::new(Exit::Usage, format!("s3://{place} cannot be used: {why}"));
    let (bucket, folder) = place.split_once('/').unwrap_or((place, ""));
    if bucket.is_empty()
        || !bucket.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
    {
        return Err(wrong("that is not the name of a bucket".to_owned()));
    }
    let mut builder = AmazonS3Builder::new()
        .with_client_options(ClientOptions::new().with_timeout(REQUEST_TIMEOUT))
        .with_retry(RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: REQUEST_TIMEOUT,
            ..RetryConfig::default()
        });
    for (name, value) in
        env.iter().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
    {
        let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() else { continue };
        let value = value.trim();
        let is_endpoint = name.starts_with("AWS_ENDPOINT");
        // The library panics on these.
        let is_url = || {
            value
                .parse::<hyper::Uri>()
                .is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
        };
        if is_endpoint && !is_url() {
            return Err(wrong(format!("{name} is not a URL with https:// or http://")));
        }
        if value.contains(char::is_control) || name.ends_with("_REGION") && !is_region(value) {
            return Err(wrong(format!("{name} has characters that it cannot have")));
        }
        if is_endpoint && value.starts_with("http://") {
            // The library fails on a system without certificates, even if it needs none.
            let no_roots = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
            builder = builder
                .with_allow_http(true)
                .with_config(no_roots, (!access.cloud_credentials).to_string());
        }
        builder = builder.with_config(key, value);
    }
    let store = builder
        .with_bucket_name(bucket)
        .build()
        .map_err(|error| wrong(plain(&error).to_string()))?;
    Ok(Box::new(PrefixStore::new(
        store,
        Path::parse(folder).map_err(|error| wrong(error.to_string()))?,
    )))
}

fn is_region(text: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

/// The last cause of `error`, or the sentence in the server's answer.
fn plain(error: &Error) -> io::Error {
    let first: &(dyn std::error::Error + 'static) = error;
    let cause = std::iter::successors(Some(first), |it| it.source()).last().unwrap_or(first);
    let text = error.to_string();
    let tag = |name| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let is_missing = matches!(error, Error::NotFound { .. }) && tag("Code") != Some("NoSuchBucket");
    if is_missing {
        return io::Error::new(ErrorKind::NotFound, "it is missing");
    }
    let is_refused = tag("Code").is_some_and(|code| REFUSALS.contains(&code))
        || cause
            .downcast_ref::<io::Error>()
            .is_some_and(|it| it.kind() == ErrorKind::PermissionDenied);
    let kind = if is_refused { ErrorKind::PermissionDenied } else { ErrorKind::Other };
    io::Error::new(kind, tag("Message").map_or_else(|| cause.to_string(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_needs_credentials_unless_an_option_allows_to_ask_the_cloud() {
        let env = Env::from([("AWS_ACCESS_KEY_ID".to_owned(), String::new())]);
        let failure = s3("bucket", &AccessArgs::default(), &env).err().unwrap();
        assert!(failure.to_string().contains("--cloud-credentials"), "{failure}");
    }
}
