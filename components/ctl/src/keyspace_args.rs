//! `--keyspace`, and the forms of a key in a cluster with keyspaces.
//!
//! | form | example | taken by |
//! | --- | --- | --- |
//! | the application's | `user/1` | every command, with `--keyspace` |
//! | full, as API V2 sends it | `x\x00\x00\x01user/1` | `region`, `backup restore`, `role` and `cert`, without the flag |
//! | stored: the full form, memcomparable | | `region`, which also prints boundaries in it |

use std::sync::Once;

use client::{Bytes, Client};
use proto::{
    admin::ClusterStatusResponse,
    keyspacepb::{LoadKeyspaceRequest, keyspace_client::KeyspaceClient},
};
use types::{
    ClusterSettings, KeyMode, KeyRange, Keyspace, KeyspacePart,
    memcomparable::{decode_key, encode_key},
};

use crate::{Code, Context, Failure, Result, context::ANSWER_TIMEOUT, print_error, request::failure};

/// The keyspace of a command's keys.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyspaceArgs {
    /// The keyspace of the keys, by name or number. Keys are then those that the application sees.
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// The keyspace's raw keys, or those of its transactions. Default: raw; for a role, both; for a restore, those that the
    /// backup has.
    #[arg(long, value_enum, requires = "keyspace")]
    kind: Option<Kind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Raw,
    Txn,
}

impl KeyspaceArgs {
    pub fn new(keyspace: Option<String>, is_txn: bool) -> KeyspaceArgs {
        KeyspaceArgs { keyspace, kind: Some(if is_txn { Kind::Txn } else { Kind::Raw }) }
    }

    pub(crate) fn is_named(&self) -> bool {
        self.keyspace.is_some()
    }

    pub(crate) fn is_txn(&self) -> bool {
        self.kind == Some(Kind::Txn)
    }

    /// Returns the flags for a command that is suggested, behind a space.
    pub fn flags(&self) -> String {
        let kind = if self.is_txn() { "txn" } else { "raw" };
        self.keyspace.as_ref().map(|name| format!(" --keyspace={name} --kind {kind}")).unwrap_or_default()
    }

    /// Returns a client for the keys.
    pub(crate) async fn client(&self, context: &Context) -> Result<Client> {
        Box::pin(self.enter(context, context.client().await?)).await
    }

    /// Limits a client to the keyspace. It asks for the name as stock clients do, whose role may not read the settings.
    pub async fn enter(&self, context: &Context, client: Client) -> Result<Client> {
        self.require(client.key_mode())?;
        let Some(name) = self.name_in(client.key_mode())? else { return Ok(client) };
        let request = LoadKeyspaceRequest { header: None, name: name.to_owned() };
        let question = async |channel| KeyspaceClient::new(channel).load_keyspace(request.clone()).await;
        let found = context.call(ANSWER_TIMEOUT, "look up the keyspace", question).await?.keyspace;
        let part = self.part_of(number_of(name, found.map(|it| it.id))?);
        client.in_keyspace(part).map_err(|error| failure("use the keyspace", &error))
    }

    /// Fails if the cluster has keyspaces, and none is named.
    pub(crate) fn require(&self, key_mode: KeyMode) -> Result<()> {
        if key_mode != KeyMode::Keyspaces || self.is_named() {
            return Ok(());
        }
        Err(Failure::new(Code::Refused, "nothing was done: the cluster has keyspaces, and none is named")
            .hint("pass --keyspace, such as --keyspace DEFAULT"))
    }

    /// Returns the parts that the flags allow: both without `--kind`, and none without `--keyspace`.
    pub(crate) fn parts(&self, settings: &ClusterSettings) -> Result<Vec<KeyspacePart>> {
        let Some(name) = self.name_in(settings.key_mode)? else { return Ok(Vec::new()) };
        let id = number_of(name, settings.all_keyspaces().find(|it| it.name == name).map(|it| it.id))?;
        let both = [KeyspacePart::raw(id), KeyspacePart::txn(id)];
        Ok(both.into_iter().filter(|part| self.kind.is_none() || part.is_txn() == self.is_txn()).collect())
    }

    /// Returns the part for a command that works on one; `None` without `--keyspace`.
    pub(crate) fn part(&self, settings: &ClusterSettings) -> Result<Option<KeyspacePart>> {
        Ok(self.parts(settings)?.first().map(|part| self.part_of(part.id())))
    }

    /// Returns a key as the operators' service takes it. Only with keyspaces is that the stored form.
    pub(crate) fn region_key(&self, settings: &ClusterSettings, key: &[u8]) -> Result<Bytes> {
        Ok(self.region_range(settings, KeyRange::with_prefix(key))?.start_key)
    }

    /// Returns a range likewise.
    pub(crate) fn region_range(&self, settings: &ClusterSettings, range: KeyRange) -> Result<KeyRange> {
        if let Some(part) = self.part(settings)? {
            return Ok(part.stored_range(&range));
        }
        let is_stored = |key: &Bytes| key.is_empty() || decode_key(key).is_some();
        if settings.key_mode != KeyMode::Keyspaces
            || (is_stored(&range.start_key)
                && (is_stored(&range.end_key) || range == KeyRange::with_prefix(&range.start_key)))
        {
            return Ok(range);
        }
        check_full_form(settings, &range)?;
        let stored = |key: Bytes| if is_stored(&key) { key } else { encode_key(&key) };
        Ok(KeyRange::new(stored(range.start_key), stored(range.end_key)))
    }

    fn name_in(&self, key_mode: KeyMode) -> Result<Option<&str>> {
        if self.is_named() && key_mode != KeyMode::Keyspaces {
            return Err(Failure::new(Code::Refused, "nothing was done: the cluster has no keyspaces")
                .hint("leave out --keyspace"));
        }
        Ok(self.keyspace.as_deref())
    }

    fn part_of(&self, id: u32) -> KeyspacePart {
        // The user of transactions would take an answer about raw keys for one about theirs.
        static NOTE: Once = Once::new();
        if self.kind.is_none() {
            NOTE.call_once(|| {
                print_error("note: assuming --kind raw. For the keys of transactions, pass --kind txn")
            });
        }
        if self.is_txn() { KeyspacePart::txn(id) } else { KeyspacePart::raw(id) }
    }
}

/// Returns the settings of a status; the defaults if it has none.
pub(crate) fn settings_of(status: &ClusterStatusResponse) -> ClusterSettings {
    status.settings.clone().and_then(|row| row.try_into().ok()).unwrap_or_default()
}

/// Refuses a range of an application's keys where full keys are needed. Of `report/`, the bytes `epo` are taken for the number of
/// a keyspace only if that has a name.
pub(crate) fn check_full_form(settings: &ClusterSettings, range: &KeyRange) -> Result<()> {
    let overlaps = |prefix: &[u8]| KeyRange::with_prefix(prefix).overlaps(range);
    let has_kind = overlaps(&[Keyspace::RAW_PREFIX]) || overlaps(&[KeyMode::TXN_PREFIX]);
    let has_number = range.start_key.iter().skip(1).take(3).any(|byte| !(b' '..=b'~').contains(byte));
    let mut named =
        settings.all_keyspaces().flat_map(|it| [KeyspacePart::raw(it.id), KeyspacePart::txn(it.id)]);
    if settings.key_mode != KeyMode::Keyspaces
        || range.is_empty()
        || (has_kind && has_number)
        || named.any(|part| overlaps(&part.full_key(&[])))
    {
        return Ok(());
    }
    Err(Failure::new(Code::Refused, "nothing was done: the cluster has keyspaces, and the key lies in none")
        .hint(r"pass --keyspace, or begin the key with its kind and keyspace, as in r\x00\x00\x01user/"))
}

/// Returns the number that was found for a name, or else the name as a number: keys may lie under a number without a name.
fn number_of(name: &str, found: Option<u32>) -> Result<u32> {
    found.or_else(|| name.parse().ok()).filter(|id| *id <= Keyspace::ID_MAX).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("there is no keyspace \"{}\"", input::escaped(name)))
            .hint("`sheaf keyspace list` shows them")
    })
}

/// Returns the settings, unless the cluster lacks a feature. Older stores would ignore its fields in a request.
pub(crate) fn settings_with(
    status: &ClusterStatusResponse,
    feature: types::Feature,
) -> Result<ClusterSettings> {
    Some(settings_of(status)).filter(|it| it.cluster_version.has(feature)).ok_or_else(|| {
        Failure::new(
            Code::Refused,
            format!("nothing was done: this needs cluster version {}", feature.since()),
        )
        .hint("finish the upgrade: sheaf upgrade status")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_key_names_the_same_place() {
        let keyspaces = vec![Keyspace { id: 1, name: "shop".to_owned() }];
        let settings =
            ClusterSettings { key_mode: KeyMode::Keyspaces, keyspaces, ..ClusterSettings::default() };
        let place = |name: Option<&str>, key: &[u8]| {
            KeyspaceArgs::new(name.map(str::to_owned), true)
                .region_key(&settings, key)
                .map_err(|it| it.code())
        };
        for length in 0..20 {
            let key = vec![b'k'; length];
            let full = [&b"x\0\0\x01"[..], &key].concat();
            let stored = encode_key(&full);
            for found in
                [place(Some("shop"), &key), place(Some("1"), &key), place(None, &full), place(None, &stored)]
            {
                assert_eq!(found, Ok(stored.clone()), "{length}");
            }
        }
        for plain in ["user/1", "report/1", "xy"] {
            assert_eq!(place(None, plain.as_bytes()), Err(Code::Refused), "{plain}");
        }
        assert!(place(None, b"r").is_ok() && place(None, b"x\0\0\x07unnamed").is_ok());
        assert_eq!(place(Some("tax"), b"user/1"), Err(Code::NotFound));
        assert_eq!(place(Some("16777216"), b"user/1"), Err(Code::NotFound));
    }
}
