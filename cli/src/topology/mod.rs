//! The `topology diff` command.
mod diff;
mod parse;
mod report;
mod shape;

use std::{fs, path::Path};

use millstream::internal::dsl::manifest::{Manifest, Shift, Verdict, compare};

use self::{diff::Diff, parse::Operators};
use crate::{
    arguments::Topology,
    failure::{Exit, Failure, Result},
    terminal::Terminal,
};

pub(crate) fn run(command: &Topology, terminal: &mut Terminal<'_>) -> Result<Exit> {
    let Topology::Diff { old, new } = command;
    let ((old, old_manifest), (new, new_manifest)) = (read(old)?, read(new)?);
    let diff = Diff::between(&old, &new);
    let lacks_manifest = old_manifest.is_some() != new_manifest.is_some();
    let manifests = old_manifest.as_ref().zip(new_manifest.as_ref());
    let changes = manifests.map(|(old, new)| compare(old, new));
    let call = manifests.map_or_else(|| diff.keep_names(), |(old, new)| Shift::between(old, new).call());
    let changes = changes.as_deref();
    terminal.print(
        || {
            let text = match changes {
                Some(changes) => report::verdicts(&diff, changes),
                None if lacks_manifest => {
                    report::text(&diff) + "\nsettings were not compared: only one file is a manifest\n"
                }
                None => report::text(&diff),
            };
            text + &call.as_deref().map(report::shift).unwrap_or_default()
        },
        || report::json(&diff, changes, call.as_deref()),
    )?;
    let is_unsafe = changes.map_or(diff.loses_state(), |changes| {
        let is_rejected = changes
            .iter()
            .any(|change| matches!(change.verdict, Verdict::Rejected { .. }));
        is_rejected || !diff.misread.is_empty()
    });
    Ok(if is_unsafe { Exit::StateLost } else { Exit::Done })
}

/// Reads a description, or a manifest with its description.
fn read(path: &Path) -> Result<(Operators, Option<Manifest>)> {
    let usage_error = |what: String| Failure::new(Exit::Usage, format!("{}: {what}", path.display()));
    let bytes = fs::read(path).map_err(|error| usage_error(error.to_string()))?;
    // A byte order mark selects the UTF-16 in which Windows PowerShell redirects output.
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed {
        let line = text.lines().take_while(|line| !line.contains('\u{fffd}')).count() + 1;
        return Err(usage_error(format!(
            "line {line} is not {}; save the file as UTF-8",
            encoding.name()
        )));
    }
    // Log output may precede the manifest.
    let is_manifest = |line: &&str| line.starts_with(r#"{"version":"#) && line.contains(r#""manifest":"#);
    let line = text.lines().find(is_manifest);
    let manifest = line.map(|line| Manifest::decode(line.as_bytes())).transpose();
    let manifest = manifest.map_err(|why| usage_error(format!("the manifest cannot be read: {why}")))?;
    let description = manifest.as_ref().and_then(|manifest| manifest.description.as_ref());
    let operators = parse::operators(description.map_or(&*text, String::as_str)).map_err(|why| {
        usage_error(format!(
            "invalid topology description: {why}. Expected the output of `Topology::manifest()` or `Topology::describe()`"
        ))
    })?;
    Ok((operators, manifest))
}
