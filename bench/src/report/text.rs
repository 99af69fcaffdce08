//! A report for people.

use ctl::{
    Cell,
    Column::{Left, Right},
    Table, count, counted,
};

use super::{Report, Requests};
use crate::{
    costs::Resources,
    fault::Impact,
    figures::{float, or_dash, rounded, short, size, whole},
    record::Percentiles,
};

/// The counters that show how well batches form, each with its words. They make a line in this grouping.
const COUNTERS: [&[(&str, &str)]; 3] = [
    &[
        ("fsyncs", "fsyncs"),
        ("log_batches", "log batches"),
        ("entries_per_log_batch", "entries per log batch"),
        ("requests_per_entry", "requests per entry"),
    ],
    &[
        ("frames_sent", "frames"),
        ("messages_per_frame", "messages per frame"),
        ("requests_per_apply_batch", "requests per apply batch"),
    ],
    &[
        ("requests_per_log_batch", "requests per log batch"),
        ("commands_per_client_batch", "commands per client batch"),
        ("elections", "elections"),
    ],
];

impl Report {
    pub(crate) fn text(&self) -> String {
        let mut blocks = vec![self.heading()];
        blocks.extend(self.ops.iter().map(|(name, requests)| requests.lines(name)));
        if !self.faults.is_empty() {
            blocks.push(vec![self.fault_table().to_string()]);
        }
        let client = format!(
            "{:.2} cores, {:.1} µs of CPU per request",
            self.client.cores, self.client.cpu_micros_per_op
        );
        let verdict =
            std::iter::once(self.verdict.status().to_string()).chain(self.verdict.notes.iter().cloned());
        let sections = [
            ("gaps", self.region_gaps.iter().map(gaps_line).collect()),
            ("stores", self.counter_lines()),
            ("reads", self.read_lines()),
            ("costs", self.cost_lines()),
            ("client", vec![client]),
            ("limit", self.bottleneck.lines()),
            ("verify", self.verification_lines()),
            ("verdict", verdict.collect()),
        ];
        let labelled = |(label, lines): (&'static str, Vec<String>)| {
            let lines: Vec<_> = lines.iter().flat_map(|text| text.lines()).map(str::to_owned).collect();
            lines
                .into_iter()
                .enumerate()
                .map(move |(at, line)| format!("{:<11}{line}", if at == 0 { label } else { "" }))
        };
        blocks.push(sections.into_iter().flat_map(labelled).collect());
        blocks.iter().map(|lines| lines.join("\n")).collect::<Vec<_>>().join("\n\n")
    }

    /// Returns the lines that say what was measured, where and when.
    pub(crate) fn heading(&self) -> Vec<String> {
        let meta = &self.meta;
        let system = format!("{} {}", meta.system, meta.store_builds.join(", "));
        let (stores, regions) = (counted(meta.stores.len() as u64, "store"), counted(meta.regions, "region"));
        let mut cluster = format!("{}: {stores} ({}), {regions}", system.trim_end(), meta.cluster);
        if meta.active_regions < meta.regions {
            cluster += &format!(", load on {} of them", count(meta.active_regions));
        }
        if let (Some(split), Some(spread)) = (self.phase_seconds("split"), self.phase_seconds("spread")) {
            cluster += &format!("; split in {}, leaders spread in another {}", short(split), short(spread));
        }
        let (requests, keys) = (meta.requests.as_deref().unwrap_or("load"), counted(meta.keys, "key"));
        let load = format!(
            "{requests}; {}; {keys} {}, {}-byte keys, {}-byte values, seed {}",
            meta.loop_kind, meta.distribution, meta.key_bytes, meta.value_bytes, meta.seed
        );
        let mut machine = format!("{} × {}", meta.host.cores, meta.host.cpu_model);
        if let Some(fsync) = &meta.fsync {
            machine += &format!("; fsync p50 {}, p99 {}", short(fsync.p50_seconds), short(fsync.p99_seconds));
        }
        vec![
            cluster,
            load,
            machine,
            format!("{}, by sheaf {}", meta.date.as_deref().unwrap_or("no date"), self.generator()),
        ]
    }

    /// Returns the command of the run, for a shell.
    pub(crate) fn command(&self) -> String {
        let words = self.meta.argv.iter().skip(1).map(|word| ctl::shell_word(word));
        std::iter::once("sheaf".to_owned()).chain(words).collect::<Vec<_>>().join(" ")
    }

    /// Returns the version, commit and profile of the load generator.
    pub(super) fn generator(&self) -> String {
        let meta = &self.meta;
        format!(
            "{} ({}), {} build",
            meta.version,
            meta.commit.as_deref().unwrap_or("commit unknown"),
            meta.profile
        )
    }

    pub(crate) fn fault_table(&self) -> Table {
        let row = |fault: &Impact| {
            [
                format!("{:.1}s", self.since_warmup(fault.at_seconds)),
                fault.text.clone() + if fault.error.is_some() { " (failed)" } else { "" },
                short(fault.action_seconds),
                short(fault.outage_seconds),
                count(fault.failed_count),
                count(fault.undetermined_count),
                or_dash(fault.p99_max_seconds, short),
                or_dash(fault.recovery_seconds, |seconds| format!("{seconds:.1}s")),
            ]
            .map(Cell::from)
        };
        let columns = [
            Right("at"),
            Left("fault"),
            Right("took"),
            Right("outage"),
            Right("failed"),
            Right("undetermined"),
            Right("worst p99"),
            Right("normal after"),
        ];
        Table::new(columns, self.faults.iter().map(row))
    }

    fn counter_lines(&self) -> Vec<String> {
        let item = |(key, words): &(&str, &str)| {
            let value = *self.servers.total.get(*key)?;
            Some(format!(
                "{words} {}",
                if key.contains("_per_") { format!("{value:.1}") } else { rounded(value) }
            ))
        };
        let lines = COUNTERS.iter().map(|line| line.iter().filter_map(item).collect::<Vec<_>>().join(", "));
        lines.filter(|line| !line.is_empty()).collect()
    }

    fn read_lines(&self) -> Vec<String> {
        let line = |(address, counters): (&String, &crate::costs::Counters)| {
            let counts = ["confirmed_reads", "lease_reads", "index_reads", "session_reads"]
                .map(|key| counters.get(key).map_or(0, |it| whole(*it)));
            let [confirmed, lease, index, session] = counts.map(count);
            (counts != [0; 4]).then(|| {
                format!("{address}: {confirmed} confirmed, {lease} under a lease, {index} by read index, {session} with a token")
            })
        };
        self.servers.stores.iter().filter_map(line).collect()
    }

    /// Returns the costs of all stores together.
    fn cost_lines(&self) -> Vec<String> {
        let costs = &self.costs;
        let Resources { peak_memory_bytes, disk_bytes, pending_compaction_bytes, .. } = costs.total;
        let per_request = [
            costs.cpu_micros_per_op.map(|micros| format!("{micros:.1} µs of CPU")),
            costs.written_bytes_per_op.map(|bytes| format!("{} written to disk", size(bytes))),
            costs.read_bytes_per_op.map(|bytes| format!("{} read", size(bytes))),
            costs
                .written_per_user_byte
                .map(|ratio| format!("{ratio:.1} bytes written for each byte of the load")),
        ];
        let in_all = [
            peak_memory_bytes.map(|bytes| format!("{} of memory at the peak", size(bytes))),
            disk_bytes.map(|bytes| format!("{} on disk", size(bytes))),
            pending_compaction_bytes.map(|bytes| format!("{} of compactions pending", size(bytes))),
        ];
        let line = |(label, items): (&str, &[Option<String>])| {
            let items: Vec<_> = items.iter().flatten().map(String::as_str).collect();
            (!items.is_empty()).then(|| format!("{label}: {}", items.join(", ")))
        };
        [("per request", &per_request[..]), ("all stores", &in_all[..])]
            .into_iter()
            .filter_map(line)
            .collect()
    }

    pub(crate) fn verification_lines(&self) -> Vec<String> {
        if let Some(audits) = &self.audits {
            return vec![format!(
                "{}: {} of all accounts; {} acknowledged",
                audits.violation.as_ref().map_or("the sums are right", |_| "the sums are WRONG"),
                counted(audits.snapshot_count, "snapshot"),
                counted(audits.acknowledged_transfer_count, "transfer"),
            )];
        }
        let Some(checked) = &self.verification else { return Vec::new() };
        let answer = match (checked.wrong_key_count, checked.undecided_key_count) {
            (0, 0) => "linearizable",
            (0, _) => "undecided",
            _ => "NOT linearizable",
        };
        let mut lines = vec![format!(
            "{answer}: {} on {}; {} acknowledged, {} undetermined; {} read back",
            counted(checked.request_count, "request"),
            counted(checked.key_count, "key"),
            counted(checked.acknowledged_write_count, "write"),
            count(checked.undetermined_write_count),
            counted(checked.read_back_count, "key"),
        )];
        lines.extend(
            checked
                .wrong_key
                .iter()
                .map(|key| format!("no order explains these answers for the key \"{key}\":")),
        );
        lines.extend(checked.smallest_history.iter().map(|request| format!("  {request}")));
        lines
    }
}

fn gaps_line(gaps: &Percentiles) -> String {
    let (p50, p99, max) =
        (short(gaps.p50_seconds), or_dash(gaps.p99_seconds, short), short(gaps.max_seconds));
    format!("longest time with requests and without a success, by region: p50 {p50}, p99 {p99}, max {max}")
}

impl Requests {
    fn lines(&self, name: &str) -> Vec<String> {
        let errors = |errors: &std::collections::BTreeMap<String, u64>, word: &str| {
            let causes: Vec<_> =
                errors.iter().map(|(cause, number)| format!("{cause} {}", count(*number))).collect();
            let total = rounded(errors.values().copied().map(float).sum());
            if causes.is_empty() {
                format!("{total} {word}")
            } else {
                format!("{total} {word} ({})", causes.join(", "))
            }
        };
        let conflicts = (self.conflicts > 0).then(|| format!(" ({})", counted(self.conflicts, "conflict")));
        let sums = format!(
            "{name}: {} ops/s, {:.1} MB/s; {} done{}, {}, {}",
            rounded(self.per_second),
            self.per_second * float(self.bytes) / float(self.count).max(1.0) / 1e6,
            count(self.count),
            conflicts.unwrap_or_default(),
            errors(&self.failed, "failed"),
            errors(&self.undetermined, "undetermined")
        );
        let row = |(label, it): (&str, &Percentiles)| {
            let [p90, p95, p99, p999, p9999] =
                [it.p90_seconds, it.p95_seconds, it.p99_seconds, it.p999_seconds, it.p9999_seconds]
                    .map(|it| or_dash(it, short));
            [
                label.to_owned(),
                short(it.mean_seconds),
                short(it.p50_seconds),
                p90,
                p95,
                p99,
                p999,
                p9999,
                short(it.max_seconds),
            ]
            .map(Cell::from)
        };
        let rows = [("response", &self.response), ("service", &self.service)].into_iter();
        let rows = rows.filter_map(|(label, percentiles)| Some((label, percentiles.as_ref()?))).map(row);
        let columns = [
            Left(""),
            Right("mean"),
            Right("p50"),
            Right("p90"),
            Right("p95"),
            Right("p99"),
            Right("p99.9"),
            Right("p99.99"),
            Right("max"),
        ];
        std::iter::once(sums)
            .chain(Table::new(columns, rows).to_string().lines().map(str::to_owned))
            .collect()
    }
}
