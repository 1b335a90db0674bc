//! One line that shows the progress of a long command: rewritten on a terminal, repeated every few
//! seconds in a log.

use consigner_base::output::STDERR_PREFIX;
use std::io::{IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// After this long without any output, an operator wonders whether the command hangs.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The update interval on a terminal: frequent enough to look responsive, at negligible cost.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);

/// The update interval when stderr is not a terminal, where every update adds a line.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The terminal's last line, which all output shares.
static SCREEN: Mutex<Screen> = Mutex::new(Screen {
    has_progress: false,
    written_at: None,
});

struct Screen {
    has_progress: bool,
    /// When a line or a count was last written.
    written_at: Option<Instant>,
}

impl Screen {
    fn lock() -> MutexGuard<'static, Self> {
        SCREEN.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the line of progress. An empty `text` removes it.
    fn draw(&mut self, text: &str) {
        let had_progress = self.has_progress;
        self.has_progress = !text.is_empty();
        if had_progress || self.has_progress {
            // Returns to the start of the line, and erases the rest of the old text.
            let _closed_by_the_reader = write!(std::io::stderr(), "\r{text}\u{1b}[K");
        }
    }
}

/// Runs `write` on an empty line, and shows no progress until it returns. `write` must not call this again.
pub fn interrupt<T>(write: impl FnOnce() -> T) -> T {
    let mut screen = Screen::lock();
    screen.draw("");
    let result = write();
    screen.written_at = Some(Instant::now());
    result
}

/// Says on a terminal what a command is at and for how long, whenever it is silent, until this is dropped. It is
/// for work that has no count.
pub struct Busy {
    /// Dropping the sender ends the thread.
    ticker: Option<(mpsc::Sender<()>, std::thread::JoinHandle<()>)>,
}

impl Busy {
    pub fn at(work: &'static str) -> Self {
        Self::start(
            move |screen, took| screen.draw(&format!("{work}, {took}")),
            SILENCE_MAX,
        )
    }

    /// For work during which `ssh` or `sudo` may ask a question. It adds lines, and so erases none.
    pub fn beside_prompts() -> Self {
        let add_line = |screen: &mut Screen, took: String| {
            screen.draw("");
            let _closed_by_the_reader =
                writeln!(std::io::stderr(), "{STDERR_PREFIX}still at it, {took}");
            screen.written_at = Some(Instant::now());
        };
        Self::start(add_line, 2 * LOG_INTERVAL)
    }

    fn start(show: impl Fn(&mut Screen, String) + Send + 'static, silence_max: Duration) -> Self {
        let start = || {
            let (sender, receiver) = mpsc::channel();
            (
                sender,
                std::thread::spawn(move || tick(show, silence_max, &receiver)),
            )
        };
        Self {
            ticker: std::io::stderr().is_terminal().then(start),
        }
    }

    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub async fn wait<T>(self, work: impl Future<Output = T>) -> T {
        work.await
    }
}

fn tick(show: impl Fn(&mut Screen, String), silence_max: Duration, end: &mpsc::Receiver<()>) {
    let started_at = Instant::now();
    while end.recv_timeout(TERMINAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let mut screen = Screen::lock();
        let silent_since = screen
            .written_at
            .map_or(started_at, |at| at.max(started_at));
        if silent_since.elapsed() >= silence_max {
            show(&mut screen, format_duration(started_at.elapsed()));
        }
    }
    Screen::lock().draw("");
}

impl Drop for Busy {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.ticker.take() {
            drop(sender);
            let _only_draws = thread.join();
        }
    }
}

/// A progress line. It goes to stderr, so that stdout holds only the command's result.
pub struct Progress {
    verb: &'static str,
    noun: &'static str,
    total: u64,
    started_at: Instant,
    last_shown_at: Instant,
    is_terminal: bool,
}

impl Progress {
    /// Starts counting: `verb` as in `imported`, `noun` as in `keys`.
    #[must_use]
    pub fn new(verb: &'static str, noun: &'static str, total: u64) -> Self {
        let now = Instant::now();
        let is_terminal = std::io::stderr().is_terminal();
        Self {
            verb,
            noun,
            total,
            started_at: now,
            last_shown_at: now,
            is_terminal,
        }
    }

    /// Shows the count, the rate and the time left, if an update is due.
    pub fn update(&mut self, done: u64) {
        let Self {
            verb,
            noun,
            total,
            started_at,
            ..
        } = *self;
        self.show(|| format_progress(verb, noun, done, total, started_at.elapsed()));
    }

    /// Shows the caller's text, if an update is due.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        let interval = if self.is_terminal {
            TERMINAL_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if self.last_shown_at.elapsed() < interval {
            return;
        }

        self.last_shown_at = Instant::now();
        let text = text();
        if self.is_terminal {
            let mut screen = Screen::lock();
            screen.draw(&text);
            screen.written_at = Some(self.last_shown_at);
        } else {
            let _closed_by_the_reader = writeln!(std::io::stderr(), "{text}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        Screen::lock().draw("");
    }
}

/// `imported 120 of 1000 keys, 3.2/s, 4 min 35 s left`.
#[expect(
    clippy::cast_precision_loss,
    reason = "counts of keys are far below 2^52"
)]
fn format_progress(verb: &str, noun: &str, done: u64, total: u64, elapsed: Duration) -> String {
    let head = format!("{verb} {done} of {total} {noun}");
    let seconds = elapsed.as_secs_f64();
    if done == 0 || seconds <= 0.0 {
        return head;
    }

    let rate = done as f64 / seconds;
    let left = total.saturating_sub(done) as f64 / rate;
    format!(
        "{head}, {rate:.1}/s, {} left",
        format_duration(Duration::from_secs_f64(left.min(1e9)))
    )
}

/// `35 s`, `4 min 35 s`, `2 h 4 min`.
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_remaining_time_are_told() {
        let render = |done, seconds| {
            format_progress("imported", "keys", done, 1000, Duration::from_secs(seconds))
        };
        assert_eq!(render(0, 5), "imported 0 of 1000 keys");
        assert_eq!(
            render(100, 50),
            "imported 100 of 1000 keys, 2.0/s, 7 min 30 s left"
        );
        assert_eq!(
            render(1000, 500),
            "imported 1000 of 1000 keys, 2.0/s, 0 s left"
        );
        assert_eq!(format_duration(Duration::from_secs(7_500)), "2 h 5 min");
    }
}
