//! Bit rot: flips one bit in one data file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::{Rng, RngExt};

/// The location of a bit to flip, and the original value of its byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BitFlip {
    pub(super) file: PathBuf,
    pub(super) byte: u64,
    original: u8,
    bit: u8,
}

/// Maximum number of attempts to find a nonzero byte. Most of a log's newest segment is still empty.
const ATTEMPTS_MAX: u32 = 64;

impl BitFlip {
    /// Picks a random bit of a nonzero byte in a file under `folder`. Returns `None` if no written data is found.
    pub(super) fn generate(folder: &Path, rng: &mut impl Rng) -> io::Result<Option<Self>> {
        let mut files = Vec::new();
        collect(folder, &mut files)?;
        files.sort();
        for _ in 0..ATTEMPTS_MAX {
            let Some((file, length)) = files.get(rng.random_range(0..files.len().max(1))) else { return Ok(None) };
            let (byte, bit) = (rng.random_range(0..*length), rng.random_range(0..8));
            // A running node may delete files at any time.
            let original = read(file, byte).unwrap_or(0);
            if original != 0 {
                return Ok(Some(BitFlip { file: file.clone(), byte, original, bit }));
            }
        }
        Ok(None)
    }

    pub(super) fn apply(&self) -> io::Result<()> {
        self.write(self.original ^ (1 << self.bit))
    }

    /// Restores the original byte. Does nothing if the file has been deleted or rewritten.
    pub(super) fn revert(&self) -> io::Result<()> {
        match read(&self.file, self.byte) {
            Ok(current) if current == self.original ^ (1 << self.bit) => self.write(self.original),
            _ => Ok(()),
        }
    }

    fn write(&self, byte: u8) -> io::Result<()> {
        File::options().write(true).open(&self.file)?.write_all_at(&[byte], self.byte)
    }
}

fn read(file: &Path, at: u64) -> io::Result<u8> {
    let mut byte = [0];
    File::open(file)?.read_exact_at(&mut byte, at)?;
    Ok(byte[0])
}

/// Collects every non-empty file under `folder`, with its length.
fn collect(folder: &Path, files: &mut Vec<(PathBuf, u64)>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // A running node may delete files at any time.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            collect(&entry.path(), files)?;
        } else if metadata.len() > 0 {
            files.push((entry.path(), metadata.len()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    #[test]
    fn bit_is_flipped_in_written_data_and_can_be_reverted() {
        let folder = tempfile::tempdir().unwrap();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        assert_eq!(
            BitFlip::generate(folder.path(), &mut rng).unwrap(),
            None,
            "an empty directory has nothing to corrupt"
        );
        let (subdirectory, mut content) = (folder.path().join("log"), vec![0; 64]);
        content[3..8].fill(0xff);
        fs::create_dir(&subdirectory).unwrap();
        fs::write(subdirectory.join("1"), &content).unwrap();
        let flip =
            BitFlip::generate(folder.path(), &mut rng).unwrap().expect("64 attempts find a nonzero byte in 64 bytes");
        flip.apply().unwrap();
        let changed = fs::read(subdirectory.join("1")).unwrap();
        let ones = |bytes: &[u8]| bytes.iter().map(|byte| byte.count_ones()).sum::<u32>();
        assert_eq!(ones(&changed) + 1, ones(&content));
        flip.revert().unwrap();
        assert_eq!(fs::read(subdirectory.join("1")).unwrap(), content);
        fs::write(subdirectory.join("1"), [1; 64]).unwrap();
        flip.revert().unwrap();
        assert_eq!(fs::read(subdirectory.join("1")).unwrap(), [1; 64], "a rewritten file is left unchanged");
        fs::remove_file(subdirectory.join("1")).unwrap();
        flip.revert().expect("a deleted file needs no restoring");
    }
}
