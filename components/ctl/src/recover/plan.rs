//! The plan of a recovery as a file, and in words.

use std::{fmt, fs, path::Path, time::Duration};

use proto::{
    admin::{RecoveryPlan, StrandedRegion},
    vocabulary::KeyRange,
};
use serde::{Deserialize, Serialize};

use crate::{
    Code, Failure, Result,
    key_format::KeyFormat,
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
};

pub(super) const SCHEMA: &str = "sheaf.recover.plan/v1";

const PLACEMENT_GROUP: u64 = 1;

#[derive(Serialize, Deserialize)]
struct File {
    schema: String,
    /// Reveals edits. It is no protection against an attacker.
    checksum: u32,
    plan: Plan,
}

/// A plan, as its file and answers show it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    /// A text, because many readers of JSON round large numbers.
    cluster: String,
    lost_stores: Vec<u64>,
    regions_without_majority: Vec<Line>,
    keys_without_copy: Vec<Keys>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    region: u64,
    keys: Keys,
    winning_store: u64,
    last_term: u64,
    last_index: u64,
    last_write_at_millis: u64,
}

/// A range of escaped keys.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Keys {
    from: String,
    to: String,
}

impl Plan {
    pub(super) fn new(plan: RecoveryPlan) -> Plan {
        let line = |region: StrandedRegion| Line {
            region: region.region_id,
            keys: Keys::new(&region.range.unwrap_or_default()),
            winning_store: region.winner_store_id,
            last_term: region.last_term,
            last_index: region.last_index,
            last_write_at_millis: region.written_at_millis,
        };
        Plan {
            cluster: plan.cluster_id.to_string(),
            lost_stores: plan.lost_store_ids,
            regions_without_majority: plan.regions.into_iter().map(line).collect(),
            keys_without_copy: plan.lost_ranges.iter().map(Keys::new).collect(),
        }
    }

    /// Reads a plan, and returns it together with the message that carries it out.
    pub(super) fn read(path: &Path) -> Result<(Plan, RecoveryPlan)> {
        let failure = |code, text: &str| {
            Failure::new(code, format!("{} {text}", path.display()))
                .hint("make a plan with `sheaf recover plan --out FILE`")
        };
        let bytes =
            fs::read(path).map_err(|error| failure(Code::NotFound, "cannot be read").because(&error))?;
        let text =
            input::text(&bytes).map_err(|error| failure(Code::Refused, "is not a plan").because(&error))?;
        let file: File = serde_json::from_str(&text)
            .map_err(|error| failure(Code::Refused, "is not a plan").because(&error))?;
        let message =
            file.plan.message().filter(|_| file.schema == SCHEMA && file.checksum == file.plan.checksum());
        Ok((file.plan, message.ok_or_else(|| failure(Code::Refused, "was edited after it was made"))?))
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let file = File { schema: SCHEMA.to_owned(), checksum: self.checksum(), plan: self.clone() };
        let text = serde_json::to_string_pretty(&file).expect("a plan has only numbers and texts");
        fs::write(path, text + "\n").map_err(|error| {
            Failure::new(Code::Failed, format!("could not write {}", path.display())).because(&error)
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lost_stores.is_empty()
    }

    /// Returns the consequences in a few sentences.
    pub(super) fn summary(&self) -> String {
        if self.is_empty() {
            return "Every store answers: there is nothing to recover.".to_owned();
        }
        let regions = units::counted(self.regions_without_majority.len() as u64, "region");
        let mut text =
            format!("The plan recovers {regions} without a majority, each from its longest surviving log.\n");
        text += "Writes that only the lost stores had are gone, even if they were acknowledged.\n";
        text += "A transaction with such a write may be torn: its keys in other regions stay committed.\n";
        text += "The last changes of roles and settings may be lost too, and a revoked role may return.\n";
        text += "If keys are affected, all feeds are dropped: create them again, and restart `sheaf backup follow`.\n";
        if !self.keys_without_copy.is_empty() {
            let ranges = units::counted(self.keys_without_copy.len() as u64, "key range");
            text += &format!(
                "ALL data is lost in {ranges} without a current replica. Outdated replicas of them are deleted.\n"
            );
        }
        text + &format!("These stores can never return: {}.", units::listed(&self.lost_stores))
    }

    /// Returns a row for each region and each lost range.
    pub(super) fn table(&self) -> Table {
        let columns = [
            Left("REGION"),
            Left("KEYS"),
            Left("SURVIVOR"),
            Right("TERM"),
            Right("INDEX"),
            Left("MAY BE LOST"),
        ];
        let stranded = self.regions_without_majority.iter().map(|line| {
            let keys =
                if line.region == PLACEMENT_GROUP { "(placement)".to_owned() } else { line.keys.to_string() };
            let age = Duration::from_millis(units::now_millis().saturating_sub(line.last_write_at_millis));
            let loss = match line.last_write_at_millis {
                0 => "any write; this replica has none".to_owned(),
                _ => format!("writes of the last {}", units::about(age)),
            };
            [
                Cell::id(line.region),
                keys.into(),
                format!("store {}", line.winning_store).into(),
                Cell::id(line.last_term),
                Cell::id(line.last_index),
                loss.into(),
            ]
        });
        let lost = self
            .keys_without_copy
            .iter()
            .map(|keys| ["-", &keys.to_string(), "none", "-", "-", "everything"].map(Cell::from));
        Table::new(columns, stranded.chain(lost))
    }

    fn checksum(&self) -> u32 {
        crc32c::crc32c(&serde_json::to_vec(self).expect("a plan has only numbers and texts"))
    }

    fn message(&self) -> Option<RecoveryPlan> {
        let region = |line: &Line| {
            Some(StrandedRegion {
                region_id: line.region,
                range: Some(line.keys.range()?),
                winner_store_id: line.winning_store,
                last_term: line.last_term,
                last_index: line.last_index,
                written_at_millis: line.last_write_at_millis,
            })
        };
        Some(RecoveryPlan {
            cluster_id: self.cluster.parse().ok()?,
            lost_store_ids: self.lost_stores.clone(),
            regions: self.regions_without_majority.iter().map(region).collect::<Option<_>>()?,
            lost_ranges: self.keys_without_copy.iter().map(Keys::range).collect::<Option<_>>()?,
        })
    }
}

impl Keys {
    pub(super) fn new(range: &KeyRange) -> Keys {
        let format = KeyFormat::default();
        Keys { from: format.show(&range.start_key), to: format.show(&range.end_key) }
    }

    fn range(&self) -> Option<KeyRange> {
        let key = |text| KeyFormat::default().parse(text).ok().map(Into::into);
        Some(KeyRange { start_key: key(&self.from)?, end_key: key(&self.to)? })
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to.as_str() {
            "" => write!(f, "\"{}\" to the end", self.from),
            to => write!(f, "\"{}\" to \"{to}\"", self.from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_keeps_keys_of_any_bytes() {
        let range = KeyRange { start_key: (0..=255).collect(), end_key: "\\x41 é".into() };
        let message =
            RecoveryPlan { cluster_id: u64::MAX, lost_ranges: vec![range], ..RecoveryPlan::default() };
        assert_eq!(Plan::new(message.clone()).message(), Some(message));
    }
}
