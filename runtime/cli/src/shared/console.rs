//! Console output: results go to stdout, progress and diagnostics to stderr.
//!
//! Colour is selected by `--color`, then `NO_COLOR`, then `CLICOLOR_FORCE`, then by whether the stream is a terminal.
//! The progress bar appears only on a terminal; otherwise a progress line is printed every ten seconds.

use std::fmt::{Display, Write as _};
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anstyle::{AnsiColor, Style};
use clap::{Args, ValueEnum};
use console::Term;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle, TermLike};
use quorate_console::stderr;

use super::escape::{escape_json, escape_lines};
use super::exit::{Exit, Failure, OrExit};

/// Flags shared by all commands.
#[derive(Args, Clone, Debug)]
pub(crate) struct Globals {
    /// Output format for the result on stdout
    #[arg(long, global = true, value_enum, default_value_t = Format::Text, help_heading = "Global options")]
    pub(crate) format: Format,
    /// Suppress progress and notes
    #[arg(short, long, global = true, conflicts_with = "verbose", help_heading = "Global options")]
    pub(crate) quiet: bool,
    /// Print more detail; repeat for even more
    #[arg(short, long, global = true, action = clap::ArgAction::Count, help_heading = "Global options")]
    pub(crate) verbose: u8,
    /// When to use colour; auto respects NO_COLOR and CLICOLOR_FORCE
    #[arg(long, global = true, value_enum, default_value_t = When::Auto, value_name = "WHEN", help_heading = "Global options")]
    pub(crate) color: When,
    /// Disable the progress bar (implied if stderr is not a terminal or CI=true)
    #[arg(long, global = true, help_heading = "Global options")]
    pub(crate) no_progress: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text
    Text,
    /// One JSON document
    Json,
    /// One JSON object per line, printed as events occur
    Jsonl,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum When {
    Auto,
    Always,
    Never,
}

/// The optional file that receives the result instead of stdout.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ResultFile {
    /// Write the result to FILE instead of stdout
    #[arg(short, long = "output", value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

/// A command's stdout and stderr, with their output settings.
#[derive(Debug)]
pub(crate) struct Console {
    pub(crate) format: Format,
    pub(crate) quiet: bool,
    pub(crate) verbose: u8,
    show_bar: bool,
    stdout_color: bool,
    stderr_color: bool,
}

impl Console {
    pub(crate) fn new(globals: &Globals) -> Self {
        let ci = std::env::var("CI").is_ok_and(|ci| ci == "true" || ci == "1");
        Console {
            format: globals.format,
            quiet: globals.quiet,
            verbose: globals.verbose,
            show_bar: !globals.no_progress && !ci && !globals.quiet && io::stderr().is_terminal(),
            stdout_color: is_colored(globals.color, io::stdout().is_terminal()),
            stderr_color: is_colored(globals.color, io::stderr().is_terminal()),
        }
    }

    /// Refuses another `--format` beside `flag`. Clap checks no conflict with a global flag that precedes the command.
    pub(crate) fn require_text(&self, flag: &str) -> Result<(), Failure> {
        match self.format {
            Format::Text => Ok(()),
            Format::Json | Format::Jsonl => Err(Failure::usage(format!("{flag} prints only text; remove --format"))),
        }
    }

    /// Prints an informational note to stderr, unless `--quiet` is set.
    pub(crate) fn note(&self, line: impl Display) {
        if !self.quiet {
            print_stderr(format_args!("{line}\n"));
        }
    }

    /// Prints a warning or an error to stderr, even with `--quiet`.
    pub(crate) fn print_diagnostic(&self, label: &str, line: impl Display) {
        let line = escape_lines(&line.to_string());
        print_stderr(format_args!("{}: {line}\n", paint(self.stderr_color, label, AnsiColor::Red)));
    }

    /// Colours the verdict at the start of a stdout line, such as `OK` in green and `FAIL` in red.
    pub(crate) fn color_verdict(&self, line: &str) -> String {
        let color = match line.split(' ').next() {
            Some("OK") => AnsiColor::Green,
            Some("UNKNOWN" | "DEGRADED") => AnsiColor::Yellow,
            Some("FAIL" | "NONDETERMINISTIC") => AnsiColor::Red,
            Some(_) | None => return line.to_string(),
        };
        let (word, rest) = line.split_at(line.find(' ').unwrap_or(line.len()));
        format!("{}{rest}", paint(self.stdout_color, word, color))
    }

    /// Opens the writer for the result: the output file, or stdout.
    pub(crate) fn result_writer(&self, file: &ResultFile) -> Result<Box<dyn Write>, Failure> {
        match &file.output {
            Some(path) => create(path),
            None => Ok(Box::new(BufWriter::new(io::stdout().lock()))),
        }
    }

    /// Like [`Self::result_writer`], but the writer can be shared between threads.
    pub(crate) fn shared_result_writer(&self, file: &ResultFile) -> Result<Box<dyn Write + Send>, Failure> {
        match &file.output {
            Some(path) => Ok(Box::new(open(path)?)),
            None => Ok(Box::new(io::stdout())),
        }
    }

    /// Writes a complete result to the output file or stdout.
    pub(crate) fn print(&self, file: &ResultFile, text: &str) -> Result<(), Failure> {
        let text = if self.format == Format::Text { text } else { &escape_json(text) };
        let mut out = self.result_writer(file)?;
        ignore_broken_pipe(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
    }

    /// Creates a progress indicator for `length` units of work.
    pub(crate) fn progress(&self, length: u64, unit: &'static str) -> Progress {
        let bar = if self.show_bar { ProgressBar::new(length) } else { ProgressBar::hidden() };
        if self.show_bar {
            bar.set_draw_target(ProgressDrawTarget::term_like_with_hz(Box::new(Terminal::default()), 10));
            let style = ProgressStyle::with_template(" {prefix} {bar:20} {pos}/{len}  {elapsed}  {msg}");
            bar.set_style(style.expect("the progress bar template is valid").progress_chars("██░"));
            bar.set_prefix(unit);
        }
        let plain = !self.show_bar && !self.quiet;
        Progress { bar, plain, unit, length, started: Instant::now(), next_line: PLAIN_INTERVAL }
    }
}

/// Interval between progress lines when there is no progress bar.
const PLAIN_INTERVAL: Duration = Duration::from_secs(10);

/// A progress indicator: a bar on a terminal, periodic lines otherwise.
#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    plain: bool,
    unit: &'static str,
    length: u64,
    started: Instant,
    next_line: Duration,
}

impl Progress {
    /// Sets the number of completed units. `message` supplies additional detail.
    pub(crate) fn update(&mut self, done: u64, message: impl FnOnce() -> String) {
        if !self.plain {
            self.bar.set_position(done);
            return self.bar.set_message(message());
        }
        let elapsed = self.started.elapsed();
        if elapsed >= self.next_line {
            self.next_line = elapsed + PLAIN_INTERVAL;
            let (unit, length, elapsed) = (self.unit, self.length, crate::shared::units::format_duration(elapsed));
            print_stderr(format_args!("{unit} {done}/{length}  {elapsed}  {}\n", message()));
        }
    }

    /// Runs `print` with the bar hidden, so that its output appears above the bar.
    pub(crate) fn print_above(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    pub(crate) fn end(self) {
        self.bar.finish_and_clear();
    }
}

/// Prints text verbatim to stderr. A closed or stalled reader causes no error and does not hold up the command.
pub(crate) fn print_stderr(text: impl Display) {
    stderr::stderr().write_and_flush(text.to_string());
}

/// Prints one line to stdout, for a command that continues after its reader has exited (`| head`).
pub(crate) fn print_line(line: impl Display) {
    // Ignore the error here: writing the final result reports any failure.
    let _ = writeln!(io::stdout().lock(), "{line}");
}

/// The progress bar's terminal. It writes through the stderr queue, so a paused terminal (Ctrl-S) does not block the
/// command.
#[derive(Debug, Default)]
struct Terminal {
    buffer: Mutex<String>,
}

impl Terminal {
    fn append(&self, text: impl Display) -> io::Result<()> {
        write!(self.buffer.lock().unwrap_or_else(PoisonError::into_inner), "{text}").map_err(io::Error::other)
    }

    /// Moves the cursor by `count` cells: `A` up, `B` down, `C` right, `D` left.
    fn move_cursor(&self, count: usize, direction: char) -> io::Result<()> {
        if count == 0 { Ok(()) } else { self.append(format_args!("\x1b[{count}{direction}")) }
    }
}

impl TermLike for Terminal {
    fn width(&self) -> u16 {
        Term::stderr().size().1
    }
    fn move_cursor_up(&self, lines: usize) -> io::Result<()> {
        self.move_cursor(lines, 'A')
    }
    fn move_cursor_down(&self, lines: usize) -> io::Result<()> {
        self.move_cursor(lines, 'B')
    }
    fn move_cursor_right(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'C')
    }
    fn move_cursor_left(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'D')
    }
    fn write_line(&self, line: &str) -> io::Result<()> {
        self.append(format_args!("{line}\n"))
    }
    fn write_str(&self, text: &str) -> io::Result<()> {
        self.append(text)
    }
    fn clear_line(&self) -> io::Result<()> {
        self.append("\r\x1b[2K")
    }
    fn flush(&self) -> io::Result<()> {
        let buffered = std::mem::take(&mut *self.buffer.lock().unwrap_or_else(PoisonError::into_inner));
        stderr::stderr().push(buffered.into_bytes());
        Ok(())
    }
}

/// Creates an output file and its parent directories.
pub(crate) fn create(path: &Path) -> Result<Box<dyn Write>, Failure> {
    Ok(Box::new(open(path)?))
}

fn open(path: &Path) -> Result<BufWriter<File>, Failure> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.map_or(Ok(()), std::fs::create_dir_all).or_exit(Exit::Io)?;
    let file = File::create(path).map_err(|error| anyhow::anyhow!("{}: {error}", path.display())).or_exit(Exit::Io)?;
    Ok(BufWriter::new(file))
}

/// Converts a write result into a command result. A closed pipe (`| head`) is not an error.
pub(crate) fn ignore_broken_pipe(written: io::Result<()>) -> Result<(), Failure> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.or_exit(Exit::Io),
    }
}

fn is_colored(when: When, is_terminal: bool) -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    match when {
        When::Always => true,
        When::Never => false,
        When::Auto if is_set("NO_COLOR") => false,
        When::Auto if std::env::var("CLICOLOR_FORCE").is_ok_and(|force| !force.is_empty() && force != "0") => true,
        When::Auto => is_terminal && std::env::var("TERM").map_or(true, |term| term != "dumb"),
    }
}

fn paint(colored: bool, text: &str, color: AnsiColor) -> String {
    let style = Style::new().bold().fg_color(Some(color.into()));
    if colored { format!("{style}{text}{style:#}") } else { text.to_string() }
}
