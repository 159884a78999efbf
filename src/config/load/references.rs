//! Expands references to environment variables in the values of a file.

const SYNTAX: &str = "has an unsupported `${`: write ${NAME} or ${NAME:-default} for an environment variable, or $${ for the text itself";

/// Replaces `${NAME}`, `${env:NAME}` and `${NAME:-default}`. The replacement is not expanded again. `$${` is a literal
/// `${`. An error never contains a value.
pub(super) fn expand(mut text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once("${") {
        expanded.push_str(before);
        if before.ends_with('$') {
            expanded.push('{');
            text = rest;
            continue;
        }
        // A `${` without a valid name is kept as text, because a generated password can contain these characters.
        let has_name = |(inner, _): &(&str, &str)| inner.split(':').next().is_some_and(is_name);
        let Some((reference, rest)) = rest.split_once('}').filter(has_name) else {
            expanded.push_str("${");
            text = rest;
            continue;
        };
        if reference.contains("${") {
            return Err(SYNTAX.into());
        }
        let (name, default) = match reference.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (reference, None),
        };
        let name = Some(name.strip_prefix("env:").unwrap_or(name)).filter(|name| is_name(name));
        let name = name.ok_or(SYNTAX)?;
        // As in a shell, the default also replaces an empty value.
        let value = variable(name).filter(|value| !value.is_empty() || default.is_none());
        expanded.push_str(value.as_deref().or(default).ok_or_else(|| unset_variable_error(name))?);
        text = rest;
    }
    Ok(expanded + text)
}

/// Returns whether a value is just `${NAME}`, which a shell or a deployment tool was meant to replace.
pub(super) fn is_unexpanded(value: &str) -> bool {
    let name = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(is_name)
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn unset_variable_error(name: &str) -> String {
    // A name with lower-case letters is not shown, because it may be part of a password.
    let shown = match name.contains(|c: char| c.is_ascii_lowercase()) {
        true => "an environment variable that".to_owned(),
        false => format!("the environment variable {name}, which"),
    };
    format!("refers to {shown} is not set: set it, or write $${{ for the text itself")
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    fn expanded(text: &str) -> Result<String, String> {
        expand(text, |name| match name {
            "HOST" => Some("kafka".into()),
            "EMPTY" => Some(String::new()),
            _ => None,
        })
    }

    #[test]
    fn variables_and_defaults_are_expanded() {
        for (text, value) in [
            ("${HOST}:${PORT:-9092}", "kafka:9092"),
            ("${env:HOST}", "kafka"),
            ("a${9!}b${}c${d", "a${9!}b${}c${d"),
            ("${EMPTY}|${EMPTY:-a}|${PORT:-}", "|a|"),
            ("pa$$word$ $${HOST} $HOST", "pa$$word$ ${HOST} $HOST"),
        ] {
            assert_eq!(expanded(text).as_deref(), Ok(value));
        }
    }

    #[test]
    fn unresolved_references_are_rejected_without_the_value() {
        assert!(expanded("${TOKEN}").unwrap_err().contains("TOKEN, which is not set"));
        for text in ["canary${canary}", "${file:/canary:key}", "${A:-${canary}}"] {
            assert!(!expanded(text).unwrap_err().contains("canary"), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1024) })]
        #[test]
        fn escaped_text_and_values_are_kept_unchanged(text in "([$:{}A-]|\\$\\{|\\PC){0,20}") {
            prop_assert_eq!(expanded(&text.replace("${", "$${")), Ok(text.clone()));
            prop_assert_eq!(expand("${A}", |_| Some(text.clone())), Ok(text.clone()));
        }

        #[test]
        fn no_reference_remains_after_an_expansion(text in "(\\$\\{(HOST|PORT|PORT:-a)\\}|\\}|:-|HOST|[a ]){0,10}") {
            prop_assert!(!expanded(&text).is_ok_and(|value| value.contains("${HOST}") || value.contains("${PORT}")), "a reference remains");
        }
    }
}
