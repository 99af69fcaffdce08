//! Cases for [`KvEngine`]: staged files and their ingestion.

use bytes::Bytes;

use super::{
    Fixture, OpenEngines,
    kv::{dump, pairs},
};
use crate::{DiskAction, Error, KvBatch, KvEngine, Result};

/// After a crash, exactly the synced files exist, in order of their names and with their lengths.
pub fn only_synced_files_survive_a_crash(fixture: &mut dyn Fixture) -> Result<()> {
    let engines = OpenEngines::start(fixture);
    assert_eq!(engines.kv.stage_list()?, []);
    for name in ["c-2.sst", "a_1", "b"] {
        stage(&*engines.kv, name, &[("a", "1")])?;
    }
    engines.kv.stage_create("unsynced")?;
    engines.kv.stage_append("unsynced", &pairs(&[("a", "1")]))?;
    engines.kv.stage_create("unwritten")?;
    assert_eq!(names(&*engines.kv)?, ["a_1", "b", "c-2.sst", "unsynced", "unwritten"]);
    let synced = engines.kv.stage_list()?[..3].to_vec();
    assert!(synced.iter().all(|file| file.size_bytes > 0));
    let engines = engines.restart();
    assert_eq!(engines.kv.stage_list()?, synced);
    engines.kv.ingest(&["a_1".to_owned()])?;
    assert_eq!(dump(&*engines.kv.snapshot())?, pairs(&[("a", "1")]));
    Ok(())
}

/// A new file replaces the one of the same name, synced or not.
pub fn a_new_file_replaces_the_old(fixture: &mut dyn Fixture) -> Result<()> {
    let engines = OpenEngines::start(fixture);
    stage(&*engines.kv, "file", &[("a", "old")])?;
    engines.kv.stage_create("file")?;
    engines.kv.stage_append("file", &pairs(&[("b", "unfinished")]))?;
    stage(&*engines.kv, "file", &[("c", "new")])?;
    engines.kv.ingest(&["file".to_owned()])?;
    assert_eq!(dump(&*engines.kv.snapshot())?, pairs(&[("c", "new")]));
    engines.kv.stage_create("file")?;
    assert_eq!(engines.restart().kv.stage_list()?, [], "the old file went when the new one was created");
    Ok(())
}

/// Calls in the wrong order are refused without any effect.
pub fn wrong_calls_are_refused(fixture: &mut dyn Fixture) -> Result<()> {
    let kv = OpenEngines::start(fixture).kv;
    assert_refused(kv.stage_append("none", &pairs(&[("a", "1")])), DiskAction::Stage);
    assert_refused(kv.stage_sync("none"), DiskAction::Stage);
    assert_refused(kv.ingest(&["none".to_owned()]), DiskAction::Ingest);
    kv.stage_create("file")?;
    kv.stage_append("file", &pairs(&[("b", "1"), ("d", "1")]))?;
    assert_refused(kv.stage_append("file", &pairs(&[("c", "2")])), DiskAction::Stage);
    assert_refused(kv.stage_append("file", &pairs(&[("d", "2")])), DiskAction::Stage);
    assert_refused(kv.stage_append("file", &pairs(&[("f", "2"), ("e", "2")])), DiskAction::Stage);
    assert_refused(kv.ingest(&["file".to_owned()]), DiskAction::Ingest);
    kv.stage_append("file", &pairs(&[("g", "3")]))?;
    kv.stage_append("file", &[])?;
    kv.stage_sync("file")?;
    kv.stage_sync("file")?;
    assert_refused(kv.stage_append("file", &pairs(&[("h", "4")])), DiskAction::Stage);
    kv.ingest(&["file".to_owned()])?;
    assert_eq!(dump(&*kv.snapshot())?, pairs(&[("b", "1"), ("d", "1"), ("g", "3")]));
    Ok(())
}

/// A name cannot refer to a file outside of the folder of staged files, or to a hidden one.
pub fn names_are_refused_that_lead_elsewhere(fixture: &mut dyn Fixture) -> Result<()> {
    let kv = OpenEngines::start(fixture).kv;
    for name in ["", ".", "..", "../up", "a/b", "/root", "a\\b", ".hidden", "a b", "ä", "a\0"] {
        let result = kv.stage_create(name);
        assert!(
            matches!(&result, Err(Error::Io { message, .. }) if message.contains("not a name for a staged file")),
            "{name:?}: {result:?}"
        );
        assert_refused(kv.stage_append(name, &[]), DiskAction::Stage);
        assert_refused(kv.stage_sync(name), DiskAction::Stage);
        assert_refused(kv.stage_delete(name), DiskAction::Stage);
        assert!(matches!(kv.ingest(&[name.to_owned()]), Err(Error::Io { .. })), "{name:?}");
    }
    assert_eq!(kv.stage_list()?, []);
    Ok(())
}

/// A deleted file stays deleted, and the data ingested from it stays.
pub fn deleted_files_are_gone(fixture: &mut dyn Fixture) -> Result<()> {
    let engines = OpenEngines::start(fixture);
    stage(&*engines.kv, "one", &[("a", "1")])?;
    stage(&*engines.kv, "two", &[("b", "2")])?;
    engines.kv.stage_create("unsynced")?;
    engines.kv.ingest(&["one".to_owned()])?;
    for name in ["one", "unsynced", "never-there", "one"] {
        engines.kv.stage_delete(name)?;
    }
    assert_eq!(names(&*engines.kv)?, ["two"]);
    assert_refused(engines.kv.stage_append("unsynced", &[]), DiskAction::Stage);
    assert_eq!(engines.kv.get(b"a")?, Some(Bytes::from("1")));
    let engines = engines.restart();
    assert_eq!(names(&*engines.kv)?, ["two"]);
    assert_eq!(engines.kv.get(b"a")?, Some(Bytes::from("1")));
    Ok(())
}

/// Ingested pairs override earlier writes, flushed or not, and later writes override them.
pub fn ingested_pairs_win_over_earlier_writes_only(fixture: &mut dyn Fixture) -> Result<()> {
    let engines = OpenEngines::start(fixture);
    put(&*engines.kv, &[("a", "flushed"), ("b", "flushed"), ("x", "flushed")])?;
    engines.kv.flush()?;
    put(&*engines.kv, &[("b", "written"), ("c", "written"), ("d", "written")])?;
    stage(&*engines.kv, "file", &[("a", "file"), ("b", "file"), ("c", "file"), ("e", "file")])?;
    engines.kv.ingest(&["file".to_owned()])?;
    let expected = pairs(&[
        ("a", "file"),
        ("b", "file"),
        ("c", "file"),
        ("d", "written"),
        ("e", "file"),
        ("x", "flushed"),
    ]);
    assert_eq!(dump(&*engines.kv.snapshot())?, expected);
    put(&*engines.kv, &[("b", "later")])?;
    let mut batch = KvBatch::new();
    batch.delete(&[b"c"]);
    engines.kv.write(&batch)?;
    let expected = pairs(&[("a", "file"), ("b", "later"), ("d", "written"), ("e", "file"), ("x", "flushed")]);
    assert_eq!(dump(&*engines.kv.snapshot())?, expected);
    engines.kv.flush()?;
    assert_eq!(dump(&*engines.restart().kv.snapshot())?, expected);
    Ok(())
}

/// Several files are ingested together, or none if one of them cannot be. The files stay.
pub fn an_ingestion_is_whole_or_nothing(fixture: &mut dyn Fixture) -> Result<()> {
    let kv = OpenEngines::start(fixture).kv;
    stage(&*kv, "one", &[("a", "1"), ("b", "1")])?;
    stage(&*kv, "two", &[("c", "2")])?;
    kv.stage_create("unsynced")?;
    let files = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_refused(kv.ingest(&files(&["one", "unsynced"])), DiskAction::Ingest);
    assert_refused(kv.ingest(&files(&["one", "none"])), DiskAction::Ingest);
    assert_eq!(dump(&*kv.snapshot())?, []);
    kv.ingest(&files(&["two", "one"]))?;
    assert_eq!(dump(&*kv.snapshot())?, pairs(&[("a", "1"), ("b", "1"), ("c", "2")]));
    kv.ingest(&[])?;
    assert_eq!(names(&*kv)?, ["one", "two", "unsynced"]);
    Ok(())
}

/// Ingested pairs are durable at once, while earlier writes are not. A second ingestion changes nothing.
pub fn ingested_pairs_survive_a_crash(fixture: &mut dyn Fixture) -> Result<()> {
    let mut engines = OpenEngines::start(fixture);
    stage(&*engines.kv, "file", &[("k1", "file"), ("k2", "file")])?;
    put(&*engines.kv, &[("a", "lost or not")])?;
    let mut batch = KvBatch::new();
    batch.delete_range(&[b"k"], &[b"l"]);
    engines.kv.write(&batch)?;
    engines.kv.ingest(&["file".to_owned()])?;
    assert_eq!(engines.kv.get_flushed(b"k1")?, Some(Bytes::from("file")));
    put(&*engines.kv, &[("b", "lost or not")])?;
    for _ in 0..2 {
        engines = engines.restart();
        assert_eq!(engines.kv.get(b"k1")?, Some(Bytes::from("file")));
        assert_eq!(engines.kv.get(b"k2")?, Some(Bytes::from("file")));
        let (has_a, has_b) = (engines.kv.get(b"a")?.is_some(), engines.kv.get(b"b")?.is_some());
        assert!(has_a || !has_b, "the later write survived and the earlier one did not");
        engines.kv.ingest(&["file".to_owned()])?;
        assert_eq!(dump(&*engines.kv.snapshot())?.len(), 2 + usize::from(has_a) + usize::from(has_b));
    }
    Ok(())
}

/// A file without pairs is synced, listed after a crash and ingested like others, alone or together with them.
pub fn an_empty_file_is_ingested(fixture: &mut dyn Fixture) -> Result<()> {
    let engines = OpenEngines::start(fixture);
    stage(&*engines.kv, "empty", &[])?;
    stage(&*engines.kv, "full", &[("a", "1")])?;
    engines.kv.ingest(&["empty".to_owned()])?;
    let engines = engines.restart();
    assert_eq!(names(&*engines.kv)?, ["empty", "full"]);
    engines.kv.ingest(&["empty".to_owned()])?;
    assert_eq!(dump(&*engines.kv.snapshot())?, []);
    engines.kv.ingest(&["empty".to_owned(), "full".to_owned()])?;
    assert_eq!(dump(&*engines.kv.snapshot())?, pairs(&[("a", "1")]));
    engines.kv.stage_delete("empty")?;
    assert_eq!(names(&*engines.kv)?, ["full"]);
    Ok(())
}

fn stage(kv: &dyn KvEngine, name: &str, content: &[(&'static str, &'static str)]) -> Result<()> {
    kv.stage_create(name)?;
    for pair in pairs(content) {
        kv.stage_append(name, &[pair])?;
    }
    kv.stage_sync(name)
}

fn names(kv: &dyn KvEngine) -> Result<Vec<String>> {
    Ok(kv.stage_list()?.into_iter().map(|file| file.name).collect())
}

fn put(kv: &dyn KvEngine, pairs: &[(&str, &str)]) -> Result<()> {
    let mut batch = KvBatch::new();
    pairs.iter().for_each(|(key, value)| batch.put(&[key.as_bytes()], &[value.as_bytes()]));
    kv.write(&batch)
}

fn assert_refused(result: Result<()>, expected: DiskAction) {
    let is_expected = matches!(&result, Err(Error::Io { action, .. }) if *action == expected);
    assert!(is_expected, "{result:?}");
}
