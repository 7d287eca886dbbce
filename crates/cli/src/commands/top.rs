//! `holdfast top`: shows in a terminal what the console of a node shows in a browser.

mod view;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use clap::Args;
use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::style::Print;
use crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute, queue};
use holdfast_client::CallOptions;
use tokio::sync::mpsc;

use crate::terminal::args::{Global, duration};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};
use crate::terminal::signals::Signals;

/// How long to wait for the nodes before the screen says that they do not respond.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest time between two updates.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Show the cluster's activity: nodes, alarms, request rates, latencies and slow requests.
///
/// The display is updated until you press q. If standard output is not a terminal, or with
/// `--output json`, it is printed once. Each node also serves it as a web console on its metrics
/// port.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Time between two updates.
    #[arg(long, value_name = "TIME", value_parser = parse_interval, default_value = "2s")]
    interval: Duration,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if interval < INTERVAL_MIN {
        return Err(format!("must be at least {} ms", INTERVAL_MIN.as_millis()));
    }
    Ok(interval)
}

/// Runs the command.
pub(crate) async fn run(top: &Top, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    if global.output == Format::Json || !io::stdout().is_terminal() {
        let overview = client.get_overview(&global.call_options()).await?;
        return output::print_result(global.output, &view::overview_json(&overview), || {
            view::overview_text(&overview)
        });
    }
    let options = CallOptions::deadline(global.timeout.unwrap_or(OVERVIEW_TIMEOUT));
    let mut end = QuitListener {
        signals: Signals::install()?,
        keys: spawn_key_reader(),
    };
    let failed = |error: io::Error| Failure::io("the terminal", &error);
    let _screen = TerminalGuard::open().map_err(failed)?;
    loop {
        let text = tokio::select! {
            biased;
            () = end.wait_for_quit() => return Ok(()),
            overview = client.get_overview(&options) => match overview {
                Ok(overview) => view::overview_text(&overview),
                Err(error) => format!("The cluster does not respond: {error}"),
            },
        };
        draw(&text).map_err(failed)?;
        tokio::select! {
            biased;
            () = end.wait_for_quit() => return Ok(()),
            () = tokio::time::sleep(top.interval) => {}
        }
    }
}

/// The terminal while this command uses it. Dropping this value restores the terminal.
struct TerminalGuard;

impl TerminalGuard {
    fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = TerminalGuard;
        execute!(io::stdout(), EnterAlternateScreen, cursor::Hide)?;
        Ok(screen)
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // Ignore errors, because the terminal may have been closed.
        let _ = execute!(io::stdout(), cursor::Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

/// Draws as much of the text as fits on the screen.
fn draw(text: &str) -> io::Result<()> {
    let (columns, rows) = terminal::size()?;
    let mut out = io::stdout().lock();
    for (row, line) in (0..rows).zip(text.lines()) {
        let line: String = line.chars().take(columns.into()).collect();
        queue!(
            out,
            cursor::MoveTo(0, row),
            Clear(ClearType::CurrentLine),
            Print(line)
        )?;
    }
    let drawn = u16::try_from(text.lines().count()).unwrap_or(rows);
    if drawn < rows {
        queue!(out, cursor::MoveTo(0, drawn), Clear(ClearType::FromCursorDown))?;
    }
    out.flush()
}

/// The signals and key presses that end the command.
struct QuitListener {
    signals: Signals,
    keys: mpsc::Receiver<Event>,
}

impl QuitListener {
    /// Waits until the user quits, or the terminal is closed.
    async fn wait_for_quit(&mut self) {
        loop {
            tokio::select! {
                biased;
                _ = self.signals.next() => return,
                event = self.keys.recv() => match event {
                    Some(event) if !is_quit_key(&event) => {}
                    _ => return,
                },
            }
        }
    }
}

/// Whether an event ends the command: q, Escape or Ctrl-C. The terminal sends no signal for Ctrl-C
/// while the command reads single keys.
fn is_quit_key(event: &Event) -> bool {
    let Event::Key(key) = event else { return false };
    match key.code {
        KeyCode::Char('q') | KeyCode::Esc => true,
        KeyCode::Char('c') => key.modifiers.contains(KeyModifiers::CONTROL),
        _ => false,
    }
}

/// Starts a thread that forwards key presses, because reading them blocks.
fn spawn_key_reader() -> mpsc::Receiver<Event> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if sender.blocking_send(event).is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use crossterm::event::KeyEvent;

    use super::*;

    #[test]
    fn some_keys_end_the_command() {
        let key = |code, modifiers| Event::Key(KeyEvent::new(code, modifiers));
        assert!(is_quit_key(&key(KeyCode::Char('q'), KeyModifiers::NONE)));
        assert!(is_quit_key(&key(KeyCode::Char('c'), KeyModifiers::CONTROL)));
        assert!(!is_quit_key(&key(KeyCode::Char('c'), KeyModifiers::NONE)));
        assert!(!is_quit_key(&Event::Resize(80, 25)));
    }

    #[test]
    fn updates_are_not_too_frequent() {
        assert_eq!(parse_interval("2s"), Ok(Duration::from_secs(2)));
        assert!(parse_interval("0s").is_err());
    }
}
