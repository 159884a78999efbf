//! Checks that relative Markdown links point to existing files and headings, and that `SUMMARY` lists all
//! pages.
use std::collections::BTreeSet;

use super::Finding;
use super::files::File;
use crate::paths;

pub(crate) const SUMMARY: &str = "docs/SUMMARY.md";

pub(super) fn check(files: &[File]) -> Vec<Finding> {
    let root = paths::root();
    // Images and directories are not among the text files.
    let mut findings = broken_links(files, |path| root.join(path).exists());
    findings.extend(missing_chapters(files));
    findings
}

/// Returns the paths that a page links to, from the repository root.
pub(crate) fn linked_paths(page: &str, text: &str) -> Vec<String> {
    let resolved = |(_, target): (usize, String)| resolve(page, target.split('#').next()?);
    links(text).into_iter().filter_map(resolved).collect()
}

/// Reports pages that are in `docs/` or linked from a chapter, but not in `SUMMARY`. mdBook would not render them.
fn missing_chapters(files: &[File]) -> Vec<Finding> {
    let summary = files.iter().filter(|file| file.path == SUMMARY);
    let chapters: Vec<String> = summary.flat_map(|file| linked_paths(SUMMARY, &file.text)).collect();
    let listed = files.iter().filter(|file| chapters.contains(&file.path));
    let linked = listed.flat_map(|file| linked_paths(&file.path, &file.text));
    let doc_pages = files.iter().filter(|file| file.path.starts_with("docs/"));
    let required_pages: BTreeSet<String> = linked.chain(doc_pages.map(|file| file.path.clone())).collect();
    let missing = |path: &&String| path.ends_with(".md") && *path != SUMMARY && !chapters.contains(path);
    let finding = |path| format!("{SUMMARY}:1: lacks the chapter `{path}`");
    required_pages.iter().filter(missing).map(finding).collect()
}

fn broken_links(files: &[File], exists: impl Fn(&str) -> bool) -> Vec<Finding> {
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let resolves = |from: &str, target: &str| {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        resolve(from, path).is_some_and(|path| match pages().find(|page| page.path == path) {
            Some(page) => anchor.is_empty() || anchors(&page.text).contains(anchor),
            None => exists(&path),
        })
    };
    let mut findings = Vec::new();
    for page in pages() {
        for (number, target) in links(&page.text) {
            if !resolves(&page.path, &target) {
                findings.push(format!("{}:{number}: broken link `{target}`", page.path));
            }
        }
    }
    findings
}

/// Returns the line number and the target of each relative link.
fn links(text: &str) -> Vec<(usize, String)> {
    let (mut links, mut in_code) = (Vec::new(), false);
    for (number, line) in prose(text) {
        let line = without_code(line, &mut in_code);
        links.extend(targets(&line).map(|target| (number, target.to_owned())));
    }
    links
}

/// Returns the numbered lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut open = None;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let fence = ["```", "~~~"]
            .into_iter()
            .find(|fence| line.trim_start().starts_with(fence));
        if open.is_none() {
            open = fence;
        } else if open == fence {
            open = None;
        }
        open.is_none() && fence.is_none()
    })
}

/// Removes inline code, which may span the lines of a paragraph.
fn without_code(line: &str, in_code: &mut bool) -> String {
    *in_code &= !line.is_empty();
    let outside = |c: &char| {
        *in_code ^= *c == '`';
        !*in_code
    };
    line.chars().filter(outside).collect()
}

/// Returns the relative targets of inline links, images and reference definitions.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    let definition = line.strip_prefix('[').filter(|label| !label.starts_with('^'));
    let definition = definition.and_then(|label| label.split_once(']')?.1.strip_prefix(": "));
    let starts = line.split("](").skip(1).chain(definition);
    starts
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
}

/// Returns the target's path from the repository root, or `None` if it is outside the repository.
fn resolve(from: &str, path: &str) -> Option<String> {
    let mut parts: Vec<&str> = from.split('/').collect();
    if path.starts_with('/') {
        parts.clear();
    } else if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

/// Returns the anchors that GitHub generates for the headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter_map(|(_, line)| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '))
    {
        let mut slug = heading.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<Finding> {
        let readme = "# TLS, `state_dir`\n## Twice\n## Twice\n```\n# hidden\n```\n";
        let files = [("docs/a.md", text), ("README.md", readme)].map(|(path, text)| File {
            path: path.to_owned(),
            text: text.to_owned(),
        });
        broken_links(&files, |path| path == "docs/ui.png")
    }

    #[test]
    fn valid_links_and_code_pass() {
        let text = "# Own\n[a](#own) [`b`](../README.md#tls-state_dir) [c](/README.md#twice-1)\n\
                    ![d](./ui.png \"title\") [e](https://example.org) `f[0](x)`\n~~~\n```\ng[0](x)\n~~~\n";
        assert_eq!(findings(text), Vec::<Finding>::new());
    }

    #[test]
    fn missing_files_and_headings_are_found() {
        for target in [
            "b.md",
            "#no",
            "../README.md#hidden",
            "../README.md#twice-2",
            "../../README.md",
        ] {
            let expected = [format!("docs/a.md:2: broken link `{target}`")];
            assert_eq!(findings(&format!("`a\nb` [ok](a.md) [x]({target})")), expected);
            assert_eq!(findings(&format!("\n[x]: {target}")), expected);
        }
    }

    #[test]
    fn pages_missing_from_the_summary_are_reported() {
        let files = [
            (SUMMARY, "- [A](a.md)"),
            ("docs/a.md", "[top](#top) [b](../b.md#part) [code](../main.rs)"),
            ("docs/c.md", ""),
            ("d.md", ""),
        ];
        let files = files.map(|(path, text)| File {
            path: path.to_owned(),
            text: text.to_owned(),
        });
        let expected = ["b.md", "docs/c.md"].map(|path| format!("{SUMMARY}:1: lacks the chapter `{path}`"));
        assert_eq!(missing_chapters(&files), expected);
    }

    #[test]
    fn any_sequence_of_markup_gives_at_most_one_finding_per_link() {
        let tokens = ["](", ")", "#", "`", "~~~", "\n", "../", "é"];
        for seed in 0..8_usize.pow(5) {
            let text: String = (0..5).map(|i| tokens[(seed >> (3 * i)) % 8]).collect();
            assert!(findings(&text).len() <= text.matches("](").count(), "{text:?}");
        }
    }
}
