//! Extracts the steps of a tutorial: files to write, and commands with their expected output.

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A file to write: a code block below a line that ends with a path in backticks and a
    /// colon.
    Write { path: String, text: String },
    /// A command and its expected output: a line of a `console` block that begins with `$`, and the lines below it.
    Run { command: String, output: Vec<String> },
}

/// A fenced code block.
struct Block<'a> {
    /// The last line of text above the block.
    above: &'a str,
    language: &'a str,
    lines: Vec<&'a str>,
}

pub(super) fn steps(page: &str) -> Vec<Step> {
    blocks(page).into_iter().flat_map(|block| block.steps()).collect()
}

/// Returns the first Rust code block of a page.
pub(super) fn first_program(page: &str) -> Option<String> {
    let program = blocks(page)
        .into_iter()
        .find(|block| block.language.starts_with("rust"))?;
    Some(program.text())
}

fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks: Vec<Block<'_>> = Vec::new();
    let (mut above, mut inside) = ("", false);
    for line in page.lines() {
        match (inside, line.strip_prefix("```")) {
            (false, Some(language)) => {
                blocks.push(Block {
                    above,
                    language,
                    lines: Vec::new(),
                });
                inside = true;
            }
            (true, Some(_)) => inside = false,
            (true, None) => blocks
                .iter_mut()
                .last()
                .into_iter()
                .for_each(|block| block.lines.push(line)),
            (false, None) if !line.is_empty() => above = line,
            (false, None) => {}
        }
    }
    blocks
}

impl Block<'_> {
    fn text(&self) -> String {
        self.lines.iter().flat_map(|line| [*line, "\n"]).collect()
    }

    fn steps(&self) -> Vec<Step> {
        if self.language != "console" {
            let path = self.above.strip_suffix("`:").and_then(|text| text.rsplit('`').next());
            let write = path.map(|path| Step::Write {
                path: path.to_owned(),
                text: self.text(),
            });
            return write.into_iter().collect();
        }
        let mut steps = Vec::new();
        for line in &self.lines {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(Step::Run {
                    command: command.to_owned(),
                    output: Vec::new(),
                }),
                (None, Some(Step::Run { output, .. })) => output.push((*line).to_owned()),
                (None, _) => {}
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_commands_are_taken_from_their_blocks() {
        let page = "Put this into\n`src/main.rs`:\n\n```rust\nfn main() {}\n```\n\nRun it:\n\n```console\n$ cargo run\n1\n2\n$ cargo test\n```\n\
                    Elsewhere:\n\n```rust,ignore\nother();\n```\n";
        let run = |command: &str, output: &[&str]| Step::Run {
            command: command.into(),
            output: output.iter().map(|line| (*line).to_owned()).collect(),
        };
        let write = Step::Write {
            path: "src/main.rs".into(),
            text: "fn main() {}\n".into(),
        };
        assert_eq!(
            steps(page),
            [write, run("cargo run", &["1", "2"]), run("cargo test", &[])]
        );
        assert_eq!(first_program(page).as_deref(), Some("fn main() {}\n"));
    }
}
