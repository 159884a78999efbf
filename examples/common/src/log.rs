//! Terminal logging for the examples.
use tracing_subscriber::{Layer, filter::Targets, fmt, layer::SubscriberExt, util::SubscriberInitExt};

/// Starts logging to the terminal. Only errors are logged, unless `RUST_LOG` has a filter such as `millstream=debug` or
/// `info,millstream::runtime=trace`.
pub fn log_to_terminal() {
    let wanted = std::env::var("RUST_LOG").unwrap_or_default();
    let wanted = targets(&wanted).unwrap_or_else(|| {
        eprintln!(
            "RUST_LOG cannot be read, only errors are logged: levels and targets are given as in info,millstream=debug"
        );
        errors_only()
    });
    tracing_subscriber::registry()
        .with(fmt::layer().with_filter(wanted))
        .init();
}

fn errors_only() -> Targets {
    Targets::new().with_default(tracing::Level::ERROR)
}

fn targets(filter_text: &str) -> Option<Targets> {
    if filter_text.is_empty() {
        return Some(errors_only());
    }
    filter_text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn default_level_is_error() {
        let errors = targets("").unwrap();
        assert!(errors.would_enable("millstream", &Level::ERROR) && !errors.would_enable("millstream", &Level::WARN));
        let two = targets("info,millstream::runtime=trace").unwrap();
        assert!(two.would_enable("millstream", &Level::INFO) && !two.would_enable("millstream", &Level::DEBUG));
        assert!(two.would_enable("millstream::runtime", &Level::TRACE));
        assert!(targets("millstream=loud").is_none());
    }
}
