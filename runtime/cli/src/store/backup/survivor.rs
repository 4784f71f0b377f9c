//! Takes a backup from the data directory of one stopped member, when too few are left to serve a scan.
//!
//! No other replica is compared, so the manifest is marked, and lists the partitions that the member lacks in part or
//! entirely. A repeated attempt writes every file again, because the node may have run in between.

use std::path::Path;

use quorate_core::types::id::PartitionId;
use quorate_core::types::version::{Content, Hlc, Record};
use quorate_storage::StartError;
use quorate_storage::StoredReplicas;
use quorate_storage::disk::DirectoryError;

use super::directory::Directory;
use super::entry::{Entry, Value};
use super::jobs::Jobs;
use super::manifest::{FORMAT_VERSION, FileSummary, Hex, KeyspaceSummary, Level, Manifest, Survivor};
use super::{advise, failure, io_failure};
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::store::transfer::identity::{ClusterSummary, Resumption};
use crate::store::transfer::layout::Keyspace;

pub(super) fn create(console: &Console, data_dir: &Path, out: &Path) -> Result<Manifest, Failure> {
    let replicas = open(data_dir)?;
    let mut manifest = describe(&replicas)?;
    let (directory, unfinished) = Directory::open(out)?;
    let is_foreign = |earlier: Manifest| {
        earlier.survivor.is_none()
            || manifest.identity().resumption(Some(&earlier.identity()), None) == Resumption::OtherCluster
    };
    if unfinished.is_some_and(is_foreign) {
        return Err(Failure::usage(format!(
            "{}: it holds an unfinished backup from another source; nothing was written; choose another --out",
            out.display()
        )));
    }
    directory.begin(&manifest)?;
    let (jobs, partitions, node) = (Jobs::new()?, 0..manifest.cluster.partitions, replicas.identity.me.0);
    let files = jobs.run((console, "partitions saved"), &mut [replicas], partitions.clone(), |replicas, partition| {
        save(replicas, &jobs, &directory, manifest.id, partition)
    });
    let files = files.map_err(|cause| advise(cause, "The backup is unfinished; run the command again"))?;
    let incomplete = partitions.zip(&files).filter(|(_, (_, is_complete))| !is_complete);
    manifest.survivor = Some(Survivor { node, incomplete_partitions: incomplete.map(|(at, _)| at).collect() });
    manifest.files = files.into_iter().map(|(file, _)| file).collect();
    directory.finish(&manifest)?;
    Ok(manifest)
}

fn open(data_dir: &Path) -> Result<StoredReplicas, Failure> {
    let shown = data_dir.display();
    std::fs::read_dir(data_dir).map_err(|error| io_failure(data_dir, error))?;
    match StoredReplicas::open(data_dir) {
        Ok(Some(replicas)) => Ok(replicas),
        Ok(None) => Err(Failure::usage(format!("{shown}: it has no data of a member; pass the node's node.data_dir"))),
        Err(StartError::Directory(DirectoryError::InUse { .. })) => Err(failure(
            Exit::Temporary,
            format!("{shown}: a node is running on it; nothing was written; stop the node for this backup"),
        )),
        Err(error @ (StartError::Tree { .. } | StartError::Store(_))) => {
            let advice = "Copy the directory and start the node on it once, which repairs what it can. Then try again";
            Err(advise(failure(Exit::Io, error), advice))
        }
        Err(error @ (StartError::Directory(_) | StartError::Thread(_))) => Err(failure(Exit::Io, error)),
    }
}

/// Returns the manifest, without files.
fn describe(StoredReplicas { identity, cluster, .. }: &StoredReplicas) -> Result<Manifest, Failure> {
    let (bootstrap, now) = (cluster.bootstrap(), std::time::UNIX_EPOCH.elapsed().unwrap_or_default());
    let (id, fingerprint) = (Hex(bootstrap.cluster().0).to_string(), Hex(bootstrap.fingerprint()).to_string());
    let keyspaces = cluster.keyspaces().iter().map(|it| {
        KeyspaceSummary::of(&Keyspace {
            prefix: it.prefix.to_vec(),
            mode: it.mode,
            replicas: it.n,
            is_sloppy: it.sloppy,
        })
    });
    Ok(Manifest {
        format: FORMAT_VERSION,
        id: Hex(getrandom::u64().or_exit(Exit::Io)?),
        started_ms: now.as_millis() as u64,
        // A release that does not know the field `survivor` still warns of this level.
        level: Level::One,
        // A data directory has only the hash of the cluster's name.
        cluster: ClusterSummary { name: format!("cluster {id}"), id, fingerprint, partitions: cluster.partitions() },
        incarnations: vec![identity.incarnation.to_string()],
        pages_checked: true,
        survivor: Some(Survivor { node: identity.me.0, incomplete_partitions: Vec::new() }),
        keyspaces: keyspaces.collect(),
        files: Vec::new(),
    })
}

/// Writes the file of a partition. Also returns whether the member had all of it.
fn save(
    replicas: &StoredReplicas,
    jobs: &Jobs,
    directory: &Directory,
    id: Hex,
    partition: u16,
) -> Result<(FileSummary, bool), Failure> {
    directory.save(id, partition, |push| {
        replicas.read_partition(PartitionId(partition), |key, record| {
            jobs.check()?;
            let values = values_of(record);
            if values.is_empty() {
                return Ok(());
            }
            jobs.count_keys(1);
            push(&[Entry { key: key.to_vec(), values }])
        })
    })
}

/// Returns a record's values, newest first. Expired ones are left to the restore, which has the cluster's clock.
fn values_of(record: &Record) -> Vec<Value> {
    let value = |bytes: &[u8], expires_at: Option<Hlc>| Value {
        bytes: bytes.to_vec(),
        expires_ms: expires_at.map(|at| at.expiry_time().as_micros().div_ceil(1_000).max(1)),
    };
    match record {
        Record::Siblings(siblings) => siblings.values().iter().rev().map(|it| value(&it.value, it.ends)).collect(),
        Record::Stamped(versioned) => match &versioned.content {
            Content::Value(bytes) => vec![value(bytes, record.earliest_expiry())],
            Content::Tombstone => Vec::new(),
        },
    }
}
