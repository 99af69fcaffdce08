//! The transactions that a restore overtakes.

use store::RequestContext;
use types::{
    ClusterVersion, Command, KeyRange, RegionId, Request,
    txn::{TxnCommand, TxnOutcome},
};

use super::{commit, key, known, outcome, prewrite, run};
use crate::{FIRST, cluster::Cluster};

#[test]
fn only_the_owner_of_a_restore_ends_older_transactions_and_from_version_4_on() {
    for (version, owner, is_ended) in [(4, 50, true), (3, 50, false), (4, 0, false), (4, u64::MAX, false)] {
        let mut cluster = known(Cluster::at_version(ClusterVersion(version), 1));
        outcome(&mut cluster, TxnCommand::Prewrite(prewrite(20, &["a"])));
        let range = KeyRange::new(key("m"), "");
        let fence = Request::from(Command::Fence { range: range.clone(), least_owner: 50 });
        for request in [fence, Request { owner, ..Request::from(TxnCommand::DeleteRange(range)) }] {
            let context = RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() };
            let pending = cluster.start_request(FIRST, context, request);
            cluster.finish(pending).expect("it is applied");
        }
        let older = run(&mut cluster, TxnCommand::Prewrite(prewrite(40, &["n"])));
        assert_eq!(older.is_err(), is_ended, "version {version}, owner {owner}: {older:?}");
        assert!(run(&mut cluster, TxnCommand::Prewrite(prewrite(60, &["o"]))).is_ok());
        assert_eq!(
            outcome(&mut cluster, commit(&["a"])),
            TxnOutcome::Done,
            "a lock beside the range commits"
        );
    }
}
