//! Blocking access to the objects under a bucket's prefix.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::runtime::Runtime;

use super::config::S3Environment;
use super::http::{AgentSource, Traffic, UreqConnector};
use crate::bucket_url::{BackupId, BucketUrl};

/// The shortest delay between the ten retries of a request. With the library's default, an outage of three
/// seconds would fail a backup that has run for hours.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);

/// Texts in the errors of services that lack an operation.
const UNSUPPORTED: [&str; 3] = ["501 Not Implemented", "405 Method Not Allowed", "NotImplemented"];
/// Texts in errors, and the fix for each.
const HINTS: [(&str, &str); 4] = [
    ("NoSuchBucket", "Create the bucket, or check its name"),
    ("AuthorizationHeaderMalformed", "Set AWS_REGION to the bucket's region"),
    ("403 Forbidden", "Check the keys, their permissions, and this machine's clock"),
    ("HTTP error", "Check AWS_ENDPOINT_URL and the network. For a private CA, set AWS_CA_BUNDLE"),
];

/// Reports warnings and slow operations to the user.
pub trait Reporter: Send + Sync {
    fn warn(&self, message: String);

    /// Starts a wait that may be long. It ends when the returned guard is dropped.
    fn start_wait(&self, description: String) -> Box<dyn Any>;
}

/// An entry of a listing.
pub(super) struct ListedObject {
    /// The key, relative to the prefix.
    pub(super) key: String,
    pub(super) bytes: u64,
    pub(super) modified_unix_s: u64,
}

/// A client for one prefix. Keys are relative to it, and transient errors are retried.
pub struct Bucket {
    /// The URL of the prefix.
    pub url: BucketUrl,
    pub traffic: Arc<Traffic>,
    pub(super) reporter: Box<dyn Reporter>,
    store: Box<dyn ObjectStore>,
    /// A client that deletes one object per request, for services without bulk deletion.
    fallback_store: Option<Box<dyn ObjectStore>>,
    runtime: Runtime,
}

impl Bucket {
    /// Creates a client from the environment. This sends no request. `create_agents` receives the path in
    /// `AWS_CA_BUNDLE`, if it is set.
    pub fn open<A: AgentSource>(
        url: &BucketUrl,
        create_agents: impl FnOnce(Option<&Path>) -> anyhow::Result<A>,
        reporter: Box<dyn Reporter>,
    ) -> anyhow::Result<Bucket> {
        let environment = S3Environment::from_process();
        let traffic = Arc::<Traffic>::default();
        let agents = Arc::new(create_agents(environment.ca_bundle())?);
        let connector = UreqConnector { agents, traffic: Arc::clone(&traffic) };
        let builder = environment.builder()?.with_bucket_name(&url.bucket).with_http_connector(connector);
        let backoff = BackoffConfig { init_backoff: RETRY_DELAY_MIN, ..BackoffConfig::default() };
        let builder = builder.with_retry(RetryConfig { backoff, ..RetryConfig::default() });
        let invalid = |error| anyhow!("invalid AWS_* variable: {error}");
        let fallback = builder.clone().with_disable_bulk_delete(true).build().map_err(invalid)?;
        let mut bucket = Bucket::with_store(url, builder.build().map_err(invalid)?, traffic, reporter)?;
        bucket.fallback_store = Some(Box::new(PrefixStore::new(fallback, url.prefix.clone())));
        Ok(bucket)
    }

    fn with_store(
        url: &BucketUrl,
        store: impl ObjectStore,
        traffic: Arc<Traffic>,
        reporter: Box<dyn Reporter>,
    ) -> anyhow::Result<Bucket> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        Ok(Bucket {
            url: url.with_backup(None),
            traffic,
            reporter,
            store: Box::new(PrefixStore::new(store, url.prefix.clone())),
            fallback_store: None,
            runtime: runtime.context("cannot start the S3 client")?,
        })
    }

    #[cfg(test)]
    pub(super) fn in_memory() -> Bucket {
        struct NullReporter;

        impl Reporter for NullReporter {
            fn warn(&self, _: String) {}

            fn start_wait(&self, _: String) -> Box<dyn Any> {
                Box::new(())
            }
        }

        let url = BucketUrl::parse("s3://bucket/prefix").unwrap();
        Bucket::with_store(
            &url,
            object_store::memory::InMemory::new(),
            Arc::default(),
            Box::new(NullReporter),
        )
        .unwrap()
    }

    /// Downloads an object. Returns `None` if it does not exist.
    pub(super) fn get(&self, key: &str) -> anyhow::Result<Option<Bytes>> {
        match self.runtime.block_on(async { self.store.get(&key.into()).await?.bytes().await }) {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            result => result.map(Some).map_err(|error| self.explain("read from", &error)),
        }
    }

    /// Uploads an object. It becomes visible atomically.
    pub(super) fn put(&self, key: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        let result = self.runtime.block_on(self.store.put(&key.into(), bytes.into()));
        result.map(drop).map_err(|error| self.explain("write to", &error))
    }

    /// Lists the objects in a directory and its subdirectories.
    pub(super) fn list(&self, directory: &str) -> anyhow::Result<Vec<ListedObject>> {
        let _wait = self.reporter.start_wait(format!("listing {}", self.url));
        let objects = self.store.list(Some(&directory.into())).map_ok(|object| ListedObject {
            key: object.location.to_string(),
            bytes: object.size,
            modified_unix_s: object.last_modified.timestamp().try_into().unwrap_or(0),
        });
        self.runtime.block_on(objects.try_collect()).map_err(|error| self.explain("list", &error))
    }

    /// Lists the IDs of the objects `DIRECTORY/ID.json`, each with the time of its upload.
    pub(super) fn list_ids(&self, directory: &str) -> anyhow::Result<BTreeMap<BackupId, u64>> {
        let parse = |object: &ListedObject| {
            let id = object.key.strip_prefix(directory)?.strip_prefix('/')?.strip_suffix(".json")?;
            Some((id.parse().ok()?, object.modified_unix_s))
        };
        Ok(self.list(directory)?.iter().filter_map(parse).collect())
    }

    /// Deletes objects. A missing object is not an error.
    pub(super) fn delete(&self, keys: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
        let paths: Vec<ObjectPath> = keys.into_iter().map(ObjectPath::from).collect();
        let delete_with = |store: &dyn ObjectStore| {
            let results = store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            self.runtime.block_on(results.collect::<Vec<_>>()).into_iter().try_for_each(|result| match result
            {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.explain("delete from", &error)),
            })
        };
        let is_unsupported =
            |error: &anyhow::Error| UNSUPPORTED.iter().any(|text| error.to_string().contains(text));
        match (delete_with(&*self.store), &self.fallback_store) {
            (Err(error), Some(fallback)) if is_unsupported(&error) => delete_with(&**fallback),
            (result, _) => result,
        }
    }

    fn explain(&self, action: &str, error: &object_store::Error) -> anyhow::Error {
        // The message already includes its causes.
        let message = error.to_string().replace('\n', " ");
        let hint = HINTS.iter().find(|(text, _)| message.contains(text));
        let hint = hint.map(|(_, hint)| format!(". {hint}")).unwrap_or_default();
        anyhow!("cannot {action} {}: {}{hint}", self.url, message.trim_end())
    }
}
