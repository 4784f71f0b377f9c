//! Decompresses an input, extracts the history from an archive, and decodes it to text.
//!
//! Every layer is read to its end, so that its checksum is verified before there is a verdict.

use std::fmt::Display;
use std::io::{self, Cursor, Read};

use flate2::read::MultiGzDecoder;
use zip::unstable::read::ZipIterable;
use zip::{CompressionMethod, ZipReadOptions};

use super::layers::Layers;
use super::limits::ReadLimits;
use super::zstd::MultiFrameDecoder;
use super::{DETECTION_BYTES, Interrupted, ReadError, folder, jepsen_store, read_whole, text};
use crate::options::{Budget, Options};

/// Maximum number of nested compression and archive layers.
const LAYERS_MAX: usize = 4;

type Input<'a> = Box<dyn Read + 'a>;

/// Reads a whole input as the history readers do: decompressed, extracted from its archive, with UTF-16 converted
/// to UTF-8, and without a byte order mark.
///
/// # Errors
/// Fails if the input cannot be read or unpacked, or if its layers together exceed `bytes_max`.
pub fn read_unpacked(input: impl Read, bytes_max: usize) -> Result<Vec<u8>, ReadError> {
    let budget = Budget { states: u64::MAX, bytes: bytes_max, time: None };
    let mut limits = ReadLimits::new(&Options { budget, ..Options::default() });
    let mut input = unpack(Box::new(input), &mut Layers::default(), &mut limits)?;
    read_whole(&mut input, &mut limits)
}

/// Reads the prefix of an input that is used for format detection.
pub(crate) fn peek(input: &mut Input<'_>) -> Result<Vec<u8>, ReadError> {
    let mut prefix = Vec::new();
    input.by_ref().take(DETECTION_BYTES as u64).read_to_end(&mut prefix)?;
    Ok(prefix)
}

/// Removes all compression and archive layers from `input`, and adds a note for each.
pub(crate) fn unpack<'a>(
    mut input: Input<'a>,
    layers: &mut Layers,
    limits: &mut ReadLimits,
) -> Result<Input<'a>, ReadError> {
    for _ in 0..LAYERS_MAX {
        let prefix = peek(&mut input)?;
        let mut full_input: Input<'a> = Box::new(Cursor::new(prefix.clone()).chain(input));
        let Some(container) = Container::detect(&prefix) else {
            return text::decode(full_input, &prefix, &mut layers.notes);
        };
        input = match container {
            Container::Gzip => Box::new(Decompressor { decoder: MultiGzDecoder::new(full_input), name: "gzip" }),
            Container::Zstd => Box::new(Decompressor { decoder: MultiFrameDecoder::new(full_input), name: "zstd" }),
            Container::Zip | Container::Tar => {
                let bytes = read_whole(&mut full_input, limits)?;
                let extract = if let Container::Zip = container { from_zip } else { from_tar };
                let (name, content) = extract(&bytes, limits)?;
                layers.notes.push(format!("read {name} from the archive"));
                Box::new(Cursor::new(content))
            }
            Container::Unsupported(name) => {
                return Err(ReadError::at(0, format!("the {name} format is not supported; unpack the file first")));
            }
            Container::JepsenStore => {
                let bytes = read_whole(&mut full_input, limits)?;
                return Ok(Box::new(Cursor::new(jepsen_store::events(&bytes, layers, limits)?)));
            }
        };
        if matches!(container, Container::Gzip | Container::Zstd) {
            layers.notes.push("unpacked".to_string());
        }
    }
    Err(ReadError::at(0, format!("the input has more than {LAYERS_MAX} layers of compression or archiving")))
}

enum Container {
    Gzip,
    Zstd,
    Zip,
    Tar,
    /// Jepsen's binary store of a whole test.
    JepsenStore,
    Unsupported(&'static str),
}

impl Container {
    fn detect(prefix: &[u8]) -> Option<Self> {
        const UNSUPPORTED_MAGIC: [(&[u8], &str); 5] = [
            (b"BZh", "bzip2"),
            (b"\xfd7zXZ\0", "xz"),
            (b"\x04\x22\x4d\x18", "lz4"),
            (b"7z\xbc\xaf\x27\x1c", "7z"),
            (b"Rar!", "rar"),
        ];
        const TAR_MAGIC_OFFSET: usize = 257;
        let is_tar_magic = |magic: &[u8]| magic.starts_with(b"ustar\0") || magic.starts_with(b"ustar  \0");
        Some(match prefix {
            [0x1f, 0x8b, ..] => Container::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Container::Zstd,
            [b'P', b'K', 3 | 5, 4 | 6, ..] => Container::Zip,
            _ if jepsen_store::is_store(prefix) => Container::JepsenStore,
            _ if prefix.get(TAR_MAGIC_OFFSET..).is_some_and(is_tar_magic) => Container::Tar,
            _ => Container::Unsupported(UNSUPPORTED_MAGIC.iter().find(|(magic, _)| prefix.starts_with(magic))?.1),
        })
    }
}

/// Wraps a decompressor and reports its errors as invalid data, not as I/O failures.
struct Decompressor<R> {
    decoder: R,
    name: &'static str,
}

impl<R: Read> Read for Decompressor<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let damaged = |error: io::Error| match error.kind() {
            io::ErrorKind::Interrupted => error,
            _ if Interrupted::from_io_error(&error).is_some() => error,
            _ => io::Error::new(io::ErrorKind::InvalidData, format!("damaged {}: {error}", self.name)),
        };
        self.decoder.read(into).map_err(damaged)
    }
}

/// Returns the name and contents of the history file in a tar archive. Only its headers have checksums.
fn from_tar(bytes: &[u8], limits: &mut ReadLimits) -> Result<(String, Vec<u8>), ReadError> {
    const END_BLOCK: [u8; 512] = [0; 512];
    fn damaged(cause: impl Display) -> ReadError {
        ReadError::at(0, format!("damaged tar archive: {cause}"))
    }

    // The library allocates for a long name or a pax header only what `bytes` really holds, whatever size it declares.
    let mut archive = tar::Archive::new(bytes);
    let mut files = Vec::new();
    for entry in archive.entries().map_err(damaged)? {
        let entry = entry.map_err(damaged)?;
        if entry.header().entry_type().is_file() {
            let name = entry.path_bytes();
            limits.charge(name.len(), 0)?;
            files.push((String::from_utf8_lossy(&name).into_owned(), entry.raw_file_position(), entry.size()));
        }
    }
    // The library stops at the first of the two end blocks, but also where an archive was cut between two files.
    if !archive.into_inner().starts_with(&END_BLOCK) {
        return Err(damaged("its end marker is missing"));
    }

    let selected = folder::select_history_file(files.iter().map(|(name, ..)| name.as_str()))?;
    let (_, at, size) = files.iter().find(|(name, ..)| name == selected).expect("the selected file is in the archive");
    Ok((selected.to_string(), bytes[*at as usize..][..*size as usize].to_vec()))
}

/// Returns the name and contents of the history file in a zip archive.
///
/// This iterates over the entries instead of using `zip::ZipArchive`, which allocates an index for as many entries as
/// the archive claims to have, outside the memory limit, and hides all but one of the entries that share a name.
fn from_zip(bytes: &[u8], limits: &mut ReadLimits) -> Result<(String, Vec<u8>), ReadError> {
    const ENTRY_MAGIC: &[u8] = b"PK\x01\x02";
    fn damaged(cause: impl Display) -> ReadError {
        ReadError::at(0, format!("damaged zip archive: {cause}"))
    }

    let mut archive = ZipIterable::try_new(Cursor::new(bytes), zip::read::Config::default()).map_err(damaged)?;
    let entries = archive.files().map_err(damaged)?;
    let mut names = Vec::new();
    for entry in &mut *entries {
        names.push(String::from_utf8_lossy(entry.map_err(damaged)?.name_raw()).into_owned());
    }

    // No checksum covers the directory, where a wrong count or name would select another file. So it must end with
    // its last counted entry, and agree with the header of each file.
    if bytes.get(entries.reader_mut().position() as usize..).is_some_and(|rest| rest.starts_with(ENTRY_MAGIC)) {
        return Err(damaged("it has more entries than it declares"));
    }
    let mut archive = archive.enforce_header_consistency(true);
    archive.files().map_err(damaged)?.try_for_each(|entry| entry.map(drop)).map_err(damaged)?;

    let selected = folder::select_history_file(names.iter().map(String::as_str))?;
    let index = names.iter().position(|name| name == selected);
    let entries = archive.files().map_err(damaged)?;
    let entry = index.and_then(|index| entries.nth(index)).expect("the selected file is in the archive");
    let entry = entry.map_err(damaged)?;

    // Charge the declared size before unpacking. The library fails as soon as the content exceeds it.
    limits.charge(usize::try_from(entry.size()).unwrap_or(usize::MAX), 0)?;
    if ![CompressionMethod::STORE, CompressionMethod::DEFLATE].contains(&entry.compression()) {
        return Err(ReadError::at(0, "the zip archive uses an unsupported compression method; unpack it first"));
    }
    let (mut reader, mut content) = (Cursor::new(bytes), Vec::new());
    let mut file = entry.with_reader(&mut reader, ZipReadOptions::new()).map_err(damaged)?;
    file.read_to_end(&mut content).map_err(damaged)?;
    Ok((selected.to_string(), content))
}
