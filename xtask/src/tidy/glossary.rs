//! Keeps nonstandard terms out of the manual, and stops their number from growing elsewhere.
use super::Finding;
use super::files::File;

/// The uses that remain outside the manual. Lower this number when you remove some; never raise it.
const ALLOWED: usize = 87;

/// Each term and its replacement.
const TERMS: [(&str, &str); 8] = [
    ("anew", "again, recreate or restart"),
    ("whoever", "the actor's name"),
    ("somebody", "the actor's name"),
    ("nobody", "the actor's name"),
    ("lies in", "is stored in"),
    ("stands still", "stalls"),
    ("time-out", "timeout"),
    ("look-up", "lookup"),
];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    check_with(files, ALLOWED)
}

fn check_with(files: &[File], allowed: usize) -> Vec<Finding> {
    const THIS_FILE: &str = "xtask/src/tidy/glossary.rs";
    let (mut findings, mut elsewhere) = (Vec::new(), 0);
    for file in files
        .iter()
        .filter(|f| f.path != THIS_FILE && (f.is_rust() || f.path.ends_with(".md")))
    {
        let text = file.text.to_ascii_lowercase();
        for (term, instead) in TERMS {
            for before in text_before_uses(&text, term) {
                if file.path == "README.md" || file.path.starts_with("docs/") {
                    let line = before.split('\n').count();
                    findings.push(format!("{}:{line}: replace `{term}` with: {instead}", file.path));
                } else {
                    elsewhere += 1;
                }
            }
        }
    }
    if elsewhere > allowed {
        let terms = TERMS.map(|(term, _)| term).join(", ");
        findings.push(format!(
            "{THIS_FILE}:1: {elsewhere} uses of these terms, {allowed} allowed: {terms}"
        ));
    }
    findings
}

/// Finds the term as a whole word, singular or plural, and returns the text that precedes each use.
fn text_before_uses<'a>(text: &'a str, term: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices(term).filter_map(move |(at, _)| {
        let in_word = |c: char| c.is_alphanumeric() || c == '_';
        let (before, after) = (text.get(..at)?, text.get(at + term.len()..)?);
        let after = after.strip_prefix('s').unwrap_or(after);
        (!before.ends_with(in_word) && !after.starts_with(in_word)).then_some(before)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str, allowed: usize) -> Vec<Finding> {
        let (path, text) = (path.to_owned(), text.to_owned());
        check_with(&[File { path, text }], allowed)
    }

    #[test]
    fn the_manual_has_no_allowance() {
        let found = findings("docs/a.md", "It applies in general.\nTime-outs", 9);
        assert_eq!(found, ["docs/a.md:2: replace `time-out` with: timeout"]);
    }

    #[test]
    fn other_files_may_not_exceed_the_allowance() {
        assert_eq!(findings("a.rs", "// Nobody starts anew.", 2).len(), 0);
        assert_eq!(findings("a.rs", "// Nobody starts anew.", 1).len(), 1);
    }
}
