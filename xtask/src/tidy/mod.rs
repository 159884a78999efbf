//! `cargo xtask tidy`: checks the sources against the architecture rules.
//!
//! Each rule checks all files that Git does not ignore, and reports the file and line of each violation.
mod client_traits;
mod counts;
mod dependencies;
mod examples;
pub(crate) mod files;
mod glossary;
mod layers;
mod lexer;
pub(crate) mod links;
mod metrics;
mod operators;
mod sources;
mod text;

use crate::run::Result;
use crate::{lean, workspace};

/// A violation, with its location and rule.
pub(crate) type Finding = String;

pub(crate) fn run() -> Result {
    let files = files::read_all()?;
    let mut findings = dependencies::check()?;
    findings.extend(sources::check(&files));
    findings.extend(layers::check(&files));
    findings.extend(counts::check(&files));
    findings.extend(text::check(&files));
    findings.extend(links::check(&files));
    findings.extend(glossary::check(&files));
    findings.extend(examples::check(&files));
    findings.extend(metrics::check(&files));
    findings.extend(client_traits::check(&files));
    findings.extend(operators::check(&files));
    findings.extend(lean::check()?);
    findings.extend(workspace::check_unification()?);
    let texts = Vec::from_iter(files.iter().map(|file| (file.path.as_str(), file.text.as_str())));
    findings.extend(workspace::check_feature_coverage(&texts)?);
    for finding in &findings {
        println!("{finding}");
    }
    if findings.is_empty() {
        println!("tidy: {} files", files.len());
        return Ok(());
    }
    Err(format!("{} violations", findings.len()))
}
