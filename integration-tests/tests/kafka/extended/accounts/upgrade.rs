//! Journals, followers and roles that release 06cfba37 has written.
use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use super::{CURRENT, Program, Site};
use crate::{
    extended::release,
    support::{command, wait_for},
};

static RELEASED: LazyLock<PathBuf> =
    LazyLock::new(|| release::build_with_sinks_and_tool("06cfba37", "accounts-app.rs"));

impl Site {
    fn follow(&mut self, number: u8, binary: &Path) {
        let program = Program {
            follows: Some(self.live()),
            factor: number.into(),
            ..Program::default()
        };
        self.start(number, program, binary);
    }

    /// The current tool must refuse, because the running release could not read its record of roles.
    fn promote_with_the_released_tool(&self, number: u8) {
        let arguments = ["promote", &self.named(&format!("v{number}")), "--yes"];
        let rejection = command(self.server.access(), &arguments).0.unwrap_err().to_string();
        assert!(rejection.contains("runs an earlier release"), "{rejection}");
        let mut tool = Command::new(RELEASED.with_file_name("millstream"));
        tool.args(self.server.access().arguments()).args(arguments);
        wait_for("the promotion", || tool.status().unwrap().success().then_some(()));
    }

    /// Stops all versions, and restarts them with the current release, the live one first.
    fn upgrade(&mut self) {
        for version in self.versions.values_mut() {
            drop(version.process.0.stdin.take());
            assert!(version.process.0.wait().unwrap().success());
        }
        let mut stopped = Vec::from_iter(std::mem::take(&mut self.versions));
        stopped.sort_by_key(|(number, _)| *number != self.live());
        for (number, old) in stopped {
            self.start(number, old.program, Path::new(CURRENT));
        }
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
    site.promote_by(2, |site| site.promote_with_the_released_tool(2));
    site.check_limits(None);
    site.follow(3, &RELEASED);
    site.expire_outputs();
    site.upgrade();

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
