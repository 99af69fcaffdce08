//! The configuration of one store. It comes from the command line, the environment, a file and defaults, in this order.
//! Some defaults follow the machine.
//! Settings of the cluster are data of the cluster, and are refused here.

mod capacity;
mod file;
mod keys;
mod sources;
pub(crate) mod value;

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    time::Duration,
};

use capacity::Capacity;
use ctl::{CERTS_VARIABLE, ENDPOINTS_VARIABLE};
use keys::{AUTO, KEYS};
use telemetry::LogFormat;
pub(crate) use value::duration;

use crate::failure::{Code, Failure, Result};

/// The configuration with which a store starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) addr: String,
    pub(crate) advertise_addr: Option<String>,
    pub(crate) join: Vec<String>,
    pub(crate) is_single: bool,
    pub(crate) is_insecure: bool,
    pub(crate) certs: Option<PathBuf>,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) log_format: LogFormat,
    pub(crate) log_filter: String,
    pub(crate) runtime_thread_count: usize,
    pub(crate) drain_timeout: Duration,
    pub(crate) store: store::Config,
    pub(crate) engines: EngineSettings,
    /// The part of the machine that this store has.
    capacity: Capacity,
    /// True if an address was given with `https://`.
    needs_tls: bool,
    /// The values from the command line, the environment and the file, as their texts.
    given: Given,
    /// The values of the keys that follow the machine, as their texts.
    fitted: BTreeMap<&'static str, String>,
    /// A sentence for each value of the file that is not in force.
    pub(crate) overruled: Vec<String>,
}

/// The options of the two RocksDB engines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EngineSettings {
    pub(crate) block_cache_bytes: usize,
    pub(crate) log_memtable_bytes: usize,
    pub(crate) kv_memtable_bytes: usize,
    pub(crate) open_files_max: u16,
    pub(crate) compaction_thread_count: u8,
    pub(crate) blob_bytes_min: u64,
}

/// The source of a value, for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Flag,
    Environment,
    File(PathBuf),
}

/// The text of each key that the user has set, with its origin. The command line overrides the environment, and both override
/// the file.
pub(crate) type Given = BTreeMap<&'static str, (String, Origin)>;

impl Settings {
    /// Returns the defaults. Those that follow the machine are not filled in yet.
    fn new(capacity: Capacity) -> Settings {
        Settings {
            data_dir: None,
            addr: "127.0.0.1:20160".to_owned(),
            advertise_addr: None,
            join: Vec::new(),
            is_single: false,
            is_insecure: false,
            certs: None,
            labels: Vec::new(),
            log_format: LogFormat::Text,
            log_filter: "info".to_owned(),
            runtime_thread_count: 0,
            drain_timeout: Duration::from_secs(10),
            store: store::Config {
                region_split_bytes_max: types::RegionSize::AUTO_BYTES_MAX,
                has_auto_split_keys: true,
                ..store::Config::default()
            },
            engines: EngineSettings { blob_bytes_min: 1 << 10, ..EngineSettings::default() },
            capacity,
            needs_tls: false,
            given: Given::new(),
            fitted: BTreeMap::new(),
            overruled: Vec::new(),
        }
    }

    /// Reads the configuration from `flags` of the command line, the environment and the file.
    pub(crate) fn load(flags: Vec<(String, String)>, file: Option<&Path>) -> Result<Settings> {
        let (given, overruled) = sources::merge(flags, file, |name| env::var(name).ok())?;
        Ok(Settings { overruled, ..Settings::from_given(given, Capacity::find())? })
    }

    fn from_given(mut given: Given, capacity: Capacity) -> Result<Settings> {
        let mut settings = Settings::new(capacity);
        for key in KEYS {
            if key.default == AUTO && given.get(key.name).is_some_and(|(text, _)| input::is_same(text, AUTO))
            {
                given.remove(key.name);
            }
            let Some((text, origin)) = given.get(key.name) else { continue };
            (key.set)(&mut settings, text).map_err(|reason| {
                Failure::new(Code::Usage, format!("{} = {text:?} {}: {reason}", key.name, name_of(origin)))
                    .hint(format!(
                        "{}: {} It is {}; its default is {}",
                        key.name, key.doc, key.range, key.default
                    ))
            })?;
        }
        for (name, text) in
            settings.capacity.values().into_iter().filter(|(name, _)| !given.contains_key(name))
        {
            let key = KEYS.iter().find(|key| key.name == name).expect("it is a key");
            (key.set)(&mut settings, &text).expect("the value is within the range of its key");
            settings.fitted.insert(name, text);
        }
        settings.check()?;
        settings.given = given;
        Ok(settings)
    }

    /// Returns each key with the text of its value, or `None` if it has neither a value nor a default.
    pub(crate) fn texts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        KEYS.iter().map(|key| {
            let given = self
                .given
                .get(key.name)
                .map(|(text, _)| text)
                .or_else(|| self.fitted.get(key.name))
                .map(String::as_str);
            (key.name, given.or_else(|| Some(key.default).filter(|text| *text != "none")))
        })
    }

    /// Returns whether the value of a key follows the machine.
    pub(crate) fn is_fitted(&self, name: &str) -> bool {
        self.fitted.contains_key(name)
    }

    /// Returns a sentence on the store's part of the machine, and then each key that may follow it, with its value.
    pub(crate) fn sizing(&self) -> (String, Vec<String>) {
        let keys = KEYS.iter().zip(self.texts()).filter(|(key, _)| key.follows_machine());
        let line = |(_, (name, text)): (_, (&str, Option<&str>))| {
            format!(
                "{name} = {}{}",
                text.unwrap_or_default(),
                if self.is_fitted(name) { "" } else { " (given)" }
            )
        };
        (format!("the store has {}", self.capacity), keys.map(line).collect())
    }

    /// Parses a list of addresses, and notes whether one of them needs TLS.
    fn addresses(&mut self, text: &str) -> std::result::Result<Vec<String>, String> {
        let addresses = input::addresses(text)?;
        self.needs_tls |= addresses.iter().any(|address| address.needs_tls);
        Ok(addresses.into_iter().map(|address| address.host_port).collect())
    }

    /// Checks the rules that concern several keys.
    fn check(&self) -> Result<()> {
        let refuse = |text: &str, hint: &str| Err(Failure::new(Code::Usage, text).hint(hint));
        if self.store.heartbeat_interval * 3 > self.store.election_timeout {
            return refuse(
                "heartbeat_interval is more than a third of election_timeout",
                "a leader must be able to miss a heartbeat without losing its followers",
            );
        }
        if self.is_insecure && self.certs.is_some() {
            return refuse(
                "both `insecure` and `certs` are given",
                "a store speaks TLS (--certs) or plaintext (--insecure)",
            );
        }
        if self.needs_tls && self.certs.is_none() {
            return refuse(
                "an address begins with https://, and `certs` is not given",
                "name certificates with --certs, or leave out https://",
            );
        }
        if self.is_single && !self.join.is_empty() {
            return refuse(
                "both `single` and `join` are given",
                "a store is alone (--single) or one of several (--join)",
            );
        }
        Ok(())
    }
}

/// Returns the [`unknown_variables`] of this process.
pub(crate) fn misspelt_variables() -> Vec<(String, String)> {
    unknown_variables(env::vars_os().filter_map(|(name, _)| name.into_string().ok()))
}

/// Returns the variables that only look like settings, each with the most similar setting.
fn unknown_variables(names: impl Iterator<Item = String>) -> Vec<(String, String)> {
    let known: Vec<String> = KEYS.iter().map(keys::Key::environment).collect();
    let others = [ENDPOINTS_VARIABLE, CERTS_VARIABLE, ctl::KEY_FILE_VARIABLE, ctl::CLUSTER_ID_VARIABLE];
    let is_unknown = |name: &String| {
        name.starts_with("SHEAF_")
            && !others.contains(&name.as_str())
            && !sources::DEFAULTS.iter().any(|(_, variable)| variable == name)
            && !known.contains(name)
    };
    let nearest = |name: &str| known.iter().min_by_key(|known| strsim::levenshtein(name, known)).cloned();
    names
        .filter(is_unknown)
        .map(|name| {
            let nearest = nearest(&name).unwrap_or_default();
            (name, nearest)
        })
        .collect()
}

/// Returns the key with this name. The error suggests the most similar key.
fn find_key(name: &str) -> Result<&'static str> {
    if let Some(key) = KEYS.iter().find(|key| key.name == name) {
        return Ok(key.name);
    }
    if let Some((_, hint)) = keys::CLUSTER_SETTINGS.iter().find(|(cluster, _)| *cluster == name) {
        return Err(Failure::new(Code::Usage, format!("{name} is a setting of the cluster, not of a store"))
            .hint(*hint));
    }
    let nearest = KEYS.iter().map(|key| (strsim::levenshtein(name, key.name), key.name)).min();
    let failure = Failure::new(Code::Usage, format!("there is no setting {name}"));
    Err(match nearest {
        Some((distance, nearest)) if distance <= 1 + name.len() / 3 => {
            failure.hint(format!("did you mean {nearest}?"))
        }
        Some(_) | None => failure.hint("docs/reference/configuration.md has every setting"),
    })
}

fn at_file(failure: Failure, path: &Path) -> Failure {
    let cause = std::io::Error::other(format!("in configuration {}", path.display()));
    failure.because(&cause)
}

fn name_of(origin: &Origin) -> String {
    match origin {
        Origin::Flag => "on the command line".to_owned(),
        Origin::Environment => "in the environment".to_owned(),
        Origin::File(path) => format!("in {}", path.display()),
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Write, fs};

    use super::*;

    fn given(values: &[(&'static str, &str)]) -> Given {
        values.iter().map(|(key, value)| (*key, ((*value).to_owned(), Origin::Flag))).collect()
    }

    /// Returns the settings of a store on a machine of this size.
    fn on(cores: u64, memory_bytes: u64, values: &[(&'static str, &str)]) -> Settings {
        let capacity = Capacity { cores, memory_bytes, open_files: 1_024 };
        Settings::from_given(given(values), capacity).expect("they are allowed")
    }

    fn load(text: &str) -> Result<Settings> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("sheaf.toml");
        fs::write(&path, text).expect("a file");
        Settings::load(Vec::new(), Some(&path))
    }

    #[test]
    fn every_default_is_what_its_key_says() {
        let all: Vec<_> =
            KEYS.iter().map(|key| (key.name, key.default)).filter(|(_, text)| *text != "none").collect();
        let (settings, defaults) = (on(8, 32 << 30, &all), on(8, 32 << 30, &[]));
        assert!(settings.texts().eq(defaults.texts()));
        assert_eq!(Settings { given: Given::new(), ..settings }, defaults);
        assert!(KEYS.len() <= 40, "at most forty keys (decision 0030)");
    }

    #[test]
    fn on_any_machine_every_automatic_key_has_a_value_and_a_third_of_the_memory_stays_free() {
        for (cores, shift) in
            [1, 2, 3, 16, 1_000].into_iter().flat_map(|cores| (20..46).map(move |shift| (cores, shift)))
        {
            let settings = on(cores, 1 << shift, &[]);
            assert!(KEYS.iter().all(|key| settings.is_fitted(key.name) == key.follows_machine()));
            let EngineSettings { block_cache_bytes, log_memtable_bytes, kv_memtable_bytes, .. } =
                settings.engines;
            let sum = settings.store.memory_limit_bytes
                + (block_cache_bytes + 2 * log_memtable_bytes + 4 * kv_memtable_bytes) as u64;
            assert!(shift < 28 || sum * 3 <= 2 << shift, "{sum} of {} with {cores} cores", 1_u64 << shift);
        }
    }

    #[test]
    fn given_values_win_and_stores_of_one_machine_share_it() {
        let settings = on(
            32,
            128 << 30,
            &[("raft_workers", "3"), ("read_workers", "Auto"), ("stores_per_machine", "2")],
        );
        assert_eq!((settings.store.raft_worker_count, settings.store.read_worker_count), (3, 4));
        assert_eq!(settings.engines, on(16, 64 << 30, &[]).engines);
    }

    #[test]
    fn a_flag_is_stronger_than_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("sheaf.toml");
        fs::write(&path, "drain_timeout = \"3s\"\nraft_workers = 2\njoin = [\"a:1\", \"b:2\"]\n")
            .expect("a file");
        let flags = vec![("drain_timeout".to_owned(), "5s".to_owned())];
        let settings = Settings::load(flags, Some(&path)).expect("it is well formed");
        assert_eq!(settings.drain_timeout, Duration::from_secs(5));
        assert_eq!(settings.store.raft_worker_count, 2);
        assert_eq!(settings.join, ["a:1", "b:2"]);
    }

    #[test]
    fn the_environment_is_read_and_what_is_unknown_in_it_is_named() {
        let names = ["SHEAF_FLUSH_SISE", "SHEAF_FLUSH_SIZE", "SHEAF_CLUSTER", "SHEAF_LISTEN_ADDR", "PATH"];
        let unknown = unknown_variables(names.into_iter().map(str::to_owned));
        assert_eq!(unknown, [("SHEAF_FLUSH_SISE".to_owned(), "SHEAF_FLUSH_SIZE".to_owned())]);
    }

    #[test]
    fn spellings_of_one_configuration_give_the_same_settings() {
        let meaning = |text: &str| Settings { given: Given::new(), ..load(text).expect("it is well formed") };
        let plain = "join = 'a:1,b:2'\nmemory_limit = '1536MiB'\nflush_size = '1000000000B'\ndrain_timeout = '90s'\n\
                     lease_reads = true\nlog_format = 'json'\nlabels = 'rack=7,zone=a'";
        let other = "\u{feff}join = 'http://a:1/ b:2,'\r\nmemory_limit = '1.5 gi'\nflush_size = 1e9\n\
                     drain_timeout = '1min 30s'\nlease_reads = 'On'\nlog_format = 'JSON'\n";
        for labels in [
            "labels = { zone = 'a', rack = 7 }",
            "[labels]\nzone = 'a'\nrack = '7'",
            "labels = ['zone = a', 'rack=7,']",
        ] {
            assert_eq!(meaning(&format!("{other}{labels}")), meaning(plain), "{labels}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        let refused = |text: &str| load(text).expect_err("it is refused").to_string();
        assert!(refused("drian_timeout = \"3s\"").contains("did you mean drain_timeout?"));
        assert!(refused("voter_count = 5").contains("is a setting of the cluster"));
        assert!(refused("drain_timeout = \"3 parsecs\"").contains("drain_timeout"));
        assert!(refused("raft_workers = 0").contains("1 to 64"));
        assert!(refused("raft_workers = { a = 1 }").contains("is not one value"));
        assert!(refused("[labels]\nzone = 'a'\nraft_workers = 2").contains("move it above [labels]"));
        assert!(refused("labels = { zone = 'a,rack=b' }").contains("has a comma"));
        assert!(refused("labels = { rack = 1.10 }").contains("in quotes"));
        assert!(refused("join = 'https://a:1'").contains("`certs` is not given"));
        assert!(refused("single = true\nraft_workers\u{a0}= 2").contains("U+00A0"));
        assert!(refused("raft_workers = ").contains("read configuration"));
        let rare = "election_timeout = \"500ms\"\nheartbeat_interval = \"200ms\"";
        assert!(refused(rare).contains("more than a third"));
        assert!(refused("heartbeat_interval = \"500ms\"").contains("10ms to 200ms"));
    }

    #[test]
    fn the_documentation_has_every_key() {
        let mut text = String::from(
            "| key | default | allowed | meaning | variable |\n| --- | --- | --- | --- | --- |\n",
        );
        for key in KEYS {
            let (keys::Key { name, default, range, doc, .. }, variable) = (key, key.environment());
            writeln!(text, "| `{name}` | {default} | {range} | {doc} | `{variable}` |")
                .expect("a string takes all");
        }
        script::assert_generated("configuration.md", &text);
    }
}
