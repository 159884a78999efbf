//! Makes a server's reason for a rejected login safe to log.

/// A reason that repeats this many consecutive bytes of a secret is withheld.
const SECRET_FRAGMENT_BYTES: usize = 12;
/// The longest word that is shown. Longer words are tokens or signed URLs.
const MAX_WORD: usize = 120;
const MAX_CHARS: usize = 400;

/// Returns `: "reason"` on one line, or an empty string if the reason is blank or contains part of a secret. The whole
/// reason is omitted in that case, because the text around a masked secret could reveal what was masked.
pub(super) fn quote(reason: &str, secrets: &[&str]) -> String {
    let reason: String = reason.chars().take(MAX_CHARS + MAX_WORD).collect();
    let repeats = |secret: &&str| {
        let length = secret.len().clamp(1, SECRET_FRAGMENT_BYTES);
        let mut fragments = secret.as_bytes().windows(length);
        fragments.any(|fragment| reason.as_bytes().windows(length).any(|part| part == fragment))
    };
    if reason.trim().is_empty() || secrets.iter().any(repeats) {
        return String::new();
    }
    let mut shown = Vec::new();
    let mut position = 0;
    for word in reason.split(|c: char| c.is_whitespace() || c.is_control()) {
        if position < MAX_CHARS && !word.is_empty() {
            shown.push(if word.len() > MAX_WORD { "..." } else { word });
        }
        position += word.chars().count() + 1;
    }
    format!(": \"{}\"", shown.join(" "))
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn a_reason_is_one_bounded_line_without_secrets() {
        assert_eq!(quote("Access\r\ndenied", &["pw", ""]), ": \"Access denied\"");
        assert_eq!(quote("wrong: p w", &["p w"]), "");
        assert_eq!(quote("bad token 3456789abcdef...", &["0123456789abcdefghij"]), "");
        assert_eq!(quote(&format!("signed {}", "x".repeat(900)), &[]), ": \"signed ...\"");
        assert!(quote(&"ä ".repeat(9_000), &[]).len() < 700);
    }
}
