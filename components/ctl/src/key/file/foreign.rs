//! The objects that etcd and Consul export, in the fields of Sheaf. Both write Base64 without saying so, and each is known by its
//! envelope and a field that only it has. What Sheaf cannot keep is refused, and not dropped.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

use super::{jsonl::Members, quoted};

/// Counters of changes, which mean nothing in another store.
const ETCD_COUNTERS: [&str; 3] = ["create_revision", "mod_revision", "version"];
const CONSUL_COUNTERS: [&str; 3] = ["CreateIndex", "ModifyIndex", "LockIndex"];

/// The signs that a file of etcd lacks data, which show only at its end.
#[derive(Default)]
pub(super) struct Foreign {
    pub(super) answer: Answer,
    /// The keys of its range that the last answer has left to the next page.
    left_count: Option<u64>,
    /// True if an answer has counted keys, and if one has had a list of them.
    has_count: bool,
    pub(super) has_list: bool,
    /// True if any pair had a value; `None` before the first pair.
    has_values: Option<bool>,
}

/// The answer of etcd that is being read.
#[derive(Default)]
pub(super) struct Answer {
    /// The keys of its range, and whether it lacks some of them.
    pub(super) count: u64,
    pub(super) has_more: bool,
    pair_count: u64,
}

impl Foreign {
    /// Returns an object of a list with the fields of Sheaf. That of any other source stays as it is.
    pub(super) fn translate(&mut self, mut object: Members, is_in_answer: bool) -> Result<Members, String> {
        if is_in_answer && object.find("create_revision").is_some() && object.find("mod_revision").is_some() {
            let remedy =
                "leave such keys out with jq 'del(.kvs[] | select(.lease))', or put a ttl in its place";
            object.remove_unset("lease").map_err(|()| {
                format!("{} has a lease, whose end is not in the file: {remedy}", object.named_key(true))
            })?;
            object.remove(&ETCD_COUNTERS);
            self.answer.pair_count += 1;
            *self.has_values.get_or_insert(false) |= object.find("value").is_some();
        } else if !is_in_answer && object.find("flags").is_some_and(Value::is_u64) {
            object.remove_unset("flags").map_err(|()| {
                format!(
                    "{} has flags of Consul, which Sheaf cannot keep: set them to 0",
                    object.named_key(false)
                )
            })?;
            object.remove_unset("session").map_err(|()| {
                format!("{} has a session of Consul, so it is a lock: leave it out", object.named_key(false))
            })?;
            object.remove(&CONSUL_COUNTERS);
            for (_, key) in object.0.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case("key")) {
                if let Value::String(text) = key {
                    *text = STANDARD.encode(&*text);
                }
            }
        } else {
            return Ok(object);
        }
        // etcd leaves an empty value out, and Consul's HTTP API writes null.
        if object.find("value").is_none_or(Value::is_null) {
            object.remove(&["value"]);
            object.0.push(("value".to_owned(), "".into()));
        }
        object.0.push(("encoding".to_owned(), "base64".into()));
        Ok(object)
    }

    pub(super) fn end_answer(&mut self) -> Result<(), &'static str> {
        let Answer { count, has_more, pair_count } = std::mem::take(&mut self.answer);
        self.has_count |= count > 0;
        // A page may begin with the last key of the one before.
        let goes_on = self.left_count.is_none_or(|left| (left..=left + 1).contains(&count));
        self.left_count = has_more.then_some(count.saturating_sub(pair_count));
        goes_on
            .then_some(())
            .ok_or("this page of etcd does not continue the one before: export all with one --rev")
    }

    pub(super) fn check_complete(&self) -> Result<(), &'static str> {
        if self.left_count.is_some() {
            Err("etcd has more keys than the file: export them without --limit, or append the other pages")
        } else if self.has_count && !self.has_list {
            Err("etcd has only counted its keys: export them without --count-only")
        } else if self.has_values == Some(false) {
            Err("no key of etcd has a value: export them without --keys-only, or give one the value \"\"")
        } else {
            Ok(())
        }
    }
}

impl Members {
    fn find(&self, wanted: &str) -> Option<&Value> {
        self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    }

    fn remove(&mut self, names: &[&str]) {
        self.0.retain(|(name, _)| !names.iter().any(|removed| name.eq_ignore_ascii_case(removed)));
    }

    /// Removes a member. Fails if it was set to more than zero or nothing.
    fn remove_unset(&mut self, name: &str) -> Result<(), ()> {
        let is_unset = self.find(name).is_none_or(|it| it.is_null() || *it == 0 || *it == "0" || *it == "");
        self.remove(&[name]);
        is_unset.then_some(()).ok_or(())
    }

    /// Names the key in an error, because all keys may share one line.
    fn named_key(&self, is_base64: bool) -> String {
        let text = self.find("key").and_then(Value::as_str).unwrap_or_default();
        let decoded = STANDARD.decode(text).ok().filter(|_| is_base64);
        format!("the key {}", quoted(&String::from_utf8_lossy(decoded.as_deref().unwrap_or(text.as_bytes()))))
    }
}
