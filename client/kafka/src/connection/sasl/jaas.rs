//! Parses `sasl.jaas.config`, such as `a.b.PlainLoginModule required username="me" password="...";`.
//!
//! Quoting and escapes follow Java. Harmless mistakes, such as a missing semicolon or a backslash before a line break,
//! are tolerated.
use std::{iter::Peekable, str::Chars};

/// A login module and its options. Does not implement `Debug`, because options are secrets.
#[derive(PartialEq, Eq)]
pub(crate) struct Login {
    /// The class name without its package.
    pub(crate) module: String,
    pub(super) options: Vec<(String, String)>,
}

impl Login {
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        let found = self.options.iter().rev().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Parses the value of `sasl.jaas.config`.
    ///
    /// # Errors
    /// A description of the syntax error that quotes none of the input.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut tokens = Tokenizer(text.chars().peekable());
        let Some(Token::Text(module)) = tokens.next()? else {
            return Err("the login module is missing");
        };
        let module = module.rsplit('.').next().unwrap_or_default().to_owned();
        let flags = ["required", "requisite", "sufficient", "optional"];
        match tokens.next()? {
            Some(Token::Text(flag)) if flags.contains(&flag.to_ascii_lowercase().as_str()) => {}
            _ => return Err("the word `required` is missing after the login module"),
        }
        let mut options = Vec::new();
        loop {
            match tokens.next()? {
                Some(Token::Text(name)) => match (tokens.next()?, tokens.next()?) {
                    (Some(Token::Equals), Some(Token::Text(value))) => options.push((name, value)),
                    _ => {
                        return Err(
                            "an option has no value; values with special characters or spaces need double quotes",
                        );
                    }
                },
                Some(Token::Equals) => return Err("an option has no name"),
                Some(Token::End) | None => break,
            }
        }
        match tokens.next()? {
            None => Ok(Self { module, options }),
            Some(_) => Err("there is more than one login module, or a semicolon in a value without quotes"),
        }
    }
}

enum Token {
    Text(String),
    Equals,
    End,
}

struct Tokenizer<'a>(Peekable<Chars<'a>>);

impl Tokenizer<'_> {
    fn next(&mut self) -> Result<Option<Token>, &'static str> {
        // A backslash outside quotes is a line continuation from a properties file.
        while self.0.next_if(|c| c.is_whitespace() || *c == '\\').is_some() {}
        match self.0.next() {
            None => Ok(None),
            Some('=') => Ok(Some(Token::Equals)),
            Some(';') => Ok(Some(Token::End)),
            Some(quote @ ('"' | '\'')) => self.read_quoted(quote).map(|text| Some(Token::Text(text))),
            Some(first) => {
                let mut word = String::from(first);
                while let Some(next) = self
                    .0
                    .next_if(|c| !c.is_whitespace() && !matches!(c, '=' | ';' | '"' | '\''))
                {
                    word.push(next);
                }
                Ok(Some(Token::Text(word)))
            }
        }
    }

    fn read_quoted(&mut self, quote: char) -> Result<String, &'static str> {
        let mut text = String::new();
        loop {
            match self.0.next().ok_or("a quote is not closed")? {
                '\\' => text.push(self.read_escape()?),
                c if c == quote => return Ok(text),
                c => text.push(c),
            }
        }
    }

    fn read_escape(&mut self) -> Result<char, &'static str> {
        Ok(match self.0.next().ok_or("a quote is not closed")? {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'f' => '\u{c}',
            'b' => '\u{8}',
            'a' => '\u{7}',
            'v' => '\u{b}',
            c @ '0'..='7' => {
                let mut code = c.to_digit(8).unwrap_or_default();
                // An octal escape has up to three digits if the first is at most 3, and two otherwise.
                for _ in 0..if c <= '3' { 2 } else { 1 } {
                    match self
                        .0
                        .next_if(|next| next.is_digit(8))
                        .and_then(|next| next.to_digit(8))
                    {
                        Some(digit) => code = code * 8 + digit,
                        None => break,
                    }
                }
                char::from_u32(code).unwrap_or_default()
            }
            c => c,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Login;

    fn parsed(text: &str) -> (String, Option<String>, Option<String>) {
        let login = Login::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let get = |name| login.option(name).map(str::to_owned);
        (login.module.clone(), get("username"), get("password"))
    }

    #[test]
    fn parses_common_variants() {
        let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let expected = |password: &str| ("PlainLoginModule".into(), Some("me".into()), Some(password.to_owned()));
        for (options, password) in [
            (r#"username="me" password="secret";"#, "secret"),
            (r#"username="me" password="secret""#, "secret"),
            ("username='me' password='se\"cret';", "se\"cret"),
            ("username=me password=secret;", "secret"),
            ("username = \"me\"\n   password = \"a;b=c d\" ;\n", "a;b=c d"),
            ("\\\n  username=\"me\" \\\n  password=\"secret\";", "secret"),
            (r#"username="me" password="q\"\\\044\t!";"#, "q\"\\$\t!"),
            (r#"username="me" password="";"#, ""),
            (r#"username="me" password="=";"#, "="),
            (r#"username="me" password=";";"#, ";"),
            (r#"username="me" password="pä ß€";"#, "pä ß€"),
        ] {
            assert_eq!(parsed(&format!("{plain} {options}")), expected(password), "{options}");
        }
    }

    #[test]
    fn syntax_errors_do_not_quote_the_input() {
        for bad in [
            "",
            "canary",
            "canary username=canary;",
            "canary required username;",
            "canary required username=;",
            "canary required =canary;",
            "canary required username=\"canary;",
            "canary required password=can;ary;",
        ] {
            let error = Login::parse(bad).err().unwrap_or_else(|| panic!("{bad}"));
            assert!(!error.contains("canary"), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]
        #[test]
        fn arbitrary_text_never_panics(text in "[a\\\\\"'=; 0-9\\n]{0,40}", any in ".{0,40}") {
            let _ = Login::parse(&text);
            let _ = Login::parse(&format!("a required {any}"));
        }

        #[test]
        fn quoted_password_round_trips(password in ".{0,20}") {
            let quoted = password.replace('\\', "\\\\").replace('"', "\\\"");
            prop_assert_eq!(parsed(&format!("M required password=\"{quoted}\";")).2, Some(password));
        }
    }
}
