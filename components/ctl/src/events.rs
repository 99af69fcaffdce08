//! `sheaf events`: the story of the cluster in the words of its log, and the audit trail.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::admin::{Event, ListEventsRequest, ListEventsResponse};
use serde::Serialize;
use serde_json::json;

use crate::{
    Code, Context, Result,
    moment::Moment,
    output::{Answer, Reading},
    table::{
        Cell,
        Column::{Left, Wide},
        Table,
    },
    units,
};

/// The time within which the same words from several stores are one event.
const ECHO_MILLIS: u64 = 3_000;

/// The longest gap within a run of events that differ only in their region.
const RUN_GAP_MILLIS: u64 = 10_000;

/// The flags of `events`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf events --since 1h --region 2\nExample: sheaf events --audit")]
pub struct Args {
    /// Only events newer than this.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = input::duration)]
    since: Duration,
    /// Only events about this store.
    #[arg(long, value_name = "ID")]
    store: Option<u64>,
    /// Only events about this region.
    #[arg(long, value_name = "ID")]
    region: Option<u64>,
    /// Show the audit trail: each change and each refusal, with its caller.
    #[arg(long)]
    audit: bool,
    #[command(flatten)]
    reading: Reading,
}

#[derive(Clone, Serialize)]
pub(crate) struct Line {
    pub(crate) at: Moment,
    recorded_by: u64,
    pub(crate) is_warning: bool,
    pub(crate) text: String,
    fields: BTreeMap<String, String>,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    args.reading.show(async |context| answer(context, &args).await).await
}

async fn answer(context: &Context, args: &Args) -> Result<Answer> {
    let ListEventsResponse { events, silent_store_ids } = match args.audit {
        true => {
            context
                .gather("read the audit trail", async |mut store| store.list_audit(request(args.since)).await)
                .await?
        }
        false => fetch(context, args.since, false).await?,
    };
    let mut lines = if args.audit { events.into_iter().map(Line::new).collect() } else { story(events) };
    lines.retain(|line| line.names("store", args.store) && line.names("region", args.region));
    let head =
        format!("{} in the last {}", units::counted(lines.len() as u64, "event"), units::about(args.since));
    let (schema, table) = if args.audit {
        ("sheaf.audit/v1", audit_table(&lines))
    } else {
        ("sheaf.events/v1", table(&folded(&lines)))
    };
    let names_placement = !args.audit && lines.iter().any(|line| line.field("region") == "1");
    let is_partial = !silent_store_ids.is_empty();
    Ok(Answer::new(schema, json!({ "events": lines, "is_partial": is_partial }), head)
        .table("events", table)
        .foot(
            names_placement
                .then_some("Region 1 holds placement's metadata. `sheaf region list` does not show it."),
        )
        .foot((!args.audit).then_some("A store forgets its events when it restarts."))
        .foot((!args.audit).then_some("To see what needs attention now: sheaf check"))
        .lacking(
            is_partial.then(|| {
                format!("The events of {} are missing: sheaf status", units::stores(&silent_store_ids))
            }),
        )
        .code_if(is_partial, Code::Partial))
}

impl Context {
    /// Returns the events since a moment, as `sheaf events` shows them.
    pub async fn events_since(&self, moment: Moment) -> Result<Vec<(Moment, String)>> {
        let mut events = fetch(self, moment.age() + Duration::from_secs(1), false).await?.events;
        events.retain(|event| event.at_millis >= moment.0);
        Ok(folded(&story(events)).into_iter().map(|line| (line.at, line.text)).collect())
    }
}

pub(crate) async fn fetch(
    context: &Context,
    since: Duration,
    has_details: bool,
) -> Result<ListEventsResponse> {
    let request = ListEventsRequest { has_details, ..request(since) };
    context.gather("ask for the events", async |mut store| store.list_events(request).await).await
}

fn request(since: Duration) -> ListEventsRequest {
    ListEventsRequest {
        since_millis: Moment::now().0.saturating_sub(since.as_secs() * 1_000),
        ..ListEventsRequest::default()
    }
}

/// Returns each event once, although several stores have seen it.
pub(crate) fn story(events: Vec<Event>) -> Vec<Line> {
    // The last time at which each text was told, and the stores that have seen it since.
    let mut reported: BTreeMap<String, (u64, BTreeSet<u64>)> = BTreeMap::new();
    let (mut lines, mut versions) = (Vec::new(), BTreeSet::new());
    for mut line in events.into_iter().map(Line::new) {
        if line.is_warning {
            line.text = line.with_fields();
        }
        if !line.text.starts_with("store ") && !line.text.starts_with("region ") {
            line.text = format!("store {}: {}", line.recorded_by, line.text);
        }
        let is_new = match line.fields.get("version") {
            // A store that was down applies a split long after the others.
            Some(version) => versions.insert((line.text.clone(), version.clone())),
            None => reported
                .get_mut(&line.text)
                .is_none_or(|(at, by)| !by.insert(line.recorded_by) || line.at.0 > *at + ECHO_MILLIS),
        };
        if is_new {
            reported.insert(line.text.clone(), (line.at.0, [line.recorded_by].into()));
            lines.push(line);
        }
    }
    lines
}

/// Returns one line for each run of events that differ only in their region. Balancing and failovers make hundreds of them.
/// The events of one region keep their order, so its last line is its state.
pub(crate) fn folded(lines: &[Line]) -> Vec<Line> {
    let mut runs: Vec<(&Line, BTreeSet<&str>)> = Vec::new();
    // The place of the last run of each kind, and the time of its last event.
    let mut last = BTreeMap::<String, (usize, u64)>::new();
    let mut last_places = BTreeMap::<&str, usize>::new();
    for line in lines {
        let region = line.field("region");
        // The figures of a reason change with every move.
        let what = line.text.strip_suffix(line.field("why")).unwrap_or(&line.text);
        let kind = what.replacen(&format!("region {region}"), "region", 1)
            + &line.field("why").replace(char::is_numeric, "");
        let run = last.get(&kind).filter(|(_, at)| !region.is_empty() && line.at.0 <= at + RUN_GAP_MILLIS);
        let run = run.filter(|(place, _)| last_places.get(region).is_none_or(|own| own < place));
        let place = run.map_or(runs.len(), |(place, _)| *place);
        if place == runs.len() {
            runs.push((line, BTreeSet::new()));
        }
        runs[place].1.insert(region);
        last_places.insert(region, place);
        last.insert(kind, (place, line.at.0));
    }
    let fold = |(first, regions): (&Line, BTreeSet<&str>)| match regions.len() as u64 - 1 {
        0 => first.clone(),
        more => Line {
            text: format!("{}; the same for {}", first.text, units::counted(more, "more region")),
            ..first.clone()
        },
    };
    runs.into_iter().map(fold).collect()
}

fn table(lines: &[Line]) -> Table {
    Table::new(
        [Left("TIME"), Wide("SEEN BY"), Left("WHAT")],
        lines
            .iter()
            .map(|line| [Cell::moment(line.at), Cell::id(line.recorded_by), line.text.clone().into()]),
    )
}

fn audit_table(lines: &[Line]) -> Table {
    let columns = [
        Left("TIME"),
        Wide("STORE"),
        Left("NAME"),
        Left("ROLE"),
        Left("ADDRESS"),
        Left("METHOD"),
        Left("TARGET"),
        Left("RESULT"),
    ];
    let row = |line: &Line| {
        let [name, role, address, target, result] =
            ["name", "role", "address", "target", "result"].map(|name| line.field(name).into());
        let method = line.field("method").rsplit('.').next().unwrap_or_default();
        [
            Cell::moment(line.at),
            Cell::id(line.recorded_by),
            name,
            role,
            address,
            method.into(),
            target,
            result,
        ]
    };
    Table::new(columns, lines.iter().map(row))
}

impl Line {
    pub(crate) fn new(event: Event) -> Line {
        Line {
            at: Moment(event.at_millis),
            recorded_by: event.store_id,
            is_warning: event.is_warning,
            text: event.text,
            fields: event.fields,
        }
    }

    /// Returns the text with its fields in words: figures and names in parentheses, and sentences after a colon.
    fn with_fields(&self) -> String {
        let (mut facts, mut causes) = (Vec::new(), String::new());
        for (name, value) in &self.fields {
            let (name, value) = (name.replace('_', " "), value.trim_matches('"'));
            match (name.rsplit_once(' '), value.parse()) {
                _ if ["reason", "error"].contains(&name.as_str()) && value.contains(' ') => {
                    causes += &format!(": {value}")
                }
                (Some((name, "bytes")), Ok(bytes)) => facts.push(format!("{name} {}", units::size(bytes))),
                (Some((name, "ms")), _) => facts.push(format!("{name} {value} ms")),
                _ => facts.push(format!("{name} {value}")),
            }
        }
        let facts = if facts.is_empty() { String::new() } else { format!(" ({})", facts.join(", ")) };
        format!("{}{facts}{causes}", self.text)
    }

    fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// Returns whether the line has an id behind its noun, as in `store 2` and `stores 1, 2`; true if none is wanted.
    pub(crate) fn names(&self, noun: &str, id: Option<u64>) -> bool {
        let text = format!("{} {}", self.text, self.field("target"));
        let lists = text
            .split(noun)
            .skip(1)
            .filter_map(|rest| rest.trim_start_matches('s').split(char::is_alphabetic).next());
        let mut ids = lists.flat_map(|list| list.split(|letter: char| !letter.is_ascii_digit()));
        id.is_none_or(|id| ids.any(|named| named.parse() == Ok(id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_told_once_and_found_by_its_ids() {
        let seen = |(store_id, at_millis)| Event {
            store_id,
            at_millis,
            text: "region 12 is on stores 1, 3".into(),
            ..Event::default()
        };
        let lines = story([(1, 0), (3, 5), (1, 9), (3, 9_000)].map(seen).into());
        assert_eq!(lines.iter().map(|line| line.at.0).collect::<Vec<_>>(), [0, 9, 9_000]);
        assert_eq!([1, 2, 3, 12].map(|id| lines[0].names("store", Some(id))), [true, false, true, false]);
        assert_eq!([1, 12].map(|id| lines[0].names("region", Some(id))), [false, true]);
    }

    fn event(at_millis: u64, text: &str, fields: &[(&str, &str)]) -> Event {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Event { store_id: 1, at_millis, text: text.to_owned(), fields, ..Event::default() }
    }

    #[test]
    fn events_that_differ_only_in_their_region_are_one_line() {
        let leads = |(at, store, region): (u64, u64, u64)| {
            event(at, &format!("store {store} leads region {region}"), &[("region", &region.to_string())])
        };
        let mut events =
            Vec::from([(0, 1, 5), (1, 2, 6), (9_000, 1, 7), (18_000, 1, 50), (30_000, 1, 8)].map(leads));
        events.extend([30_001, 30_002].map(|at| event(at, "store 2 is back", &[])));
        let texts: Vec<_> = folded(&story(events)).into_iter().map(|line| line.text).collect();
        let first = "store 1 leads region 5; the same for 2 more regions";
        assert_eq!(
            texts,
            [first, "store 2 leads region 6", "store 1 leads region 8", "store 2 is back", "store 2 is back"]
        );
    }

    #[test]
    fn a_region_that_goes_back_and_forth_shows_each_step() {
        let leads = |(seen_by, store, region): (u64, u64, u64)| Event {
            store_id: seen_by,
            ..event(0, &format!("store {store} leads region {region}"), &[("region", &region.to_string())])
        };
        let told = |events: &[_]| {
            Vec::from_iter(
                folded(&story(events.iter().copied().map(leads).collect())).into_iter().map(|line| line.text),
            )
        };
        let steps = ["store 1 leads region 5", "store 2 leads region 5", "store 1 leads region 5"];
        assert_eq!(told(&[(1, 1, 5), (1, 2, 5), (1, 1, 5)]), steps);
        assert_eq!(told(&[(1, 1, 5), (2, 1, 5), (1, 2, 5), (2, 1, 5), (1, 1, 5)]), steps);
        assert_eq!(told(&[(1, 1, 6), (1, 2, 5), (1, 1, 5)])[1..], steps[1..]);
    }

    #[test]
    fn the_fields_of_a_warning_become_words() {
        let told = |text, fields| story(vec![Event { is_warning: true, ..event(0, text, fields) }]).remove(0);
        let stuck =
            told("replicas stay on a store", &[("reason", "8 regions keep a replica"), ("store", "3")]);
        assert_eq!(stuck.text, "store 1: replicas stay on a store (store 3): 8 regions keep a replica");
        assert!(stuck.names("store", Some(3)));
        let full =
            told("it is unfit", &[("free_bytes", "2048"), ("offset_ms", "-7"), ("reason", "\"disk_full\"")]);
        assert_eq!(full.text, "store 1: it is unfit (free 2.0 KiB, offset -7 ms, reason disk_full)");
    }
}
