//! Checks that every public item of each released commit is still there.
use std::path::{Path, PathBuf};

use crate::lean;
use crate::paths;
use crate::run::{self, Result, cargo_for_tests};

const CORE: [&str; 3] = ["millstream-state", "millstream-dsl", "millstream"];
const AS_JSON: &str = "-Z unstable-options --output-format json --cap-lints allow";

pub(crate) fn check() -> Result {
    let wrapper = paths::root().join("xtask/api/rustdoc.sh");
    // The first baseline is without features.
    for package in CORE {
        let mut rustdoc = lean::cargo_on("rustdoc", package);
        run::run(
            rustdoc
                .env("RUSTDOC", &wrapper)
                .args(["--lib", "--"])
                .args(AS_JSON.split(' ')),
        )?;
    }
    compare("4763476", &CORE, &lean::target())?;

    // The second has every feature that adds public items.
    let mut rustdoc = cargo_for_tests("doc");
    rustdoc.env("RUSTDOC", &wrapper).env("RUSTDOCFLAGS", AS_JSON);
    run::run(rustdoc.args([
        "--lib",
        "--no-deps",
        "--features",
        "millstream/mutants,millstream/failpoints",
    ]))?;
    compare(
        "cd8736c",
        &[&CORE[..], &["millstream-schemas"]].concat(),
        &paths::target(),
    )
}

fn compare(release: &str, packages: &[&str], target: &Path) -> Result {
    let files = |package: &&str| -> [PathBuf; 2] {
        let name = package.replace('-', "_");
        [
            paths::root().join(format!("xtask/api/baseline/{release}/{name}.txt")),
            target.join(format!("doc/{name}.json")),
        ]
    };
    run::run(lean::program("millstream-api", "millstream-api", &[]).args(packages.iter().flat_map(files)))
}
