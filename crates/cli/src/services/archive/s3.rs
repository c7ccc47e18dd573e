//! Stores the objects of an archive in S3, through the `object_store` library. The module
//! `transport` sends its HTTP requests.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, Certificate, ClientConfigKey, ClientOptions, Error, ObjectMeta,
    ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};
use paxosd_config::{Env, variable};
use paxosd_core::backup::archive::Chain;

use super::bucket::Listing;
use super::transport::{Connector, NOT_IMPLEMENTED, xml_element_text};
use crate::args::archive::AccessArgs;
use crate::output::exit::{Exit, Failure};

/// The longest pause before a request is repeated.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The maximum number of chains that are listed concurrently.
const CONCURRENT_LISTINGS_MAX: usize = 8;

/// The codes with which S3 refuses a caller.
const AUTH_ERROR_CODES: [&str; 6] = [
    "AccessDenied",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
];

/// The statuses other than 501 with which stores refuse a call that they do not know.
const UNKNOWN_CALL_STATUSES: [&str; 3] =
    ["400 Bad Request", "404 Not Found", "405 Method Not Allowed"];

/// The codes with which stores refuse a call that they do not know.
const UNKNOWN_CALL_CODES: [&str; 6] = [
    "InvalidArgument",
    "InvalidRequest",
    "MalformedXML",
    "MethodNotAllowed",
    "NoSuchKey",
    "NotImplemented",
];

/// The words, in lower case, with which stores refuse to delete an object under a retention lock.
const LOCKED_OBJECT_WORDS: [&str; 3] = ["object lock", "worm protected", "objectlocked"];

/// S3 has refused an object because of its storage class, with this message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct InColdStorage(String);

/// An archive's objects in S3, below one path prefix of a bucket.
pub(super) struct S3(PrefixStore<AmazonS3>);

impl S3 {
    /// Stores the concatenated `pieces` as the object `name`.
    pub(super) async fn put(&self, name: &str, pieces: Vec<Bytes>) -> io::Result<()> {
        let stored = self.0.put(&name.into(), pieces.into_iter().collect()).await;
        stored.map(drop).map_err(|error| match object_error(&error) {
            simplified if simplified.to_string().contains("Object Lock") => {
                with_hint(&simplified, "set AWS_CHECKSUM_ALGORITHM=sha256")
            }
            simplified => simplified,
        })
    }

    /// Returns the contents of the object `name`.
    pub(super) async fn get(&self, name: &str) -> io::Result<Bytes> {
        async { self.0.get(&name.into()).await?.bytes().await }
            .await
            .map_err(|error| object_error(&error))
    }

    /// Lists the objects of all backup chains.
    pub(super) async fn list(&self) -> io::Result<Listing> {
        let list = |chain| self.0.list(Some(&chain)).map_ok(listing_entry).try_collect::<Listing>();
        let listings = stream::iter(self.list_chain_prefixes().await?)
            .map(list)
            .buffered(CONCURRENT_LISTINGS_MAX);
        listings.try_concat().await.map_err(|error| simplify(&error))
    }

    /// Lists up to `count` objects of the backup chain `chain` whose names sort after `after`.
    pub(super) async fn list_chain_objects_after(
        &self,
        chain: &str,
        after: &str,
        count: usize,
    ) -> io::Result<Listing> {
        // First look for the backup chain in the bucket's top-level listing, as a restore would. If
        // that listing omits the chain, a restore cannot find its objects, so report none.
        let Some(chain) =
            self.list_chain_prefixes().await?.into_iter().find(|path| path.as_ref() == chain)
        else {
            return Ok(Vec::new());
        };
        let objects = if after.is_empty() {
            self.0.list(Some(&chain))
        } else {
            self.0.list_with_offset(Some(&chain), &after.into())
        };
        objects
            .take(count)
            .map_ok(listing_entry)
            .try_collect()
            .await
            .map_err(|error| simplify(&error))
    }

    /// Deletes the objects `names`. An object that is already gone is not an error.
    pub(super) async fn delete(&self, names: &[String]) -> io::Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(Path::from(&**name))).collect();
        let mut results = self.0.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            result.err().and_then(|error| deletion_error(&error)).map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// Lists the top-level prefixes (folders) of the archive. There is one for each backup chain.
    async fn list_chain_prefixes(&self) -> io::Result<Vec<Path>> {
        let all = self.0.list_with_delimiter(None).await.map_err(|error| simplify(&error))?;
        Ok(all.common_prefixes.into_iter().filter(|path| Chain::is_name(path.as_ref())).collect())
    }
}

/// Configures a client for `place`, which is `BUCKET/PATH`, without sending any request. Failed
/// requests are retried for up to `retry_timeout`.
pub(super) fn open(
    place: &str,
    access: &AccessArgs,
    retry_timeout: Duration,
    env: &Env,
) -> Result<S3, Failure> {
    let has_keys =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| variable(env, name).is_some());
    // If either AWS key variable is missing, the S3 library would request credentials from the
    // cloud's metadata service. Allow that only with `--cloud-credentials`.
    if has_keys != [true; 2] && !access.cloud_credentials {
        return Err(Failure::new(
            Exit::Usage,
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        )
        .hint("set both; or add --cloud-credentials for the role of this machine or pod"));
    }
    let usage_error =
        |why: String| Failure::new(Exit::Usage, format!("s3://{place} cannot be used: {why}"));
    let (bucket, folder) = place.split_once('/').unwrap_or((place, ""));
    if bucket.is_empty()
        || !bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
    {
        return Err(usage_error("that is not the name of a bucket".to_owned()));
    }
    let backoff =
        BackoffConfig { max_backoff: RETRY_BACKOFF_MAX, base: 3.0, ..BackoffConfig::default() };
    let mut builder = AmazonS3Builder::new()
        .with_client_options(http_client_options(env).map_err(usage_error)?)
        .with_http_connector(Connector)
        .with_retry(RetryConfig { backoff, max_retries: usize::MAX, retry_timeout });
    for (name, value) in
        env.iter().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
    {
        let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() else { continue };
        let value = value.trim();
        let is_endpoint = name.starts_with("AWS_ENDPOINT");
        // Validate the values first: the library panics on a malformed endpoint or region.
        let is_url = || {
            value
                .parse::<hyper::Uri>()
                .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
        };
        if is_endpoint && !is_url() {
            return Err(usage_error(format!("{name} is not a URL with https:// or http://")));
        }
        if value.contains(char::is_control)
            || name.ends_with("_REGION") && !is_valid_region_name(value)
        {
            return Err(usage_error(format!("{name} contains invalid characters")));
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
        .map_err(|error| usage_error(simplify(&error).to_string()))?;
    Ok(S3(PrefixStore::new(
        store,
        Path::parse(folder).map_err(|error| usage_error(error.to_string()))?,
    )))
}

fn http_client_options(env: &Env) -> Result<ClientOptions, String> {
    let options = ClientOptions::new().with_timeout_disabled();
    let Some(file) = variable(env, "AWS_CA_BUNDLE") else { return Ok(options) };
    let pem = std::fs::read(file.trim())
        .map_err(|error| format!("AWS_CA_BUNDLE names {file}: {error}"))?;
    let roots = Certificate::from_pem_bundle(&pem).ok().filter(|all| !all.is_empty());
    let roots =
        roots.ok_or_else(|| format!("AWS_CA_BUNDLE names {file}, which has no certificate"))?;
    Ok(roots.into_iter().fold(options, ClientOptions::with_root_certificate))
}

/// Returns an object's name, its size in bytes, and its modification time in Unix milliseconds.
fn listing_entry(
    ObjectMeta { location, size, last_modified, .. }: ObjectMeta,
) -> (String, u64, u64) {
    (location.into(), size, last_modified.timestamp_millis().unsigned_abs())
}

fn with_hint(error: &io::Error, hint: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}\n  hint: {hint}"))
}

fn is_valid_region_name(text: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
}

/// Converts the library's error for a deletion, and adds a hint if the cause is known. Returns
/// `None` if the object is already gone, because another archiver may have deleted it.
fn deletion_error(error: &Error) -> Option<io::Error> {
    let text = error.to_string();
    let simplified = object_error(error);
    let code = error_code(&text);
    let lowercase = text.to_ascii_lowercase();
    let hint = if LOCKED_OBJECT_WORDS.iter().any(|words| lowercase.contains(words)) {
        "the bucket locks its objects; set --keep-days above its retention period"
    } else if lacks_bulk_deletion(&text) {
        "for a store without bulk deletion, set AWS_DISABLE_BULK_DELETE=true"
    } else if simplified.kind() == ErrorKind::NotFound {
        return None;
    } else if simplified.kind() != ErrorKind::PermissionDenied {
        return Some(simplified);
    } else if code.is_none_or(|code| code == "AccessDenied") {
        "allow the archiver's key s3:DeleteObject, or delete old chains by a rule of the bucket"
    } else {
        "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    };
    Some(with_hint(&simplified, hint))
}

/// Returns whether the library's error `text` says that the store does not understand a request for
/// a bulk deletion. An outage, a refused key and an error for a single object do not show that.
fn lacks_bulk_deletion(text: &str) -> bool {
    let is_unknown_call = text.contains(NOT_IMPLEMENTED)
        || UNKNOWN_CALL_STATUSES.iter().any(|status| text.contains(status));
    let has_fitting_code = error_code(text).is_none_or(|code| UNKNOWN_CALL_CODES.contains(&code));
    text.contains("invalid DeleteObjects response")
        || text.contains("Error performing POST") && is_unknown_call && has_fitting_code
}

/// Returns the code of S3's error in the library's error `text`. It is in the body of the response,
/// or at the end of the text if a bulk deletion has failed for a single object.
fn error_code(text: &str) -> Option<&str> {
    xml_element_text(text, "Code").or_else(|| text.rsplit_once("(code: ")?.1.strip_suffix(')'))
}

/// Converts the library's error for a request about one object, which may be missing.
fn object_error(error: &Error) -> io::Error {
    let text = error.to_string();
    let code = error_code(&text);
    let is_missing = matches!(error, Error::NotFound { .. }) && code != Some("NoSuchBucket")
        || code == Some("NoSuchKey");
    if is_missing { io::Error::new(ErrorKind::NotFound, "it is missing") } else { simplify(error) }
}

/// Converts an error of the library into a short I/O error. Its text is the `Message` of the
/// server's response, or else the root cause. The result never says that an object is missing: for
/// a listing, the status 404 means that the bucket or the endpoint is wrong.
fn simplify(error: &Error) -> io::Error {
    let first: &(dyn std::error::Error + 'static) = error;
    let cause = std::iter::successors(Some(first), |it| it.source()).last().unwrap_or(first);
    let text = error.to_string();
    let code = error_code(&text);
    let is_refused = code.is_some_and(|code| AUTH_ERROR_CODES.contains(&code))
        || matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. });
    let kind = if is_refused { ErrorKind::PermissionDenied } else { ErrorKind::NotConnected };
    let message =
        xml_element_text(&text, "Message").map_or_else(|| cause.to_string(), str::to_owned);
    if code == Some("InvalidObjectState") {
        return io::Error::new(kind, InColdStorage(message));
    }
    let simplified = io::Error::new(kind, message);
    if simplified.to_string().contains("UnknownIssuer") {
        return with_hint(&simplified, "name the file with the server's CA in AWS_CA_BUNDLE");
    }
    simplified
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_for_a_failed_deletion_fits_its_cause() {
        let of_object = |message: &str, code: &str| {
            format!("DeleteObjects request failed for key a/b: {message} (code: {code})")
        };
        let of_request = |method: &str, status: &str, code: &str| {
            format!("Error performing {method} - {status}: <Error><Code>{code}</Code></Error>")
        };
        let bulk = Some("AWS_DISABLE_BULK_DELETE");
        let cases = [
            (of_object("Access Denied", "AccessDenied"), Some("s3:DeleteObject")),
            (of_object("Object is WORM protected", "InvalidRequest"), Some("--keep-days")),
            (of_object("Try again", "InternalError"), None),
            (of_request("POST", "403 Forbidden", "AccessDenied"), Some("s3:DeleteObject")),
            (of_request("POST", "400 Bad Request", "ExpiredToken"), Some("AWS_ACCESS_KEY_ID")),
            (of_request("POST", "503 Service Unavailable", "SlowDown"), None),
            (of_request("POST", "404 Not Found", "NoSuchBucket"), None),
            (of_request("POST", "404 Not Found", "NoSuchKey"), bulk),
            (of_request("POST", "405 Method Not Allowed", "MethodNotAllowed"), bulk),
            (of_request("DELETE", "405 Method Not Allowed", "MethodNotAllowed"), None),
        ];
        let convert =
            |text: &str| deletion_error(&Error::Generic { store: "S3", source: text.into() });
        for (text, expected) in cases {
            let message = convert(&text).unwrap().to_string();
            let hint = message.split_once("hint: ").map(|(_, hint)| hint);
            assert_eq!(hint.is_some(), expected.is_some(), "{message}");
            assert!(hint.unwrap_or("").contains(expected.unwrap_or("")), "{message}");
        }
        assert!(convert(&of_object("Gone", "NoSuchKey")).is_none());
    }

    #[test]
    fn s3_needs_credentials_unless_an_option_allows_to_ask_the_cloud() {
        let env = Env::from([("AWS_ACCESS_KEY_ID".to_owned(), String::new())]);
        let failure = open("bucket", &AccessArgs::default(), Duration::ZERO, &env).err().unwrap();
        assert!(failure.to_string().contains("--cloud-credentials"), "{failure}");
    }
}
