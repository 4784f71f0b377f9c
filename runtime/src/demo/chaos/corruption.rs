//! One bit of one file: what a disk does to data that lies still.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::{Rng, RngExt};

/// A bit that is to be turned over, and what the byte was that it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flip {
    pub(super) file: PathBuf,
    pub(super) byte: u64,
    was: u8,
    bit: u8,
}

/// How often a place is drawn anew because nothing is written there: most of a log's newest segment is still empty.
const DRAWS: u32 = 64;

impl Flip {
    /// Draws a bit of a file below `folder`. `None` where nothing was written yet.
    pub(super) fn draw(folder: &Path, rng: &mut impl Rng) -> io::Result<Option<Self>> {
        let mut files = Vec::new();
        collect(folder, &mut files)?;
        files.sort();
        for _ in 0..DRAWS {
            let Some((file, length)) = files.get(rng.random_range(0..files.len().max(1))) else { return Ok(None) };
            let (byte, bit) = (rng.random_range(0..*length), rng.random_range(0..8));
            // A running node deletes files at any moment.
            let was = read(file, byte).unwrap_or(0);
            if was != 0 {
                return Ok(Some(Flip { file: file.clone(), byte, was, bit }));
            }
        }
        Ok(None)
    }

    pub(super) fn turn(&self) -> io::Result<()> {
        self.write(self.was ^ (1 << self.bit))
    }

    /// The file is as it was. One that is gone, or was written anew, stays as it is.
    pub(super) fn turn_back(&self) -> io::Result<()> {
        match read(&self.file, self.byte) {
            Ok(now) if now == self.was ^ (1 << self.bit) => self.write(self.was),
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

/// Every file that holds something, and its length.
fn collect(folder: &Path, files: &mut Vec<(PathBuf, u64)>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // A running node deletes files at any moment.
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
    fn a_bit_is_flipped_where_something_stands_and_can_be_turned_back() {
        let folder = tempfile::tempdir().unwrap();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        assert_eq!(Flip::draw(folder.path(), &mut rng).unwrap(), None, "nothing to harm");
        let (below, mut content) = (folder.path().join("log"), vec![0; 64]);
        content[3..8].fill(0xff);
        fs::create_dir(&below).unwrap();
        fs::write(below.join("1"), &content).unwrap();
        let flip = Flip::draw(folder.path(), &mut rng).unwrap().expect("sixty-four draws of sixty-four bytes");
        flip.turn().unwrap();
        let changed = fs::read(below.join("1")).unwrap();
        let ones = |bytes: &[u8]| bytes.iter().map(|byte| byte.count_ones()).sum::<u32>();
        assert_eq!(ones(&changed) + 1, ones(&content));
        flip.turn_back().unwrap();
        assert_eq!(fs::read(below.join("1")).unwrap(), content);
        fs::write(below.join("1"), [1; 64]).unwrap();
        flip.turn_back().unwrap();
        assert_eq!(fs::read(below.join("1")).unwrap(), [1; 64], "something else stands there now");
        fs::remove_file(below.join("1")).unwrap();
        flip.turn_back().expect("there is nothing to mend");
    }
}
