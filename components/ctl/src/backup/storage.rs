//! The storage of a repository: a directory or a bucket, through the crate `object_store`. Only this file sees credentials.

use std::{collections::BTreeMap, env, fs::DirBuilder, os::unix::fs::DirBuilderExt, time::Duration};

use backup::{BackupId, Error, Manifest, Objects, Repository};
use client::Bytes;
use futures::TryStreamExt;
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    local::LocalFileSystem,
    memory::InMemory,
    path::Path,
    prefix::PrefixStore,
};

use crate::{Code, Failure, Result};

/// The variables with the key's id, the key, and the token of a session.
const SECRET_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// The longest time for one object: the largest chunk at half a megabit a second.
const REQUEST_TIMEOUT: &str = "5min";

/// The retries of a request, and their longest pause. They outlast the restart of a server.
const RETRIES_MAX: usize = 12;
const BACKOFF_MAX: Duration = Duration::from_secs(3);

/// The place of a repository.
#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// A directory, or `s3://BUCKET/PREFIX` with keys in `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    #[arg(value_name = "REPOSITORY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    location: String,
    /// The address of an S3 server that is not Amazon's, with `https://` or `http://`.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", hide_env_values = true, help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// The region of the bucket.
    #[arg(long, value_name = "NAME", env = "AWS_REGION", default_value = "us-east-1", help_heading = "S3")]
    s3_region: String,
    /// Get the keys from the cloud's metadata service, by the role of this machine or pod.
    #[arg(long, help_heading = "S3")]
    instance_role: bool,
}

/// The answer to a directory that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    Fail,
    Create,
    /// It counts as empty, for a dry run.
    Pretend,
}

pub(super) struct Storage {
    store: Box<dyn ObjectStore>,
    location: String,
    /// Servers quote parts of a request in their errors.
    secrets: Vec<String>,
}

impl Place {
    pub(super) fn open(&self, if_missing: IfMissing) -> Result<Repository<Storage>> {
        let store = match self.location.split_once("://") {
            None => self.directory(if_missing)?,
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => self.bucket(rest)?,
            Some((scheme, _)) => {
                return Err(Failure::new(Code::Usage, format!("a repository cannot lie at {scheme}://"))
                    .hint("name a directory, or s3://BUCKET/PREFIX; the address of an S3 server goes into --s3-endpoint"));
            }
        };
        let secrets = SECRET_VARIABLES.into_iter().filter_map(variable).collect();
        Ok(Repository::new(Storage { store, location: self.location.clone(), secrets }))
    }

    /// Opens the repository, and reads the manifest of a backup; without an id that of the newest one.
    pub(super) async fn find(&self, id: Option<BackupId>) -> Result<(Repository<Storage>, Manifest)> {
        let repository = self.open(IfMissing::Fail)?;
        let complete = repository.list().await?.complete;
        let found = complete.into_iter().rfind(|own| id.is_none_or(|id| id == *own));
        let manifest = repository.manifest(found.ok_or_else(|| self.no_backup(id))?).await?;
        Ok((repository, manifest))
    }

    pub(super) fn no_backup(&self, id: Option<BackupId>) -> Failure {
        let id = id.map(|id| format!(" {id}")).unwrap_or_default();
        Failure::new(Code::NotFound, format!("{} has no complete backup{id}", self.location))
            .hint(format!("look with: {}", self.command("list")))
    }

    /// Returns a command line for this repository.
    pub(super) fn command(&self, verb: &str) -> String {
        let is_plain =
            self.location.chars().all(|letter| letter.is_alphanumeric() || "/:._-".contains(letter));
        let location = if is_plain {
            self.location.clone()
        } else {
            format!("'{}'", self.location.replace('\'', r"'\''"))
        };
        format!("sheaf backup {verb} {location}")
    }

    fn directory(&self, if_missing: IfMissing) -> Result<Box<dyn ObjectStore>> {
        let path = std::path::Path::new(&self.location);
        let unusable =
            || Failure::new(Code::Failed, format!("could not use the directory {}", self.location));
        match if_missing {
            _ if path.is_dir() => {}
            _ if path.exists() => {
                return Err(Failure::new(Code::Usage, format!("{} is no directory", self.location)));
            }
            IfMissing::Fail => {
                return Err(Failure::new(Code::NotFound, format!("there is no directory {}", self.location)));
            }
            IfMissing::Pretend => return Ok(Box::new(InMemory::new())),
            // It gets every key of the cluster.
            IfMissing::Create => {
                DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(path)
                    .map_err(|error| unusable().because(&error))?;
            }
        }
        let store = LocalFileSystem::new_with_prefix(path).map_err(|error| unusable().because(&error))?;
        Ok(Box::new(store.with_fsync(true).with_automatic_cleanup(true)))
    }

    fn bucket(&self, rest: &str) -> Result<Box<dyn ObjectStore>> {
        let usage = |text: &str| Failure::new(Code::Usage, text);
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        // These errors quote nothing, for the text may be a secret.
        if bucket.contains(':')
            || rest.contains(['@', '?'])
            || self.s3_endpoint.as_ref().is_some_and(|url| url.contains(['@', '?']))
        {
            return Err(usage(
                "an address of S3 has neither credentials nor parameters, and a bucket has no port",
            )
            .hint(
                "put keys into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a server into --s3-endpoint",
            ));
        }
        if bucket.is_empty()
            || !bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
        {
            return Err(usage("s3:// is not followed by the name of a bucket"));
        }
        let prefix = Path::parse(prefix).map_err(|error| usage("the prefix is malformed").because(&error))?;
        let backoff = BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() };
        let mut builder = self
            .credentials()?
            .with_bucket_name(bucket)
            .with_region(&self.s3_region)
            .with_disable_bulk_delete(true)
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT)
            .with_retry(RetryConfig { backoff, max_retries: RETRIES_MAX, ..RetryConfig::default() });
        if let Some(url) = self.s3_endpoint.as_ref().filter(|url| !url.is_empty()) {
            let parsed =
                reqwest::Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
            let parsed = parsed
                .ok_or_else(|| usage("--s3-endpoint is no address that begins with https:// or http://"))?;
            builder = builder
                .with_endpoint(parsed.as_str().trim_end_matches('/'))
                .with_allow_http(parsed.scheme() == "http");
        }
        // It fails only if the process has a provider already.
        #[expect(deprecated, reason = "it lacks a post-quantum key exchange: see decision 0035")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let store =
            builder.build().map_err(|error| usage("could not set up the S3 client").because(&error))?;
        Ok(Box::new(PrefixStore::new(store, prefix)))
    }

    /// Returns a builder with keys. Without them the library would ask the metadata address by itself.
    fn credentials(&self) -> Result<AmazonS3Builder> {
        let [id, key, token] = SECRET_VARIABLES.map(variable);
        if let Some(name) = SECRET_VARIABLES
            .into_iter()
            .find(|name| variable(name).is_some_and(|text| !text.bytes().all(|byte| byte.is_ascii_graphic())))
        {
            return Err(Failure::new(Code::Usage, format!("{name} has a character that no key of S3 has")));
        }
        match (id, key) {
            _ if self.instance_role => Ok(AmazonS3Builder::from_env()),
            (Some(id), Some(key)) => {
                let builder = AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(key);
                Ok(token.into_iter().fold(builder, AmazonS3Builder::with_token))
            }
            (None, _) | (_, None) => Err(Failure::new(Code::Usage, "there are no keys for S3")
                .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or say --instance-role in a cloud")),
        }
    }
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

impl Storage {
    fn failure(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let failure = Failure::new(Code::Failed, format!("could not {verb} {name} in {}", self.location))
            .because(error);
        Error::port(
            failure
                .without(&self.secrets)
                .hint("mend the cause, and repeat the command: it goes on where it has stopped"),
        )
    }

    /// Returns `None` for an object that does not exist.
    fn found<T>(&self, verb: &str, name: &str, result: object_store::Result<T>) -> backup::Result<Option<T>> {
        match result {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            result => result.map(Some).map_err(|error| self.failure(verb, name, &error)),
        }
    }
}

impl Objects for Storage {
    async fn put(&self, name: &str, bytes: Bytes) -> backup::Result<()> {
        self.store
            .put(&name.into(), bytes.into())
            .await
            .map(drop)
            .map_err(|error| self.failure("write", name, &error))
    }

    async fn get(&self, name: &str) -> backup::Result<Option<Bytes>> {
        self.found("read", name, async { self.store.get(&name.into()).await?.bytes().await }.await)
    }

    async fn list(&self, folder: &str) -> backup::Result<BTreeMap<String, u64>> {
        let objects =
            self.store.list(Some(&folder.into())).map_ok(|object| (object.location.to_string(), object.size));
        objects.try_collect().await.map_err(|error| self.failure("list", folder, &error))
    }

    async fn delete(&self, name: &str) -> backup::Result<()> {
        self.found("delete", name, self.store.delete(&name.into()).await).map(drop)
    }
}
