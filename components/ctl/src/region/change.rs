//! The verbs that change regions.

use proto::{
    admin::{
        AddPeerRequest, CompactRegionRequest, MergeRegionsRequest, MovePeersRequest, RemovePeerRequest,
        TransferLeaderRequest,
    },
    placement::{ChangeKind, PinTime, RegionView, StartOperation, rehearse::Change},
    vocabulary::Region,
};

use super::{Lead, Merge, Move, Peer, pins::losses, verify::removal_warning};
use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    cluster::{is_voter, leader_store, region_of, store_lines},
    context::Admin,
    op, print_error, print_line, units,
};

pub(super) async fn merge(args: &Merge) -> Result<Code> {
    let region_id = args.region.region_id;
    let context = args.changing.endpoints.context()?;
    let view = context.region(region_id).await?.view;
    let other = match args.with {
        Some(id) => context.region(id).await?.view,
        None => right_neighbour(&context, &view).await?,
    };
    let (action, neighbour_id) = (format!("merge region {region_id}"), region_of(&other).id);
    let change = StartOperation { neighbour_id, ..operation(region_id, ChangeKind::Merge, &[], None) };
    args.changing.rehearse(&context, &action, Change::StartOperation(change)).await?;
    if !args.changing.is_agreed(&format!(
        "{} and {} will become one region",
        described(&view),
        described(&other)
    ))? {
        return Ok(Code::Done);
    }
    let request = MergeRegionsRequest { region_id, neighbour_id, terms: Some(terms(&context, None).await?) };
    let question = async |mut admin: Admin| admin.merge_regions(request).await;
    let operation_id = context.request(&action, question).await?.operation_id;
    op::wait(&context, &args.waiting, operation_id).await
}

async fn right_neighbour(context: &Context, view: &RegionView) -> Result<RegionView> {
    let Region { id, range, .. } = region_of(view);
    let none = || {
        Failure::new(Code::Refused, format!("region {id} has no right neighbour"))
            .hint("name its left one with --with")
    };
    let key = range.map(|range| range.end_key).filter(|key| !key.is_empty()).ok_or_else(none)?;
    beginning_at(&key, context.region_at(&key).await?.view)
}

/// Refuses a region that only covers the key. That is an outdated descriptor, whose id may belong to the left neighbour by now.
fn beginning_at(key: &[u8], view: RegionView) -> Result<RegionView> {
    if region_of(&view).range.is_some_and(|range| range.start_key == key) {
        return Ok(view);
    }
    Err(Failure::new(Code::Unavailable, "the store does not know the region's right neighbour yet")
        .hint("try again, or name it with --with"))
}

pub(super) async fn relocate(args: &Move) -> Result<Code> {
    let Move { region, from, to, pinning, waiting, changing } = args;
    let region_id = region.region_id;
    let context = changing.endpoints.context()?;
    let view = context.region(region_id).await?.view;
    let mut stores = voters(&view);
    let place = stores.iter().position(|store| store == from);
    let place = place.ok_or_else(|| no_replica(region_id, *from, &stores))?;
    if stores.contains(to) {
        let text = format!("store {to} has a replica of region {region_id} already");
        let hint = format!(
            "name a store without one, or move only the leader: sheaf region lead {region_id} --on {to}"
        );
        return Err(Failure::new(Code::Refused, text).hint(hint));
    }
    let (target, _) = context.store(*to).await?;
    if !target.takes_regions() {
        let text = format!("store {to} accepts no regions: it is {}", target.described_state());
        return Err(Failure::new(Code::Refused, text));
    }
    stores[place] = *to;
    let action = format!("move region {region_id}");
    let change = operation(region_id, ChangeKind::SetStores, &stores, pinning.wire());
    changing.rehearse(&context, &action, Change::StartOperation(change)).await?;
    let consequences = format!("{}: its replica on store {from} will move to store {to}", described(&view))
        + &losses(&view, *from);
    if !changing.is_agreed(&(consequences + &pinning.remark()))? {
        return Ok(Code::Done);
    }
    let request = MovePeersRequest {
        region_id,
        store_ids: stores,
        terms: Some(terms(&context, pinning.wire()).await?),
    };
    let question = async |mut admin: Admin| admin.move_peers(request.clone()).await;
    let operation_id = context.request(&action, question).await?.operation_id;

    op::wait(&context, waiting, operation_id).await
}

pub(super) async fn change_peer(args: &Peer, is_added: bool) -> Result<Code> {
    let (region_id, store_id, changing) = (args.region.region_id, args.on, &args.changing);
    let context = changing.endpoints.context()?;
    let view = context.region(region_id).await?.view;
    let (kind, verb) =
        if is_added { (ChangeKind::AddPeer, "will get") } else { (ChangeKind::RemovePeer, "will lose") };
    let action = format!("change the replicas of region {region_id}");
    changing
        .rehearse(
            &context,
            &action,
            Change::StartOperation(operation(region_id, kind, &[store_id], args.pinning.wire())),
        )
        .await?;
    if view.is_disputed && !is_added {
        print_error(&Box::pin(removal_warning(&context, region_id)).await);
    }
    let held = args.pinning.remark();
    let left_count = voters(&view).iter().filter(|id| **id != store_id).count();
    let remark = match is_added || left_count >= context.status().await?.copies_wanted as usize {
        true => held,
        false => "\nPlacement will add another one, because the setting replicas asks for more.".to_owned(),
    };
    if !changing.is_agreed(&format!(
        "{} {verb} a replica on store {store_id}{}{remark}",
        described(&view),
        losses(&view, store_id)
    ))? {
        return Ok(Code::Done);
    }
    let terms = Some(terms(&context, args.pinning.wire()).await?);
    let question = async |mut admin: Admin| match is_added {
        true => admin.add_peer(AddPeerRequest { region_id, store_id, is_learner: false, terms }).await,
        false => admin.remove_peer(RemovePeerRequest { region_id, store_id, terms }).await,
    };
    op::wait(&context, &args.waiting, context.request(&action, question).await?.operation_id).await
}

pub(super) async fn lead(args: &Lead) -> Result<Code> {
    let Lead { pinning, waiting, changing, .. } = args;
    let (region_id, on) = (args.region.region_id, args.on);
    let context = changing.endpoints.context()?;
    let view = context.region(region_id).await?.view;
    let stores = voters(&view);
    if !stores.contains(&on) {
        return Err(no_replica(region_id, on, &stores));
    }
    let action = format!("let store {on} lead region {region_id}");
    let change = operation(region_id, ChangeKind::TransferLeader, &[on], pinning.wire());
    changing.rehearse(&context, &action, Change::StartOperation(change)).await?;
    let consequences = match leader_store(&view) {
        Some(store) if store == on => format!("store {on} leads region {region_id} already"),
        Some(store) => format!("store {on} will lead region {region_id} instead of store {store}"),
        None => format!("store {on} will lead region {region_id}, which has no leader now"),
    };
    if !changing.is_agreed(&(consequences + &pinning.remark()))? {
        return Ok(Code::Done);
    }
    let request = TransferLeaderRequest { region_id, to_store_id: on, pin: pinning.wire() };
    let question = async |mut admin: Admin| admin.transfer_leader(request).await;
    let operation_id = context.request(&action, question).await?.operation_id;
    op::wait(&context, waiting, operation_id).await
}

pub(super) async fn compact(changing: &Changing, region_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let view = context.region(region_id).await?.view;
    if !changing.is_agreed(&format!(
        "{} will truncate its Raft log; a replica that lags then needs a snapshot",
        described(&view)
    ))? {
        return Ok(Code::Done);
    }
    let (peers, stores) = (region_of(&view).peers, store_lines(&context.status().await?));
    let mut code = Code::Done;
    for store in stores.into_iter().filter(|store| peers.iter().any(|peer| peer.store_id == store.id)) {
        let question =
            async |mut admin: Admin| admin.compact_region(CompactRegionRequest { region_id }).await;
        let there = context.at(&store.address);
        match async { there?.request("compact the log", question).await }.await {
            Ok(answer) => print_line(&format!(
                "store {} has dropped {}",
                store.id,
                units::counted(answer.dropped_entry_count, "log entry")
            )),
            Err(failure) => {
                print_error(&format!("store {} keeps its log\n{failure}", store.id));
                code = Code::Partial;
            }
        }
    }
    Ok(code)
}

fn operation(region_id: u64, kind: ChangeKind, store_ids: &[u64], pin: Option<PinTime>) -> StartOperation {
    StartOperation {
        region_id,
        kind: kind.into(),
        store_ids: store_ids.to_vec(),
        pin,
        ..StartOperation::default()
    }
}

/// Names a change, so that it happens once, however often it is asked for.
async fn terms(context: &Context, pin: Option<PinTime>) -> Result<proto::admin::ChangeTerms> {
    Ok(proto::admin::ChangeTerms { change_id: context.change_id().await?, pin, ..Default::default() })
}

fn voters(view: &RegionView) -> Vec<u64> {
    region_of(view).peers.iter().filter(|peer| is_voter(peer)).map(|peer| peer.store_id).collect()
}

fn no_replica(region_id: u64, store_id: u64, stores: &[u64]) -> Failure {
    let text = format!("region {region_id} has no voting replica on store {store_id}");
    Failure::new(Code::Refused, text).hint(format!("its replicas are on stores {}", units::listed(stores)))
}

pub(super) fn described(view: &RegionView) -> String {
    let [size, keys] =
        [units::size(view.size_bytes), units::counted(view.key_count, "key")].map(|it| units::estimated(&it));
    format!("region {} ({size}, {keys})", region_of(view).id)
}

#[cfg(test)]
mod tests {
    use client::KeyRange;

    use super::*;

    #[test]
    fn a_region_from_before_a_split_is_no_right_neighbour() {
        let from = |start_key: &'static str| {
            let region = Region { range: Some(KeyRange::new(start_key, "").into()), ..Region::default() };
            RegionView { region: Some(region), ..RegionView::default() }
        };
        assert!(beginning_at(b"m", from("m")).is_ok());
        assert!(beginning_at(b"m", from("")).is_err_and(|failure| failure.may_pass()));
    }
}
