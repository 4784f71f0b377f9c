//! The manifest: a JSON document that describes a backup and lists its files.
//!
//! Its last field is a checksum of all bytes before that field's value. An unfinished backup has the same document
//! under another name, without files.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{damaged, io_failure};
use crate::shared::exit::Failure;
use crate::store::transfer::identity::{ClusterSummary, Identity};
use crate::store::transfer::layout::Keyspace;

/// The version of the manifest and of the partition files.
pub(super) const FORMAT_VERSION: u32 = 1;
pub(super) const MANIFEST: &str = "manifest.json";
pub(super) const UNFINISHED: &str = "unfinished.json";
/// Several times the size of a manifest with the largest number of partitions.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// A random number, repeated in the header of each file.
    pub(super) id: Hex,
    /// When the first attempt began, in Unix milliseconds on a node's clock.
    pub(super) started_ms: u64,
    /// The weakest level at which any attempt read.
    pub(super) level: Level,
    pub(super) cluster: ClusterSummary,
    /// Incarnations that have belonged to the cluster. They are random, so they tell apart clusters that were
    /// bootstrapped from the same configuration.
    pub(super) incarnations: Vec<String>,
    /// Whether each page was checked to be complete and from that cluster. Release 0.2.0 checks only each connection.
    #[serde(default)]
    pub(super) pages_checked: bool,
    /// Set if the backup was read from one member's data directory, and not from the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) survivor: Option<Survivor>,
    pub(super) keyspaces: Vec<KeyspaceSummary>,
    /// One file for each partition, in order.
    pub(super) files: Vec<FileSummary>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Survivor {
    /// The member's id.
    pub(super) node: u32,
    /// The partitions of which it had no readable, in-sync replica in some keyspace.
    pub(super) incomplete_partitions: Vec<u16>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeyspaceSummary {
    /// The prefix, with ASCII escapes for quotes, backslashes and bytes that are not printable.
    pub(super) prefix: String,
    pub(super) mode: String,
    pub(super) replicas: u8,
    pub(super) sloppy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileSummary {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) keys: u64,
    /// The XXH3 hash of the whole file.
    pub(super) checksum: Hex,
}

/// The replicas that a backup reads, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// One replica; may miss any recent write
    One,
    /// A majority; may miss writes that were acknowledged by less than a majority
    Quorum,
    /// Every replica; waits for nodes that are down
    All,
}

/// A 64-bit number that is written as 16 hexadecimal digits, because many JSON parsers would round it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Hex(pub(super) u64);

impl Manifest {
    /// Reads the manifest of a finished backup, and checks its list of files.
    pub(super) fn of_finished(directory: &Path) -> Result<Self, Failure> {
        if directory.extension().is_some_and(|extension| extension == "rdb") && directory.is_file() {
            let advice =
                "a Redis dump is not a backup; load it into redis-server, and copy its keys with quorate import";
            return Err(io_failure(directory, std::io::Error::other(advice)));
        }
        fs::read_dir(directory).map_err(|error| io_failure(directory, error))?;
        let path = directory.join(MANIFEST);
        let Some(manifest) = Self::read(&path)? else {
            return Err(match directory.join(UNFINISHED).exists() {
                true => damaged(directory, "the backup is unfinished; run `quorate backup` again to resume it"),
                false => damaged(&path, "the file is missing, so this is not a complete backup"),
            });
        };
        let (files, partitions) = (manifest.files.len(), manifest.cluster.partitions);
        if files != usize::from(partitions) || files == 0 {
            return Err(damaged(&path, format!("it lists {files} files for {partitions} partitions")));
        }
        // Paths are never taken from the manifest, so it cannot lead outside the directory.
        if let Some((at, file)) = (0..partitions).zip(&manifest.files).find(|(at, file)| file.name != file_name(*at)) {
            return Err(damaged(&path, format!("it names {:?} where {} is expected", file.name, file_name(at))));
        }
        Ok(manifest)
    }

    /// Reads a manifest. Returns `None` if the file does not exist.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, Failure> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u64,
        }

        let Some(file) = open_regular(path)? else { return Ok(None) };
        let mut text = Vec::new();
        file.take(MANIFEST_BYTES_MAX).read_to_end(&mut text).map_err(|error| io_failure(path, error))?;
        let invalid = |error: serde_json::Error| damaged(path, format!("this is not a valid manifest: {error}"));
        let Versioned { format } = serde_json::from_slice(&text).map_err(invalid)?;
        if format > u64::from(FORMAT_VERSION) {
            return Err(Failure::usage(format!(
                "{}: the backup has format {format}, but this build reads only format {FORMAT_VERSION}; use a newer \
                 release of quorate",
                path.display()
            )));
        }
        let (body, end) = text.split_at(text.len().saturating_sub(checksum_suffix(b"").len()));
        if end != checksum_suffix(body).as_bytes() {
            return Err(damaged(path, "the checksum does not match; the file was edited or is corrupt"));
        }
        serde_json::from_slice(&text).map(Some).map_err(invalid)
    }

    pub(super) fn to_text(&self) -> String {
        let json = serde_json::to_string_pretty(self).expect("a manifest is plain data");
        let body = format!("{},\n  \"checksum\": \"", json.strip_suffix("\n}").expect("a manifest is an object"));
        format!("{body}{}", checksum_suffix(body.as_bytes()))
    }

    /// Returns the cluster from which the backup was read.
    pub(super) fn identity(&self) -> Identity {
        Identity { summary: self.cluster.clone(), incarnations: self.incarnations.clone() }
    }

    /// Describes the writes that the backup may lack, unless it was read from all replicas.
    pub(super) fn risk(&self) -> Option<String> {
        match &self.survivor {
            Some(survivor) => Some(survivor.risk(self.cluster.partitions)),
            None => Some(format!("this backup was read at level {}, so it {}", self.level.name(), self.level.risk()?)),
        }
    }

    pub(super) fn keys(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.keys))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }
}

impl Survivor {
    /// Describes what a backup with this number of `partitions` may lack.
    fn risk(&self, partitions: u16) -> String {
        let risk = format!(
            "this backup was read from the disk of member {} alone, so in any keyspace it may miss acknowledged writes \
             and deletes, or have writes that were never acknowledged",
            self.node
        );
        match self.incomplete_partitions.len() {
            0 => risk,
            count => format!(
                "{risk}; {count} of {partitions} partitions are incomplete, because the member had no readable, \
                 in-sync replica of them"
            ),
        }
    }
}

impl KeyspaceSummary {
    pub(super) fn of(keyspace: &Keyspace) -> Self {
        Self {
            prefix: keyspace.prefix.escape_ascii().to_string(),
            mode: keyspace.mode.rules().name.to_owned(),
            replicas: keyspace.replicas,
            sloppy: keyspace.is_sloppy,
        }
    }
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
        }
    }

    /// Describes the acknowledged writes that a backup at this level may lack.
    pub(super) fn risk(self) -> Option<&'static str> {
        match self {
            Self::One => Some("may miss any write or delete that had not reached every replica"),
            Self::Quorum => Some(
                "may miss writes and deletes that less than a majority of the replicas acknowledged (w = 1, local \
                 levels, sloppy quorums)",
            ),
            Self::All => None,
        }
    }
}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Hex> for String {
    fn from(number: Hex) -> Self {
        number.to_string()
    }
}

impl TryFrom<String> for Hex {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

pub(super) fn file_name(partition: u16) -> String {
    format!("partition-{partition:05}.qbk")
}

/// Opens a file of a backup, or returns `None` if it does not exist. Refuses links, which could lead outside the
/// directory, and pipes, which could block.
pub(super) fn open_regular(path: &Path) -> Result<Option<File>, Failure> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_file() => File::open(path).map(Some).map_err(|error| io_failure(path, error)),
        Ok(_) => Err(damaged(path, "this is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_failure(path, error)),
    }
}

/// Returns the bytes with which a manifest that starts with `body` must end.
fn checksum_suffix(body: &[u8]) -> String {
    format!("{}\"\n}}\n", Hex(xxh3_64(body)))
}
