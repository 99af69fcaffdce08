//! `sheaf region unpin`.
//!
//! The parts of a pinned region inherit its pins, so one order can end up on thousands of regions. A pin does not record its
//! origin. But a region keeps its id for its first part, so the other parts are the run of regions to its right with the same pin.

use std::collections::{BTreeMap, BTreeSet};

use client::KeyRange;
use proto::{admin::ListRegionsRequest, placement::rehearse::Change};
use types::{Pin, PinKind, PinTime, Region, RegionRoute, StoreId};

use super::pins::{Kind, nouns, request};
use crate::{Changing, Code, Context, Failure, Result, print_line, units};

/// The most regions that placement takes in one request.
const REGIONS_MAX: usize = 256;

/// The most passes over the pins. A further one is needed only if pinned regions have split or merged meanwhile.
const PASSES_MAX: u32 = 10;

const ACTION: &str = "release the pins";

/// The flags of `region unpin`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("regions").required(true))]
pub struct Args {
    /// The region's id, as `sheaf region list` shows it.
    #[arg(value_name = "ID", group = "regions")]
    region_id: Option<u64>,
    /// Also unpin the parts that have split off it: the adjacent regions to its right with the same pin, on the same stores.
    #[arg(long, conflicts_with_all = ["store", "all"])]
    with_parts: bool,
    /// Release every pin that keeps a replica on this store.
    #[arg(long, value_name = "ID", group = "regions")]
    store: Option<u64>,
    /// Unpin all regions.
    #[arg(long, group = "regions")]
    all: bool,
    /// Only the pin of this kind.
    #[arg(long, value_enum, value_name = "KIND")]
    only: Option<Kind>,
    #[command(flatten)]
    changing: Changing,
}

/// The regions to unpin, by the kind of their pin.
type Chosen = BTreeMap<PinKind, Vec<u64>>;

/// Adjacent regions with the same pin.
struct Run {
    pin: Pin,
    first: Region,
    range: KeyRange,
    /// All but the first region.
    part_ids: Vec<u64>,
}

pub(super) async fn run(args: &Args) -> Result<Code> {
    let context = args.changing.endpoints.context()?;
    if let Some(id) = args.region_id {
        context.region(id).await?;
    }
    if let Some(id) = args.store {
        context.store(id).await?;
    }
    let (pinned, kinds) = (pinned_regions(&context).await?, Kind::chosen(args.only));
    let runs = args.region_id.map(|id| runs_from(&pinned, id, &kinds)).unwrap_or_default();
    let is_chosen = |region: &Region, pin: &Pin| {
        let is_part = |run: &Run| run.has(region, pin) && run.range.contains_key(&region.range.start_key);
        let is_held_on = |id| region.find_peer_on(id).is_some() && pin.holds_replica_on(id);
        kinds.contains(&pin.kind)
            && (args.all
                || args.region_id == Some(region.id.0)
                || args.store.map(StoreId).is_some_and(is_held_on)
                || (args.with_parts && runs.iter().any(is_part)))
    };
    let chosen = choose(&pinned, &is_chosen);
    if let Some((kind, ids)) = chosen.first_key_value() {
        let first = request(ids[..1].to_vec(), vec![*kind], PinTime::NONE);
        args.changing.rehearse(&context, ACTION, Change::PinRegions(first)).await?;
    }
    let subject = subject(&chosen);
    if args.changing.is_agreed(&format!("This will unpin {subject}"))? {
        Box::pin(release(&context, &is_chosen)).await?;
        print_line(&format!("Unpinned {subject}"));
    }
    runs.iter().filter(|_| !args.with_parts).filter_map(Run::remark).for_each(|remark| print_line(&remark));
    Ok(Code::Done)
}

/// Returns the regions with a pin, in the order of their keys.
async fn pinned_regions(context: &Context) -> Result<Vec<RegionRoute>> {
    if context.status().await?.is_from_memory {
        return Err(Failure::new(Code::Unavailable, "placement does not answer, and only it knows all pins")
            .hint("look at `sheaf status`"));
    }
    let filter = ListRegionsRequest { has_only_pinned: true, ..ListRegionsRequest::default() };
    let listed = context.filtered_regions(KeyRange::ALL, filter).await?;
    let routes: std::result::Result<Vec<_>, _> =
        listed.into_iter().map(|it| RegionRoute::try_from(it.view)).collect();
    routes.map_err(|error| Failure::new(Code::Failed, "could not read the regions").because(&error))
}

/// Returns a run for each pin of a region that its parts inherit.
fn runs_from(pinned: &[RegionRoute], region_id: u64, kinds: &[PinKind]) -> Vec<Run> {
    let mut rest = pinned.iter().skip_while(|route| route.region.id.0 != region_id);
    let Some(first) = rest.next() else { return Vec::new() };
    let run = |pin: &Pin| {
        let mut run = Run {
            pin: pin.clone(),
            first: first.region.clone(),
            range: first.region.range.clone(),
            part_ids: Vec::new(),
        };
        for RegionRoute { region, pins, .. } in rest.clone() {
            if region.range.start_key != run.range.end_key || !pins.iter().any(|pin| run.has(region, pin)) {
                break;
            }
            run.range.end_key = region.range.end_key.clone();
            run.part_ids.push(region.id.0);
        }
        run
    };
    first.pins.iter().filter(|pin| pin.kind != PinKind::Split && kinds.contains(&pin.kind)).map(run).collect()
}

fn choose(pinned: &[RegionRoute], is_chosen: &dyn Fn(&Region, &Pin) -> bool) -> Chosen {
    let mut chosen = Chosen::new();
    for RegionRoute { region, pins, .. } in pinned {
        for pin in pins.iter().filter(|pin| is_chosen(region, pin)) {
            chosen.entry(pin.kind).or_default().push(region.id.0);
        }
    }
    chosen
}

fn subject(chosen: &Chosen) -> String {
    let nouns = nouns(&Vec::from_iter(chosen.keys().copied()));
    let ids = BTreeSet::from_iter(chosen.values().flatten());
    match ids.first() {
        None => "nothing: there is no such pin. `sheaf region pins` lists them".to_owned(),
        Some(id) if ids.len() == 1 => format!("{nouns} of region {id}"),
        Some(_) => format!("{nouns} of {}", units::counted(ids.len() as u64, "region")),
    }
}

/// Releases the chosen pins, until a listing shows no further one.
async fn release(context: &Context, is_chosen: &dyn Fn(&Region, &Pin) -> bool) -> Result<()> {
    let mut released = BTreeSet::new();
    for _ in 0..PASSES_MAX {
        let pinned = pinned_regions(context).await?;
        let left = choose(&pinned, &|region, pin| {
            is_chosen(region, pin) && !released.contains(&(pin.kind, region.id.0))
        });
        if left.is_empty() {
            return Ok(());
        }
        for (kind, ids) in left {
            for ids in ids.chunks(REGIONS_MAX) {
                let request = request(ids.to_vec(), vec![kind], PinTime::NONE);
                match context
                    .request(ACTION, async |mut admin| admin.pin_regions(request.clone()).await)
                    .await
                {
                    Ok(_) => released.extend(ids.iter().map(|id| (kind, *id))),
                    // One of the regions has been merged.
                    Err(failure) if failure.code() == Code::NotFound => {}
                    Err(failure) => return Err(failure),
                }
            }
        }
    }
    Err(Failure::new(Code::Partial, "pins may be left, because their regions keep changing")
        .hint("look at `sheaf region pins`"))
}

impl Run {
    fn has(&self, region: &Region, pin: &Pin) -> bool {
        pin.terms() == self.pin.terms()
            && pin.author == self.pin.author
            && (pin.kind != PinKind::Replicas || region.has_stores_of(&self.first))
    }

    /// Returns the sentence about the parts, for an operator who unpins only the first region.
    fn remark(&self) -> Option<String> {
        let (first, kind) = (self.part_ids.first()?, self.pin.kind);
        Some(format!(
            "The same pin of the {kind} stays on {} to its right, which may have split off it. To release it there: sheaf region unpin {first} --with-parts --only {kind}",
            units::counted(self.part_ids.len() as u64, "more region")
        ))
    }
}
