//! Takes a backup, or resumes one: scans each partition that has no file yet, and then writes the manifest.

use std::path::Path;

use super::directory::Directory;
use super::file::Reader;
use super::jobs::Jobs;
use super::manifest::{FORMAT_VERSION, FileSummary, Hex, KeyspaceSummary, Level, Manifest, file_name};
use super::scan::scan_partition;
use super::session::Session;
use super::verify::read_to_end;
use super::{advise, failure};
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::store::error_reply::printable;
use crate::store::transfer::cluster::Cluster;
use crate::store::transfer::identity::Resumption;

/// A finished backup.
pub(super) struct Created {
    pub(super) manifest: Manifest,
    /// The number of files that an earlier attempt wrote.
    pub(super) resumed_files: usize,
}

pub(super) fn create(
    console: &Console,
    jobs: &Jobs,
    sessions: &mut [Session<'_>],
    path: &Path,
    level: Level,
) -> Result<Created, Failure> {
    let cluster = sessions[0].cluster;
    if !cluster.layout.reads_all_keys {
        let cause = failure(Exit::Permission, "this user may not read all keys, so the backup would be incomplete");
        return Err(advise(cause, "Log in as a user with read = [\"\"] in the nodes' auth.users_file"));
    }
    let (directory, unfinished) = Directory::open(path)?;
    let mut manifest = match unfinished {
        Some(unfinished) => resume(console, jobs, cluster, &directory, unfinished, level)?,
        None => Manifest {
            format: FORMAT_VERSION,
            id: Hex(getrandom::u64().or_exit(Exit::Io)?),
            started_ms: sessions[0].now_ms()?,
            level,
            cluster: cluster.layout.summary.clone(),
            incarnations: cluster.incarnations.clone(),
            pages_checked: true,
            survivor: None,
            keyspaces: Vec::new(),
            files: Vec::new(),
        },
    };
    manifest.level = manifest.level.min(level);
    directory.begin(&manifest)?;

    let (id, partitions) = (manifest.id, 0..manifest.cluster.partitions);
    let files = jobs.run((console, "partitions saved"), sessions, partitions, |session, partition| {
        match path.join(file_name(partition)).symlink_metadata() {
            Ok(_) => Ok((reread(jobs, path, id, partition)?, true)),
            Err(_) => Ok((save(session, &directory, id, partition, level)?, false)),
        }
    });
    // A keyspace may have been added during the backup.
    let files = files.and_then(|files| sessions[0].refresh().map(|()| files));
    let files = files.map_err(|cause| explain(cause, &sessions[0], level))?;
    manifest.keyspaces = sessions[0].layout.keyspaces.iter().map(KeyspaceSummary::of).collect();
    let resumed_files = files.iter().filter(|(_, is_resumed)| *is_resumed).count();
    manifest.files = files.into_iter().map(|(file, _)| file).collect();
    directory.finish(&manifest)?;
    Ok(Created { manifest, resumed_files })
}

fn resume(
    console: &Console,
    jobs: &Jobs,
    cluster: &Cluster,
    directory: &Directory,
    unfinished: Manifest,
    level: Level,
) -> Result<Manifest, Failure> {
    let path = &directory.path;
    if unfinished.survivor.is_some() {
        return Err(Failure::usage(format!(
            "{}: it holds an unfinished backup with --survivor; nothing was written; choose another --out",
            path.display()
        )));
    }

    let shown = path.display();
    let doubt = (!unfinished.pages_checked).then_some("release 0.2.0 wrote them and may have omitted keys");
    let doubt = doubt.or((unfinished.level < level).then_some("they were read at a lower --level"));
    match cluster.identity().resumption(Some(&unfinished.identity()), doubt) {
        Resumption::Continue => {
            console.note(format_args!("resuming the backup in {shown}; its finished files are kept as they are"));
            return Ok(unfinished);
        }
        Resumption::StartOver(reason) => {
            console.note(format_args!("resuming the backup in {shown}; its files are saved again, because {reason}"));
        }
        Resumption::OtherCluster => {
            return Err(Failure::usage(format!(
                "{shown}: it holds an unfinished backup of another cluster, named {}; nothing was written; check \
                 --addr, or choose another --out",
                printable(&unfinished.cluster.name)
            )));
        }
    }

    let has_file = |partition: &u16| path.join(file_name(*partition)).symlink_metadata().is_ok();
    let written: Vec<u16> = (0..unfinished.cluster.partitions).filter(has_file).collect();
    written.iter().try_for_each(|partition| reread(jobs, path, unfinished.id, *partition).map(drop))?;
    directory.remove(written.into_iter().map(file_name))?;
    Ok(Manifest { pages_checked: true, level, ..unfinished })
}

fn save(
    session: &mut Session<'_>,
    directory: &Directory,
    id: Hex,
    partition: u16,
    level: Level,
) -> Result<FileSummary, Failure> {
    let scan =
        directory.save(id, partition, |push| scan_partition(session, partition, Some(level), |page| push(&page)));
    scan.map(|(summary, ())| summary)
}

/// Checks a file of an earlier attempt. A bad one is not replaced, because it may not be this backup's.
fn reread(jobs: &Jobs, path: &Path, id: Hex, partition: u16) -> Result<FileSummary, Failure> {
    let read = Reader::open(path, id, partition).and_then(|mut reader| read_to_end(&mut reader, jobs, |_| Ok(())));
    read.map_err(|cause| match cause.exit {
        Exit::Violation => advise(cause, "Move that file away, so that its partition is saved again"),
        _ => cause,
    })
}

/// Adds the next steps to the failure of an unfinished backup.
fn explain(cause: Failure, session: &Session<'_>, level: Level) -> Failure {
    let weaker = match level {
        Level::All => Some(Level::Quorum),
        Level::Quorum => Some(Level::One),
        Level::One => None,
    };
    let cause = match weaker.filter(|_| cause.exit == Exit::Temporary) {
        Some(weaker) => {
            let down = session.layout.members.iter().filter(|member| !member.is_up);
            let down = printable(&down.map(|member| &member.name[..]).collect::<Vec<_>>().join(", "));
            let state =
                if down.is_empty() { "see `quorate cluster status`".to_owned() } else { format!("down: {down}") };
            let advice = format!(
                "Too few replicas answer for --level {} ({state}). Bring them back, or continue with --level {}, which {}",
                level.name(),
                weaker.name(),
                weaker.risk().expect("only the level `all` has no risk"),
            );
            advise(cause, advice)
        }
        None => cause,
    };
    let cause = match cause.exit {
        Exit::Temporary if level < Level::All => advise(
            cause,
            "Register and chain keyspaces need a majority at every level. If none will return, stop a surviving node and \
             save its keys with --survivor DATA_DIR and another --out",
        ),
        _ => cause,
    };
    advise(cause, "The backup is unfinished; run the command again to resume it")
}
