//! The pins of regions: the flags of orders, and the verbs that list and make pins.

use std::time::Duration;

use clap::ValueEnum;
use client::KeyRange;
use proto::{
    admin::ListRegionsRequest,
    convert::Field,
    placement::{self as wire, RegionView, rehearse::Change},
};
use serde::Serialize;
use serde_json::json;
use types::{PinKind, PinTime};

use super::{Id, show::quoted};
use crate::{
    Code, Context, Result,
    change::Changing,
    cluster::region_of,
    key_format::KeyFormat,
    moment::Moment,
    output::Answer,
    print_line,
    table::{Cell, Column::Left, Table},
    units,
};

/// Flags of every order that leaves a pin.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Pinning {
    /// Pin the result until `sheaf region unpin`, instead of for an hour.
    #[arg(long)]
    pin: bool,
    /// Pin the result for this time. With 0s, balancing may undo it at once.
    #[arg(long, value_name = "DURATION", value_parser = input::duration, conflicts_with = "pin")]
    pin_for: Option<Duration>,
}

/// The flags of `region pin`.
#[derive(clap::Args)]
pub struct Choice {
    #[command(flatten)]
    region: Id,
    /// Only the pin of this kind.
    #[arg(long, value_enum, value_name = "KIND")]
    only: Option<Kind>,
    #[command(flatten)]
    changing: Changing,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Kind {
    /// The region is not merged with its left neighbour.
    Split,
    /// Its replicas stay on their stores.
    #[value(name = "replicas")]
    Replicas,
    /// Its leader stays, and returns after a restart.
    Leader,
}

/// A pin, as answers show it.
#[derive(Debug, Serialize)]
pub(super) struct Line {
    region: u64,
    pub(super) start_key: String,
    kind: &'static str,
    /// The kind in a table or a sentence.
    #[serde(skip)]
    noun: String,
    /// Those of the replicas, or of the leader. A split has none.
    stores: Vec<u64>,
    /// Absent: until it is released.
    until: Option<Moment>,
    by: String,
}

impl Pinning {
    fn time(self) -> PinTime {
        self.pin_for.map_or(if self.pin { PinTime::UntilReleased } else { PinTime::Default }, PinTime::For)
    }

    pub(super) fn wire(self) -> Option<wire::PinTime> {
        self.time().into_wire()
    }

    /// Returns a further line of an order's consequences: the time for which it holds.
    pub(super) fn remark(self) -> String {
        match self.time() {
            time if time == PinTime::NONE => {
                "\nThe result will not be pinned, so placement may undo it.".to_owned()
            }
            PinTime::Default => {
                format!(
                    "\nThe result will be pinned for {}; repairs, drains and zone rules override the pin. To make it permanent: --pin",
                    units::exactly(PinTime::USUAL)
                )
            }
            PinTime::For(time) => format!("\nThe result will be pinned for {}.", units::exactly(time)),
            PinTime::UntilReleased => "\nThe result will be pinned until `sheaf region unpin`.".to_owned(),
        }
    }
}

impl Kind {
    /// Returns the kinds that the flag `--only` leaves.
    pub(super) fn chosen(only: Option<Kind>) -> Vec<PinKind> {
        match only {
            None => PinKind::ALL.to_vec(),
            Some(Kind::Split) => vec![PinKind::Split],
            Some(Kind::Replicas) => vec![PinKind::Replicas],
            Some(Kind::Leader) => vec![PinKind::Leader],
        }
    }
}

pub(super) async fn pin(Choice { region, only, changing }: &Choice) -> Result<Code> {
    let (context, region_id) = (changing.endpoints.context()?, region.region_id);
    context.region(region_id).await?;
    let kinds = Kind::chosen(*only);
    let (action, subject) =
        (format!("pin region {region_id}"), format!("{} of region {region_id}", nouns(&kinds)));
    let request = request(vec![region_id], kinds, PinTime::UntilReleased);
    changing.rehearse(&context, &action, Change::PinRegions(request.clone())).await?;
    if changing.is_agreed(&format!("Placement will keep {subject} until `sheaf region unpin`"))? {
        context.request(&action, async |mut admin| admin.pin_regions(request.clone()).await).await?;
        print_line(&format!("Pinned {subject}"));
    }
    Ok(Code::Done)
}

pub(super) fn request(region_ids: Vec<u64>, kinds: Vec<PinKind>, time: PinTime) -> wire::PinRegions {
    wire::PinRegions { region_ids, kinds: kinds.into_wire(), time: time.into_wire(), author: String::new() }
}

/// Returns the subjects of pins in words, such as `the replicas and leader`.
pub(super) fn nouns(kinds: &[PinKind]) -> String {
    let names: Vec<_> = kinds.iter().map(PinKind::to_string).collect();
    match names.split_last() {
        None => "nothing".to_owned(),
        Some((only, [])) => format!("the {only}"),
        Some((last, others)) => format!("the {} and {last}", others.join(", ")),
    }
}

pub(crate) async fn list(context: &Context, format: KeyFormat) -> Result<Answer> {
    let status = context.status().await?;
    let filter = ListRegionsRequest {
        has_only_pinned: true,
        has_only_own: status.has_only_own_regions,
        ..Default::default()
    };
    let found = context.filtered_regions(KeyRange::ALL, filter).await?;
    let pins: Vec<_> = found.iter().flat_map(|found| lines(&found.view, format)).collect();
    let row = |pin: &Line| {
        [
            Cell::id(pin.region),
            quoted(&pin.start_key),
            pin.noun.clone().into(),
            pin.stores.iter().map(u64::to_string).collect::<Vec<_>>().join(",").into(),
            pin.until.map_or_else(|| Cell::new(u64::MAX, "forever".to_owned()), Cell::moment),
            pin.by.clone().into(),
        ]
    };
    let table =
        Table::new(["REGION", "FROM", "PIN", "STORES", "UNTIL", "BY"].map(Left), pins.iter().map(row));
    Ok(Answer::new("sheaf.region.pins/v1", json!({ "pins": pins }), units::counted(pins.len() as u64, "pin"))
        .table("pins", table)
        .dated(&status)
        .code_if(status.has_only_own_regions || status.is_from_memory, Code::Partial)
        .foot(status.is_from_memory.then(|| "Pins may be missing: only placement knows all.".to_owned()))
        .foot(pins.first().map(|pin| format!("To unpin a region: sheaf region unpin {}", pin.region))))
}

pub(super) fn lines(view: &RegionView, format: KeyFormat) -> Vec<Line> {
    let line = |pin: types::Pin| {
        let region = region_of(view);
        let replicas =
            region.peers.iter().map(|peer| peer.store_id).filter(|_| pin.kind == PinKind::Replicas);
        let mut stores: Vec<_> = replicas.chain(pin.store_id.map(|id| id.0)).collect();
        stores.sort_unstable();
        Line {
            region: region.id,
            start_key: format.show(&region.range.unwrap_or_default().start_key),
            kind: pin.kind.name(),
            noun: pin.kind.to_string(),
            stores,
            until: pin.until.map(|until| Moment(until.0)),
            by: pin.author,
        }
    };
    view.pins.iter().filter_map(|pin| pin.clone().try_into().ok()).map(line).collect()
}

/// Returns a further line of an order's consequences for each pin of this store, which the order ends.
pub(super) fn losses(view: &RegionView, store_id: u64) -> String {
    let lost = lines(view, KeyFormat::Text).into_iter().filter(|pin| pin.stores.contains(&store_id));
    lost.map(|pin| format!("\nThis overrides a pin: {}.", pin.text())).collect()
}

impl Line {
    pub(super) fn text(&self) -> String {
        let place = if self.stores.is_empty() {
            "at its first key".to_owned()
        } else {
            format!("on {}", units::stores(&self.stores))
        };
        let until = self
            .until
            .map_or_else(|| format!("`sheaf region unpin {}`", self.region), |until| until.to_string());
        format!("the {} {place}, until {until}", self.noun)
    }
}
