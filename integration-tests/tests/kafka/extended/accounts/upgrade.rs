//! Journals, followers and roles that release 06cfba37 has written.
use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
};

use super::{CURRENT, Program, Site};
use crate::{extended::release, support::wait_for};

static RELEASED: LazyLock<PathBuf> = LazyLock::new(|| release::build_with_sinks("06cfba37", "accounts-app.rs"));

impl Site {
    fn follow(&mut self, number: u8, binary: &Path) {
        let program = Program {
            follows: Some(self.live()),
            factor: number.into(),
            ..Program::default()
        };
        self.start(number, program, binary);
    }

    /// Restarts a version with the current release.
    fn upgrade(&mut self, number: u8) {
        let mut old = self.versions.remove(&number).unwrap();
        drop(old.process.0.stdin.take());
        assert!(old.process.0.wait().unwrap().success());
        self.start(number, old.program, Path::new(CURRENT));
    }

    /// Deletes the records of the Redis sinks, as retention would, once they have been published.
    fn expire_outputs(&self) {
        for topic in ["cached", "totals"].map(|suffix| self.named(suffix)) {
            let (records, group) = (
                self.observer.read_committed(&topic).unwrap(),
                self.named(&format!("v1-sink-{topic}")),
            );
            let published = wait_for("the sink has published the records", || {
                let offsets = self.observer.committed(&group, &topic).unwrap().into_iter();
                let offsets = offsets.map(|offset| Some(offset?.0)).collect::<Option<Vec<_>>>()?;
                (records
                    .iter()
                    .all(|record| record.offset < offsets[record.partition as usize]))
                .then_some(offsets)
            });
            self.observer.delete_records(&topic, &published).unwrap();
        }
    }
}

#[test]
fn versions_of_the_release_are_upgraded_in_place_and_then_promoted_and_rolled_back() {
    let mut site = Site::new(&RELEASED);
    site.follow(2, &RELEASED);
    site.promote(2);
    site.check_limits(None);
    site.follow(3, &RELEASED);
    site.expire_outputs();
    (1..=3).for_each(|number| site.upgrade(number));

    // The release has saved these rows before they expired.
    site.promote(1);
    site.check_limits(None);
    site.expire_outputs();
    site.promote(2);
    site.check_limits(Some(1));
    site.expire_outputs();
    site.promote(3);
    site.check_limits(None);
    site.check_payments();
}

#[test]
fn a_live_version_of_the_release_changes_places_with_a_current_follower() {
    let mut site = Site::new(&RELEASED);
    site.follow(2, Path::new(CURRENT));
    site.expire_outputs();
    // The release keeps no rows while it is live, so the values of those that have expired are lost.
    assert!(site.promote(2).contains("a rollback cannot restore"));
    site.check_limits(None);
    site.expire_outputs();
    site.promote(1);
    site.check_limits(Some(2));
    site.expire_outputs();
    site.promote(2);
    site.check_limits(None);

    site.upgrade(1);
    site.expire_outputs();
    site.promote(1);
    site.check_limits(Some(2));
    site.retire(2);
    site.follow(3, Path::new(CURRENT));
    site.promote(3);
    site.check_limits(None);
    site.check_payments();
}
