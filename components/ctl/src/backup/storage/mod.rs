//! The storage of a repository: a directory or a bucket, through the crate `object_store`.

mod directory;
pub(super) mod key;
mod retry;
mod s3;
mod signature;
mod upload;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use backup::{BackupId, Error, Objects, Repository};
use client::Bytes;
use futures::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt, local::LocalFileSystem, memory::InMemory};
use rustix::{
    fs::Mode,
    process::{geteuid, umask},
};

use crate::{Code, Failure, Result, print_error, shell_word};

/// The place of a repository.
#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// A directory, or `s3://BUCKET/PREFIX` with keys in `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    #[arg(value_name = "REPOSITORY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    location: String,
    /// The key of an encrypted repository, as `backup keygen` writes it. With it, `create` encrypts a new repository.
    #[arg(long, value_name = "FILE", env = key::KEY_FILE_VARIABLE, hide_env_values = true)]
    key_file: Option<PathBuf>,
    /// A shell command that prints that key, such as a call of a key service.
    #[arg(long, value_name = "COMMAND", env = key::KEY_COMMAND_VARIABLE, hide_env_values = true)]
    key_command: Option<String>,
    #[command(flatten)]
    s3: s3::Flags,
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
    /// Opens the repository, and checks the key.
    pub(super) async fn open(&self, if_missing: IfMissing) -> Result<Repository<Storage>> {
        let key = key::load(self.key_file.as_deref(), self.key_command.as_deref()).await?;
        let store = match self.location.split_once("://") {
            None => self.directory(if_missing)?,
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => self.s3.bucket(rest)?,
            Some((scheme, _)) => {
                return Err(Failure::new(Code::Usage, format!("a repository cannot use the scheme {scheme}://"))
                    .hint("name a directory, or s3://BUCKET/PREFIX; the address of an S3 server goes into --s3-endpoint"));
            }
        };
        Ok(Repository::open(Storage { store, location: self.location.clone(), secrets: s3::secrets() }, key)
            .await?)
    }

    /// Removes the partial files of killed commands, and returns their number. A bucket has none.
    pub(super) fn remove_abandoned_uploads(&self) -> Result<u64> {
        directory_of(&self.location).map_or(Ok(0), directory::remove_abandoned_uploads).map_err(|error| {
            Failure::new(Code::Failed, format!("could not remove partial files in {}", self.location))
                .because(&error)
        })
    }

    /// Warns before a command writes private files into the directory of another user.
    pub(super) fn warn_of_other_owner(&self) {
        if let Ok(owner) = Path::new(&self.location).join("backups").metadata().map(|it| it.uid())
            && owner != geteuid().as_raw()
        {
            print_error(&format!(
                "WARNING: user {owner} owns this repository, and cannot use it with your files in it. Afterwards run: chown -R {owner} {}",
                shell_word(&self.location)
            ));
        }
    }

    pub(super) fn no_backup(&self, id: Option<BackupId>) -> Failure {
        let id = id.map(|id| format!(" {id}")).unwrap_or_default();
        Failure::new(Code::NotFound, format!("{} has no complete backup{id}", self.location))
            .hint(format!("look with: {}", self.command("list")))
    }

    /// Returns a command line for this repository.
    pub(super) fn command(&self, verb: &str) -> String {
        let key =
            self.key_file.as_ref().map(|path| format!(" --key-file {}", shell_word(&path.to_string_lossy())));
        format!(
            "sheaf backup {verb} {}{}{}",
            shell_word(&self.location),
            if self.location.contains("://") { self.s3.words() } else { String::new() },
            key.unwrap_or_default()
        )
    }

    fn directory(&self, if_missing: IfMissing) -> Result<Box<dyn ObjectStore>> {
        // The files get every key of the cluster, and the library has no setting for their mode.
        umask(Mode::RWXG | Mode::RWXO);
        let path = Path::new(&self.location);
        let unusable =
            || Failure::new(Code::Failed, format!("could not use the directory {}", self.location));
        if if_missing == IfMissing::Create {
            self.warn_of_other_owner();
        }
        match if_missing {
            _ if path.is_dir() => {}
            _ if path.exists() => {
                return Err(Failure::new(Code::Usage, format!("{} is not a directory", self.location)));
            }
            IfMissing::Fail => {
                return Err(Failure::new(Code::NotFound, format!("there is no directory {}", self.location)));
            }
            IfMissing::Pretend => return Ok(Box::new(InMemory::new())),
            IfMissing::Create => fs::create_dir_all(path).map_err(|error| unusable().because(&error))?,
        }
        let store = LocalFileSystem::new_with_prefix(path).map_err(|error| unusable().because(&error))?;
        Ok(Box::new(store.with_fsync(true).with_automatic_cleanup(true)))
    }
}

fn directory_of(location: &str) -> Option<&Path> {
    (!location.contains("://")).then(|| Path::new(location))
}

/// Returns whether the storage keeps one object back: an archived one, another user's, or one whose key in KMS is disabled.
fn is_refusal(error: &object_store::Error) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| (*error).source());
    matches!(error, object_store::Error::PermissionDenied { .. })
        || error.to_string().contains("<Code>KMS.")
        || causes.any(|it| {
            it.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
        })
}

impl Storage {
    fn failure(&self, verb: &str, name: &str, error: &(dyn std::error::Error + 'static)) -> Error {
        let failure = Failure::new(Code::Failed, format!("could not {verb} {name} in {}", self.location))
            .because(error);
        Error::port(
            failure
                .without(&self.secrets)
                .hint("fix the cause, and repeat the command: it resumes where it stopped"),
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
        let read = async { self.store.get(&name.into()).await?.bytes().await }.await;
        let is_refused = read.as_ref().is_err_and(is_refusal);
        match self.found("read", name, read) {
            Err(Error::Port(failure)) if is_refused => Err(Error::Refused(failure)),
            read => read,
        }
    }

    async fn folders(&self, folder: &str) -> backup::Result<BTreeSet<String>> {
        let path = folder.into();
        let listed = self.store.list_with_delimiter(Some(&path)).await;
        let listed = listed.map_err(|error| self.failure("list", folder, &error))?;
        // A server that ignores the delimiter returns the objects themselves.
        let names = listed.common_prefixes.iter().chain(listed.objects.iter().map(|it| &it.location));
        Ok(names.filter_map(|name| Some(name.prefix_match(&path)?.next()?.as_ref().to_owned())).collect())
    }

    async fn list(&self, folder: &str) -> backup::Result<BTreeMap<String, u64>> {
        let objects =
            self.store.list(Some(&folder.into())).map_ok(|object| (object.location.to_string(), object.size));
        objects.try_collect().await.map_err(|error| self.failure("list", folder, &error))
    }

    async fn delete(&self, name: &str) -> backup::Result<()> {
        self.found("delete", name, self.store.delete(&name.into()).await)?;
        // After a power loss, a manifest must not return without its chunks. A chunk or a segment may return: the next prune removes it.
        let Some(folder) = directory_of(&self.location)
            .filter(|_| !["chunks/", "changes/", "rolled/"].iter().any(|it| name.starts_with(it)))
        else {
            return Ok(());
        };
        directory::sync_deletion(&folder.join(name)).map_err(|error| self.failure("delete", name, &error))
    }
}
