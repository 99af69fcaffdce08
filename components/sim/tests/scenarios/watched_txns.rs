//! Transactions in a feed: beside range deletions, and with a long life.

use placement::{AllocateTimestamps, ChangeSettings};
use sim::{clients::key, feeds::Feeds, txns::Txns};
use types::{
    Outcome,
    memcomparable::encode_key,
    txn::{Commit, Mutation, Prewrite, Timestamp, TxnCommand, TxnOutcome},
};

use super::*;

const WORKLOAD: Workload =
    Workload { client_count: 1, key_count: 8, think_time_max: Duration::from_millis(200) };

/// Returns a bank in four regions, whose keys are all watched and backed up.
fn watched_bank(seed: u64) -> Result<Scene, Violation> {
    let mut scene = scene_of(machines(seed, HOST_COUNT, store::Config::default()), seed, WORKLOAD, 4);
    scene.world.network().set_rates(Rates::GOOD);
    scene.txns = Some(Txns::begin(&mut scene.world, seed, WORKLOAD.key_count));
    scene.feeds = Some(Feeds::begin(&mut scene.world, seed, WORKLOAD.key_count, true));
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    reach(&mut scene, 60, |scene| change_count(scene) > 0)?;
    pass(&mut scene, Duration::from_secs(2))?;
    Ok(scene)
}

fn change_count(scene: &Scene) -> u64 {
    scene.feeds.as_ref().map_or(0, |feeds| feeds.counts().changes)
}

fn timestamp(scene: &mut Scene) -> Result<Timestamp, Violation> {
    let answer = call_placement(scene, HostId(0), AllocateTimestamps { count: 1 })?;
    Ok(Timestamp(answer.expect("placement is led").version()))
}

fn set_version_life(scene: &mut Scene, seconds: u64) -> Result<(), Violation> {
    let change =
        ChangeSettings { version_life: Some(Duration::from_secs(seconds)), ..ChangeSettings::default() };
    call_placement(scene, HostId(0), change)?.expect("placement is led");
    Ok(())
}

/// Returns the outcome of a step with one key.
fn step(scene: &mut Scene, key: &Bytes, command: &TxnCommand) -> Result<TxnOutcome, Violation> {
    let answer = call_leader(scene, key, |context| CallBody::Write(context, command.clone().into()))?;
    let AnswerBody::Written(Ok(Outcome::Txn(outcome))) = answer else { panic!("{answer:?}") };
    Ok(*outcome)
}

#[test]
fn a_range_deletion_leaves_whole_transactions_in_the_past() -> Result<(), Violation> {
    let (mut commit_count, mut deletion_count, mut restore_count) = (0, 0, 0);
    for seed in script::by_tier(1..4, 1..31) {
        let mut scene = watched_bank(seed)?;
        scene.txns.iter_mut().for_each(Txns::add_deletions);
        if seed % 2 == 0 {
            scene.plan = Plan::of_changes(seed, WORKLOAD.client_count);
        }
        let mut play = || {
            pass(&mut scene, Duration::from_secs(10))?;
            scene.plan.begin(&mut scene.world);
            pass(&mut scene, Duration::from_secs(15))?;
            recover(&mut scene)?;
            scene.txns.as_ref().expect("it has some").check_deletions(&scene.world)
        };
        let (commits, deletions) = play().inspect_err(|_| println!("seed {seed}"))?;
        (commit_count, deletion_count) = (commit_count + commits, deletion_count + deletions);
        restore_count += scene.feeds.map_or(0, |feeds| feeds.counts().restores);
    }
    assert!(
        commit_count > 50 && deletion_count > 20 && restore_count > 0,
        "{commit_count} commits, {deletion_count} deletions, {restore_count} restores"
    );
    Ok(())
}

/// It has a lock among the keys of each consumer. The checks of the feed see to it that its commit comes above their marks.
#[test]
fn watches_pass_a_long_transaction_which_then_commits() -> Result<(), Violation> {
    for seed in script::by_tier(1..3, 1..11) {
        let mut scene = watched_bank(seed)?;
        // The garbage collection of stores and of stock clients would roll it back.
        scene.txns.iter_mut().for_each(Txns::stop);
        set_version_life(&mut scene, 3_600)?;
        pass(&mut scene, Duration::from_secs(7))?;
        let keys =
            Vec::from_iter((0..WORKLOAD.key_count).map(|at| encode_key(&[&key(at)[..], b"/long"].concat())));
        let start_ts = timestamp(&mut scene)?;
        for key in &keys {
            let prewrite = Prewrite {
                mutations: vec![Mutation { key: key.clone(), value: "long".into(), ..Mutation::default() }],
                primary: keys[0].clone(),
                start_ts,
                min_commit_ts: start_ts.next(),
                // As after heartbeats, the other locks look expired.
                ttl_ms: if *key == keys[0] { 600_000 } else { 100 },
                ..Prewrite::default()
            };
            assert_eq!(step(&mut scene, key, &TxnCommand::Prewrite(prewrite))?.first_error(), None);
        }
        // By then the consumers have all that lies below the locks.
        pass(&mut scene, Duration::from_secs(20))?;
        let before = change_count(&scene);
        reach(&mut scene, 30, |scene| change_count(scene) > before + 20)?;
        let commit_ts = timestamp(&mut scene)?;
        // The lock resolvers commit the other keys.
        let commit = TxnCommand::Commit(Commit { keys: keys[..1].to_vec(), start_ts, commit_ts });
        assert_eq!(step(&mut scene, &keys[0], &commit)?, TxnOutcome::Done, "seed {seed}");
        set_version_life(&mut scene, 5)?;
        recover(&mut scene)?;
    }
    Ok(())
}
