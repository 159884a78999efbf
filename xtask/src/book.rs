//! `cargo xtask book`: renders the manual with mdBook.
//!
//! Pages link to files outside `docs/`, which mdBook cannot reach. The chapters and the files that they link to are
//! therefore copied to one directory, with the layout of the repository.
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::paths;
use crate::run::{self, Result};
use crate::tidy::links::{SUMMARY, linked_paths};

pub(crate) fn run() -> Result {
    if !["mdbook", "mdbook-mermaid"]
        .iter()
        .all(|tool| run::succeeds(tool, &["--version"]))
    {
        return Err("run `cargo install --locked mdbook mdbook-mermaid`, or install both from conda-forge".to_owned());
    }
    let book = paths::root().join("target/book");
    // Otherwise a deleted page would remain in the book.
    if book.exists() {
        fs::remove_dir_all(&book).map_err(|e| format!("{}: {e}", book.display()))?;
    }
    let summary = read(SUMMARY)?;
    for path in sources(&summary)?.lines().filter(|path| *path != SUMMARY) {
        copy(path, &book.join("src").join(path))?;
    }
    let summary = summary.replace("](", "](docs/").replace("docs/../", "");
    write(&book.join("src/SUMMARY.md"), summary.as_bytes())?;
    for name in ["book.toml", "book.css", "mermaid-init.js"] {
        copy(&format!("xtask/book/{name}"), &book.join(name))?;
    }
    run::run_quietly(Command::new("mdbook-mermaid").arg("install").arg(&book))?;
    run::run_quietly(Command::new("mdbook").arg("build").arg(&book))?;
    println!("open {}", book.join("html/index.html").display());
    Ok(())
}

/// Returns the chapters and the files that they link to, one path per line.
fn sources(summary: &str) -> Result<String> {
    let mut paths = BTreeSet::new();
    for chapter in linked_paths(SUMMARY, summary) {
        paths.extend(linked_paths(&chapter, &read(&chapter)?));
        paths.insert(chapter);
    }
    // Git expands a linked directory, and leaves out its build output.
    let mut git = Command::new("git");
    git.current_dir(paths::root())
        .args(["ls-files", "--cached", "--others", "--exclude-standard", "--"]);
    run::output(git.args(paths))
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(path)).map_err(|e| format!("{path}: {e}"))
}

fn copy(path: &str, to: &Path) -> Result {
    let content = fs::read(paths::root().join(path)).map_err(|e| format!("{path}: {e}"))?;
    write(to, &content)
}

fn write(path: &Path, content: &[u8]) -> Result {
    let written = fs::create_dir_all(path.parent().unwrap_or(path)).and_then(|()| fs::write(path, content));
    written.map_err(|e| format!("{}: {e}", path.display()))
}
