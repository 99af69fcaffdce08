//! Processes that come and go at addresses.

use types::Incarnation;

use super::*;

fn record(id: u64, address: &str, nonce: u64) -> StoreRecord {
    StoreRecord {
        id: StoreId(id),
        address: address.to_owned(),
        registration_nonce: nonce,
        ..StoreRecord::default()
    }
}

/// Returns the id that the process receives.
fn register(registry: &mut Registry, record: &StoreRecord, new_id: u64, live: &[u64]) -> Result<u64, Error> {
    let (id, change) = registry.register(record, StoreId(new_id), |id| live.contains(&id.0))?;
    registry.commit(change);
    Ok(id.0)
}

fn address_of(registry: &Registry, id: u64) -> &str {
    &registry.find(StoreId(id)).unwrap().address
}

fn provisional(registry: &Registry) -> Vec<u64> {
    registry.records().map(|row| row.id).filter(|id| registry.is_provisional(*id)).map(|id| id.0).collect()
}

fn retire(registry: &mut Registry, id: u64) {
    let change = registry.set_state(StoreId(id), StoreState::Removed, || Ok(())).unwrap();
    registry.commit(change);
}

#[test]
fn one_address_has_one_live_id() {
    let mut registry = Registry::default();
    assert_eq!(register(&mut registry, &record(0, "a:1", 7), 1_000, &[]), Ok(1_000));
    assert_eq!(
        register(&mut registry, &record(0, "a:1", 7), 1_001, &[1_000]),
        Ok(1_000),
        "the process repeats its request"
    );
    let busy = register(&mut registry, &record(0, "a:1", 8), 1_001, &[1_000]);
    assert!(matches!(busy, Err(Error::Busy { .. })), "{busy:?}");
    assert_eq!(register(&mut registry, &record(0, "a:1", 8), 1_001, &[]), Ok(1_001));
    assert_eq!(register(&mut registry, &record(1_001, "a:1", 0), 0, &[1_001]), Ok(1_001));
}

/// A service starts before its disk is mounted, and again with the disk.
#[test]
fn a_store_whose_address_was_taken_is_welcome_back() {
    let mut registry = Registry::default();
    register(&mut registry, &record(0, "a:1", 7), 1_000, &[]).unwrap();
    assert_eq!(register(&mut registry, &record(0, "a:1", 8), 1_001, &[]), Ok(1_001), "an empty directory");
    assert_eq!(registry.find(StoreId(1_000)).unwrap().state, StoreState::Up, "it keeps its id");
    assert_eq!((address_of(&registry, 1_000), address_of(&registry, 1_001)), ("", "a:1"));
    assert_eq!(provisional(&registry), [1_000, 1_001]);

    let back = record(1_000, "a:1", 0);
    let early = register(&mut registry, &back, 0, &[1_001]);
    assert!(matches!(early, Err(Error::Busy { .. })), "it asks again: {early:?}");
    assert_eq!(register(&mut registry, &back, 0, &[]), Ok(1_000));
    assert_eq!((address_of(&registry, 1_000), address_of(&registry, 1_001)), ("a:1", ""));
    assert_eq!(provisional(&registry), [1_001], "its directory is hidden");

    // The mount is missing once more, so the same directory as before is in use.
    assert_eq!(register(&mut registry, &record(1_001, "a:1", 0), 0, &[]), Ok(1_001));
    assert_eq!(provisional(&registry), [1_000, 1_001]);
    // The disk is attached to another machine.
    assert_eq!(register(&mut registry, &record(1_000, "b:1", 0), 0, &[1_001]), Ok(1_000));
    assert_eq!(provisional(&registry), [0_u64; 0], "both have a disk and an address");
}

/// The directory is empty at each start.
#[test]
fn a_store_is_provisional_until_every_disk_before_it_is_accounted_for() {
    let mut registry = Registry::default();
    for (nonce, id) in [(7, 1_000), (8, 1_001), (9, 1_002)] {
        register(&mut registry, &record(0, "a:1", nonce), id, &[]).unwrap();
    }
    assert_eq!(provisional(&registry), [1_000, 1_001, 1_002]);
    retire(&mut registry, 1_001);
    assert!(registry.is_provisional(StoreId(1_002)), "the first disk may still come back");
    retire(&mut registry, 1_000);
    assert_eq!(provisional(&registry), [0_u64; 0]);
    assert_eq!(address_of(&registry, 1_002), "a:1");
    let removed = register(&mut registry, &record(1_000, "a:1", 0), 0, &[]);
    assert_eq!(removed, Err(Error::StoreRemoved(StoreId(1_000))));
}

#[test]
fn the_nonce_of_a_store_does_not_give_its_id_to_another_certificate() {
    let named = |name: &str, starts, record| StoreRecord {
        certificate_name: name.to_owned(),
        incarnation: types::Incarnation(starts),
        ..record
    };
    let mut registry = Registry::default();
    registry.insert(named("north", 1, record(2, "a:1", 7)));
    assert!(register(&mut registry, &named("thief", 2, record(0, "b:1", 7)), 3, &[]).is_err());
}

/// The answer was lost, and another process took the address before this one repeated its request.
#[test]
fn a_process_gets_one_id_however_often_it_asks() {
    let mut registry = Registry::default();
    register(&mut registry, &record(0, "a:1", 7), 1_000, &[]).unwrap();
    assert_eq!(register(&mut registry, &record(0, "a:1", 8), 1_001, &[]), Ok(1_001));
    assert_eq!(register(&mut registry, &record(1_000, "a:1", 0), 0, &[]), Ok(1_000));
    let busy = register(&mut registry, &record(0, "a:1", 8), 1_002, &[1_000]);
    assert!(matches!(busy, Err(Error::Busy { .. })), "{busy:?}");
    assert_eq!(register(&mut registry, &record(0, "a:1", 8), 1_002, &[]), Ok(1_001));
    assert_eq!(register(&mut registry, &record(0, "b:1", 8), 1_002, &[]), Ok(1_001), "it has moved");
    assert_eq!(registry.records().count(), 2);
}

#[test]
fn an_id_is_retired_only_when_nothing_speaks_against_it() {
    let mut registry = Registry::default();
    register(&mut registry, &record(0, "a:1", 7), 1_000, &[]).unwrap();
    let needed = || Err(Error::Invalid("it is needed".to_owned()));
    let id = StoreId(1_000);
    assert_eq!(registry.set_state(id, StoreState::Removed, needed), needed().map(|()| Change::default()));
    assert!(registry.set_state(id, StoreState::Draining, needed).is_ok(), "a drain needs no check");
    retire(&mut registry, 1_000);
    assert_eq!(
        registry.set_state(id, StoreState::Removed, needed),
        Ok(Change::default()),
        "the id was retired before"
    );
    assert_eq!(registry.set_state(id, StoreState::Up, needed), Err(Error::StoreRemoved(id)));
}

#[test]
fn a_store_moves_with_its_id() {
    let mut registry = Registry::default();
    register(&mut registry, &record(0, "a:1", 7), 1_000, &[]).unwrap();
    register(&mut registry, &record(0, "b:1", 8), 1_001, &[]).unwrap();
    assert_eq!(register(&mut registry, &record(1_000, "c:1", 0), 0, &[]), Ok(1_000));
    assert_eq!(register(&mut registry, &record(0, "a:1", 9), 1_002, &[1_000]), Ok(1_002), "a is free again");
    let busy = register(&mut registry, &record(1_000, "b:1", 0), 0, &[1_001]);
    assert!(matches!(busy, Err(Error::Busy { .. })), "{busy:?}");
    assert_eq!(register(&mut registry, &record(1_000, "b:1", 0), 0, &[]), Ok(1_000));
    assert_eq!(address_of(&registry, 1_001), "", "its new address is not known yet");
    assert_eq!(register(&mut registry, &record(1_001, "d:1", 0), 0, &[]), Ok(1_001));
    assert_eq!(registry.by_address.get("b:1"), Some(&StoreId(1_000)));
    assert_eq!(registry.by_address.get("d:1"), Some(&StoreId(1_001)));
    assert_eq!(registry.by_address.get("c:1"), None);
    assert_eq!(provisional(&registry), [0_u64; 0]);
}

#[test]
fn invalid_changes_are_refused() {
    let mut registry = Registry::default();
    assert!(matches!(register(&mut registry, &record(0, "", 7), 1_000, &[]), Err(Error::Invalid(_))));
    let long = "x".repeat(RECORD_TEXT_BYTES_MAX + 1);
    assert!(matches!(register(&mut registry, &record(0, &long, 7), 1_000, &[]), Err(Error::Invalid(_))));
    let unknown = register(&mut registry, &record(5, "a:1", 7), 1_000, &[]);
    assert_eq!(unknown, Err(Error::StoreNotFound(StoreId(5))));
    register(&mut registry, &record(0, "a:1", 7), 1_000, &[]).unwrap();
    let newer = StoreRecord { incarnation: Incarnation(2), ..record(1_000, "a:1", 0) };
    register(&mut registry, &newer, 0, &[]).unwrap();
    assert!(matches!(register(&mut registry, &record(0, "a:1", 7), 0, &[]), Err(Error::Invalid(_))), "late");
    // A forged incarnation does not stay.
    assert_eq!(register(&mut registry, &record(1_000, "a:1", 0), 0, &[]), Ok(1_000));
    assert_eq!(registry.find(StoreId(1_000)).unwrap().incarnation, Incarnation(0));
}
