//! Runs this executable again, for commands that spawn or restart it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs, io};

/// Returns a command that runs this executable, still without arguments of its own. If the file has since been replaced,
/// for example by a build, it runs the image of this process.
pub(crate) fn command() -> io::Result<Command> {
    let path = env::current_exe()?;
    let running = PathBuf::from("/proc/self/exe");
    let mut command = Command::new(if !path.exists() && running.exists() { running } else { path });

    // After `ld.so [OPTION]... quorate ARGUMENT...`, the image is the dynamic loader. It hides its own arguments from the
    // program, but the kernel still lists them. Systems without this file have no such command.
    let command_line = fs::read("/proc/self/cmdline").unwrap_or_default();
    let words: Vec<&[u8]> = command_line.strip_suffix(&[0]).unwrap_or_default().split(|byte| *byte == 0).collect();
    let hidden = words.len().saturating_sub(env::args_os().len());
    command.args(words[1..=hidden].iter().map(|word| OsStr::from_bytes(word)));
    Ok(command)
}
