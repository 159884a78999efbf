//! Keeps nonstandard terms out of the manual, comments, messages and identifiers.
//!
//! String literals that are names or test data are exempt, and so is `CHANGELOG.md`, which lists former names.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::Finding;
use super::files::File;

/// Each entry is (forbidden terms separated by commas, suggested replacement). The plural of a term matches too.
const TERMS: [(&str, &str); 24] = [
    ("somebody,nobody,anybody,everybody,whoever,whomever", "the actor's name"),
    ("anew", "again, recreate or restart"),
    ("lie in,lies in", "is stored in"),
    ("stand still,stands still,stood still,standstill", "stall"),
    ("holdup,holds up,held up", "block"),
    ("patience,endurance,time-out", "timeout"),
    ("look-up", "lookup"),
    ("under way,on its way", "in flight"),
    ("teeth,planted", "mutation test or injected bug"),
    ("befall,befell", "inject a fault"),
    ("dice", "random number generator"),
    ("crew,reins", "stream threads or thread controls"),
    ("weather", "network conditions"),
    ("leftovers", "obsolete files"),
    ("trouble", "error"),
    ("damage,damaged", "corrupt"),
    ("mend,mended,mending", "repair"),
    ("share out,shares out,shared out", "assign"),
    (
        "give back,gives back,given back,giving back,let go,lets go",
        "revoke or release",
    ),
    ("hear,heard", "receive"),
    ("figures", "metrics or results"),
    ("rights", "ACLs"),
    ("go on,goes on,went on", "continue"),
    ("refusal", "rejection"),
];

/// Public fields and variants. Users would gain nothing if their programs broke for a better word.
const PUBLIC_NAMES: [&str; 5] = ["Damaged", "damage", "holdup", "holdups", "refusals"];

const EXEMPT_FILES: [&str; 2] = ["CHANGELOG.md", "xtask/src/tidy/glossary.rs"];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let is_checked =
        |file: &&File| (file.is_rust() || file.path.ends_with(".md")) && !EXEMPT_FILES.contains(&&*file.path);
    let mut findings = Vec::new();
    for file in files.iter().filter(is_checked) {
        let mut is_test = file.is_rust() && file.path.contains("tests");
        for (number, line) in file.text.lines().enumerate() {
            is_test |= line == "mod tests {";
            let words = words(line, file.is_rust(), is_test);
            for (term, standard) in terms_in(&words) {
                findings.push(format!(
                    "{}:{}: replace `{term}` with: {standard}",
                    file.path,
                    number + 1
                ));
            }
        }
    }
    findings
}

fn terms_in(words: &[String]) -> BTreeSet<(&'static str, &'static str)> {
    /// Terms and their replacements, by the stem of the term's first word.
    static BY_STEM: LazyLock<BTreeMap<&str, Vec<(&str, &str)>>> = LazyLock::new(|| {
        let mut map = BTreeMap::<_, Vec<_>>::new();
        for (terms, standard) in TERMS {
            for term in terms.split(',') {
                let first = term.split_once(' ').map_or(term, |(first, _)| first);
                map.entry(stem(first)).or_default().push((term, standard));
            }
        }
        map
    });
    let is_form_of = |word: &str, part: &str| word.strip_prefix(part).is_some_and(|rest| matches!(rest, "" | "s"));
    let mut found = BTreeSet::new();
    for (start, word) in words.iter().enumerate() {
        let occurs = |term: &str| {
            let mut parts = term.split(' ').zip(start..);
            parts.all(|(part, at)| words.get(at).is_some_and(|word| is_form_of(word, part)))
        };
        found.extend(
            BY_STEM
                .get(stem(word))
                .into_iter()
                .flatten()
                .filter(|(term, _)| occurs(term)),
        );
    }
    found
}

/// Returns the same text for a word and its plural.
fn stem(word: &str) -> &str {
    word.trim_end_matches('s')
}

/// Returns the lower-case words of a line that are not exempt.
fn words(line: &str, is_rust: bool, is_test: bool) -> Vec<String> {
    let mut text = String::new();
    let mut is_prose = !is_rust;
    for (index, part) in line.replace("\\\"", "").split('"').enumerate() {
        // The parts with an odd index are inside quotes.
        if index % 2 == 1 {
            let is_name = !part.contains(' ');
            if !(is_name || is_test) {
                text.extend([part, " "]);
            }
            continue;
        }
        let comment_at = if is_prose { Some(0) } else { part.find("//") };
        is_prose = comment_at.is_some();
        let (code, prose) = part.split_at(comment_at.unwrap_or(part.len()));
        push_code(&mut text, code);
        for (index, part) in prose.split('`').enumerate() {
            match index % 2 {
                0 => text.extend([part, " "]),
                _ => push_code(&mut text, part),
            }
        }
    }
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
    words.filter(|word| !word.is_empty()).map(str::to_lowercase).collect()
}

/// Appends the words of each identifier.
fn push_code(text: &mut String, code: &str) {
    for identifier in identifiers(code).filter(|name| !PUBLIC_NAMES.contains(name)) {
        for c in identifier.chars() {
            if c.is_uppercase() && text.ends_with(char::is_lowercase) {
                text.push(' ');
            }
            text.push(c);
        }
        text.push(' ');
    }
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<Finding> {
        check(&[File {
            path: path.into(),
            text: text.into(),
        }])
    }

    #[test]
    fn forbidden_term_in_markdown_is_reported_with_its_line() {
        let found = findings("docs/a.md", "It applies in general.\nTime-outs");
        assert_eq!(found, ["docs/a.md:2: replace `time-out` with: timeout"]);
    }

    #[test]
    fn comments_messages_and_identifiers_are_checked() {
        assert_eq!(findings("a.rs", "// Nobody starts anew.").len(), 2);
        for line in [
            r#"warn!("nobody reads it");"#,
            "fn is_under_way()",
            "struct StormyWeather;",
            "// More patience.",
        ] {
            assert_eq!(findings("a.rs", line).len(), 1, "{line}");
        }
    }

    #[test]
    fn stored_names_and_test_data_are_exempt() {
        for line in [
            r#"const NAME: &str = "millstream-leftovers";"#,
            "mod tests {\nlet name = \"nobody at all\";",
        ] {
            assert_eq!(findings("a.rs", line), [""; 0], "{line}");
        }
    }
}
