//! Sets up the program's log: on standard error, filtered, as text or JSON.

mod bounded;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};

use clap::ValueEnum;
use tokio::time::Instant;
use tracing::Metadata;
use tracing::subscriber::Interest;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};
use trireme_base::recent_log::RecentLog;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits::{RECENT_LOG_REPEATS_MAX, RECENT_LOG_REPEATS_PERIOD};

use self::bounded::BoundedLog;
use crate::args::Command;

/// Flags of the log.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct LogArgs {
    /// Log filter: a level, or a list such as `info,trireme_store=debug`
    #[arg(long, global = true, env = "TRIREME_LOG", value_name = "FILTER", hide = true)]
    pub(crate) log: Option<String>,
    /// Log format
    #[arg(long, global = true, value_enum, default_value_t, value_name = "FORM", hide = true)]
    pub(crate) log_format: LogFormat,
    /// Log more, and show the causes of a failure
    #[arg(short = 'v', long, global = true, hide = true)]
    pub(crate) verbose: bool,
    /// Fail if a server has warned
    #[arg(long, global = true, hide = true)]
    pub(crate) warnings_as_errors: bool,
}

/// Log format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Replaces the filter of the lines on standard error.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Newest lines of a server's log, whatever the filter.
pub(crate) static RECENT: LazyLock<Arc<RecentLog>> = LazyLock::new(Arc::default);

impl LogArgs {
    /// Sets up the log. Returns true if the user wants details.
    pub(crate) fn init(&self, command: &Command) -> bool {
        let (filter, handle) = reload::Layer::new(EnvFilter::new(self.directives(command)));
        let ansi = io::stderr().is_terminal();
        let shown = fmt::layer::<Registry>()
            .with_writer(BoundedLog::new(io::stderr, self.log_format))
            .with_ansi(ansi);
        let shown = match self.log_format {
            LogFormat::Text => shown.boxed(),
            LogFormat::Json => shown.json().boxed(),
        };
        let kept = RecentFilter {
            is_on: matches!(command, Command::Server(_)),
            ..RecentFilter::default()
        };
        let recent = fmt::layer().with_writer(Arc::clone(&RECENT)).with_ansi(false);
        let layers = tracing_subscriber::registry()
            .with(shown.with_filter(filter))
            .with(recent.with_filter(kept));
        // A second call in the same process (in tests) has no effect.
        let _ = layers.try_init();
        let _ = FILTER.set(handle);
        self.verbose
    }

    /// Returns the filter. Unlike [`init`](Self::init), which skips an invalid part, it refuses one.
    pub(crate) fn filter(&self, command: &Command) -> Result<EnvFilter, Failure> {
        EnvFilter::try_new(self.directives(command)).map_err(|error| {
            let failure = Failure::new(Exit::Invalid, format!("`log` is not a filter: {error}"));
            failure.help("write a level, or a list such as `info,trireme_store=debug`")
        })
    }

    fn directives(&self, command: &Command) -> String {
        // Servers and agents log at level info, other commands only problems.
        let usual = match (command.is_daemon(), self.verbose) {
            // openraft is verbose. The store logs its important events.
            (true, false) => "info,openraft=error",
            (true, true) => "debug,h2=info,hyper=info,openraft=info,tower=info",
            (false, false) => "error",
            (false, true) => "debug,h2=info,hyper=info,openraft=info,tower=info",
        };
        let mut filter = self.log.as_deref().unwrap_or(usual).to_owned();
        if matches!(command, Command::Server(server) if server.access_log) {
            filter.push_str(",trireme::request=debug");
        }
        filter
    }
}

/// Changes the filter of the running program.
pub(crate) fn set_filter(filter: EnvFilter) {
    if let Some(handle) = FILTER.get() {
        // It fails only if another subscriber was installed first.
        let _ = handle.reload(filter);
    }
}

/// Chooses the lines that a server keeps in memory.
#[derive(Debug, Default)]
struct RecentFilter {
    is_on: bool,
    /// Start of the current period, and the number of lines in it, for each place in the code.
    repeats: Mutex<BTreeMap<&'static str, (Instant, u32)>>,
}

impl RecentFilter {
    fn level_of(&self, target: &str) -> LevelFilter {
        if !self.is_on {
            LevelFilter::OFF
        } else if target.starts_with("trireme_") {
            LevelFilter::DEBUG
        } else if target.starts_with("trireme") {
            // At level debug, these have a line for each request or reconcile.
            LevelFilter::INFO
        } else {
            LevelFilter::WARN
        }
    }

    fn wants(&self, line: &Metadata<'_>) -> bool {
        line.is_event() && *line.level() <= self.level_of(line.target())
    }

    /// Counts a line, and returns false if its place in the code has had too many. A stranger's failed handshakes, or heartbeats to a
    /// dead server, would push out all other lines.
    fn has_room(&self, place: &'static str, now: Instant) -> bool {
        let mut repeats = self.repeats.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, count) = repeats.entry(place).or_insert((now, 0));
        if now.saturating_duration_since(*start) >= RECENT_LOG_REPEATS_PERIOD {
            (*start, *count) = (now, 0);
        }
        *count = count.saturating_add(1);
        *count <= RECENT_LOG_REPEATS_MAX
    }
}

impl<S> Filter<S> for RecentFilter {
    fn enabled(&self, line: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.wants(line) && self.has_room(line.name(), Instant::now())
    }

    /// With `never`, a line that no layer wants costs nothing. Without `always`, no line is lost after `tracing::enabled!`
    /// (tokio-rs/tracing#2519).
    fn callsite_enabled(&self, line: &'static Metadata<'static>) -> Interest {
        if self.wants(line) {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.level_of("trireme_"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_line_leaves_room_for_others() {
        let (filter, now) = (RecentFilter::default(), Instant::now());
        assert!((0..RECENT_LOG_REPEATS_MAX).all(|_| filter.has_room("flood", now)));
        assert!(!filter.has_room("flood", now));
        assert!(filter.has_room("rare", now));
        assert!(filter.has_room("flood", now + RECENT_LOG_REPEATS_PERIOD));
    }
}
