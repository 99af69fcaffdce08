//! The check against a map that answers rightly, or that has one defect.

use std::{cell::Cell, collections::BTreeMap};

use bytes::Bytes;
use client::{Cause, Error};
use types::{Answer, KeyRange, Outcome, Pair, Scan};

use super::*;

#[derive(Clone, Copy, PartialEq)]
enum Defect {
    None,
    LosesWrite,
    CorruptsValue,
    AppliesFailedWrite,
    ScanSkipsKey,
    /// No defect: a write may happen without an answer.
    Undetermined,
}

/// A map whose defect strikes at the third request.
struct Map {
    pairs: RefCell<BTreeMap<Bytes, Bytes>>,
    defect: Defect,
    request_count: Cell<u32>,
}

impl Target for Map {
    async fn execute(&self, work: Work) -> client::Result<Reply> {
        self.request_count.update(|count| count + 1);
        let is = |defect| self.defect == defect && self.request_count.get() == 3;
        let mut pairs = self.pairs.borrow_mut();
        let all = pairs.clone().into_iter();
        let Work::Put(Pair { key, value, .. }) = work else {
            let is_skipping = self.defect == Defect::ScanSkipsKey && matches!(work, Work::Scan(_));
            return Ok(Reply::Read(Answer::Pairs(all.skip(is_skipping.into()).collect())));
        };
        if !is(Defect::LosesWrite) {
            pairs.insert(key, if is(Defect::CorruptsValue) { value.slice(..value.len() - 1) } else { value });
        }
        match () {
            () if is(Defect::AppliesFailedWrite) => Err(Error::Failed(Cause::Malformed(""))),
            () if is(Defect::Undetermined) => Err(Error::Undetermined(Cause::Malformed(""))),
            () => Ok(Reply::Written(Outcome::Done)),
        }
    }
}

/// Scans, puts twice to one key and once to another, and scans again.
async fn verify(defect: Defect, earlier: Option<&'static str>, may_have_keys: bool) -> Verification {
    let pairs = RefCell::new(earlier.iter().map(|value| ("a".into(), Bytes::from(*value))).collect());
    let target = Recording::new(Map { pairs, defect, request_count: Cell::new(0) }, true, may_have_keys);
    let put =
        |key: &'static str| Work::Put(Pair { key: key.into(), value: vec![0; 20].into(), ttl_seconds: 0 });
    let scan = || Work::Scan(Scan { range: KeyRange::ALL, limit: 10, is_key_only: false, is_reverse: false });
    for work in [scan(), put("a"), put("a"), put("b"), scan()] {
        drop(target.execute(work).await);
    }
    target.verify(10).await.unwrap()
}

/// Returns the requests of the smallest history, without times and clients.
fn requests(result: &Verification) -> Vec<&str> {
    result.smallest_history.iter().map(|line| line.split_once(": ").unwrap().1).collect()
}

#[tokio::test]
async fn right_answers_pass_and_every_written_key_is_read_back() {
    for (defect, earlier, undetermined_count) in [
        (Defect::None, None, 0),
        (Defect::Undetermined, None, 1),
        (Defect::None, Some("of an earlier run"), 0),
    ] {
        let result = verify(defect, earlier, true).await;
        assert_eq!(
            (result.wrong_key_count, result.key_count, result.read_back_count),
            (0, 2, 2),
            "{result:?}"
        );
        assert_eq!(result.undetermined_write_count, undetermined_count);
    }
}

#[tokio::test]
async fn each_defect_is_shown_by_few_requests() {
    let lost = verify(Defect::LosesWrite, None, false).await;
    assert_eq!(
        requests(&lost),
        [r#"put "value 0" -> done"#, r#"put "value 1" -> done"#, r#"get -> "value 0""#]
    );
    let skipped = verify(Defect::ScanSkipsKey, None, false).await;
    assert!(matches!(requests(&skipped)[..], [_, "get -> nothing"]), "{skipped:?}");
    assert_eq!(requests(&verify(Defect::AppliesFailedWrite, None, false).await), [r#"get -> "value 1""#]);
    for (defect, earlier, may_have_keys) in [
        (Defect::CorruptsValue, None, false),
        (Defect::CorruptsValue, None, true),
        (Defect::None, Some("x"), false),
    ] {
        let result = verify(defect, earlier, may_have_keys).await;
        assert!(requests(&result).last().unwrap().starts_with("get -> \"foreign value"), "{result:?}");
    }
}
