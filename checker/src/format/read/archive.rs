//! Decodes an input file to text: decompresses it, extracts archives, and converts UTF-16 to UTF-8.

use std::io::{self, Cursor, Read};

use flate2::read::MultiGzDecoder;
use zip::unstable::read::ZipIterable;
use zip::{CompressionMethod, ZipReadOptions};

use super::limits::ReadLimits;
use super::text::BYTE_ORDER_MARK;
use super::zstd::MultiFrameDecoder;
use super::{DETECTION_BYTES, Interrupted, ReadError, folder, jepsen_store, read_whole};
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
    let mut input = unpack(Box::new(input), &mut Vec::new(), &mut limits)?;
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
    notes: &mut Vec<String>,
    limits: &mut ReadLimits,
) -> Result<Input<'a>, ReadError> {
    for _ in 0..LAYERS_MAX {
        let prefix = peek(&mut input)?;
        let container = Container::detect(&prefix);
        let full_input: Input<'a> = Box::new(without_byte_order_mark(prefix).chain(input));
        let Some(container) = container else { return Ok(full_input) };
        input = match container {
            Container::Gzip => Box::new(Decompressor { decoder: MultiGzDecoder::new(full_input), name: "gzip" }),
            Container::Zstd => Box::new(Decompressor { decoder: MultiFrameDecoder::new(full_input), name: "zstd" }),
            Container::Zip | Container::Tar => {
                let mut full_input = full_input;
                let bytes = read_whole(&mut full_input, limits)?;
                let (name, content) =
                    if let Container::Zip = container { from_zip(&bytes, limits)? } else { from_tar(&bytes)? };
                notes.push(format!("read {name} from the archive"));
                Box::new(Cursor::new(content))
            }
            Container::Utf16 { little_endian } => {
                let mut full_input = full_input;
                let bytes = read_whole(&mut full_input, limits)?;
                notes.push("read as UTF-16".to_string());
                return Ok(Box::new(without_byte_order_mark(from_utf16(&bytes, little_endian)?)));
            }
            Container::Unsupported(name) => {
                return Err(ReadError::at(0, format!("the {name} format is not supported; unpack the file first")));
            }
            Container::JepsenStore => {
                let mut full_input = full_input;
                let bytes = read_whole(&mut full_input, limits)?;
                return Ok(Box::new(Cursor::new(jepsen_store::events(&bytes, notes, limits)?)));
            }
        };
        if matches!(container, Container::Gzip | Container::Zstd) {
            notes.push("unpacked".to_string());
        }
    }
    Err(ReadError::at(0, format!("the input has more than {LAYERS_MAX} layers of compression or archiving")))
}

fn without_byte_order_mark(text: Vec<u8>) -> Cursor<Vec<u8>> {
    let mut text = Cursor::new(text);
    if text.get_ref().starts_with(BYTE_ORDER_MARK) {
        text.set_position(BYTE_ORDER_MARK.len() as u64);
    }
    text
}

enum Container {
    Gzip,
    Zstd,
    Zip,
    Tar,
    Utf16 {
        little_endian: bool,
    },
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
        let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        Some(match prefix {
            [0x1f, 0x8b, ..] => Container::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Container::Zstd,
            [b'P', b'K', 3 | 5, 4 | 6, ..] => Container::Zip,
            [0xff, 0xfe, ..] => Container::Utf16 { little_endian: true },
            [0xfe, 0xff, ..] => Container::Utf16 { little_endian: false },
            // Without a byte order mark, rely on every format starting with ASCII characters.
            [first, 0, second, 0, ..] if is_text(*first) && is_text(*second) => {
                Container::Utf16 { little_endian: true }
            }
            [0, first, 0, second, ..] if is_text(*first) && is_text(*second) => {
                Container::Utf16 { little_endian: false }
            }
            _ if jepsen_store::is_store(prefix) => Container::JepsenStore,
            _ if prefix.get(TAR_MAGIC_OFFSET..).is_some_and(|magic| magic.starts_with(b"ustar")) => Container::Tar,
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

fn from_utf16(bytes: &[u8], little_endian: bool) -> Result<Vec<u8>, ReadError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units =
        pairs.iter().map(|pair| if little_endian { u16::from_le_bytes(*pair) } else { u16::from_be_bytes(*pair) });
    let mut line = 1;
    let mut text = String::with_capacity(bytes.len() / 2);
    for character in char::decode_utf16(units) {
        let character = character.map_err(|_| ReadError::at(line, "invalid UTF-16: unpaired surrogate"))?;
        line += u64::from(character == '\n');
        text.push(character);
    }
    if rest.is_empty() {
        Ok(text.into_bytes())
    } else {
        Err(ReadError::at(line, "the UTF-16 input ends in the middle of a character"))
    }
}

/// Returns the name and contents of the history file in a tar archive.
///
/// This steps through the headers itself, because `tar::Archive` rejects archives whose history is still readable:
/// those with a wrong header checksum, or that are cut off after the last byte of a file.
fn from_tar(bytes: &[u8]) -> Result<(String, Vec<u8>), ReadError> {
    const BLOCK: usize = 512;
    let damaged = || ReadError::at(0, "damaged tar archive");
    let (mut files, mut rest) = (Vec::new(), bytes);
    while let Some((header, body)) = rest.split_at_checked(BLOCK).filter(|(header, _)| header[0] != 0) {
        let header = tar::Header::from_byte_slice(header);
        let size = header.entry_size().ok().and_then(|size| usize::try_from(size).ok()).ok_or_else(damaged)?;
        let content = body.get(..size).ok_or_else(damaged)?;
        if header.entry_type().is_file() {
            files.push((String::from_utf8_lossy(&header.path_bytes()).into_owned(), content));
        }
        rest = body.get(size.next_multiple_of(BLOCK)..).unwrap_or_default();
    }
    let selected = folder::select_history_file(files.iter().map(|(name, _)| name.as_str()))?;
    let content = files.iter().find(|(name, _)| name == selected).expect("the selected file is in the archive").1;
    Ok((selected.to_string(), content.to_vec()))
}

/// Returns the name and contents of the history file in a zip archive.
///
/// This iterates over the entries instead of using `zip::ZipArchive`, which allocates an index for as many entries as
/// the archive claims to have, outside the memory limit, and hides all but one of the entries that share a name.
fn from_zip(bytes: &[u8], limits: &mut ReadLimits) -> Result<(String, Vec<u8>), ReadError> {
    const END_RECORD_MAGIC: &[u8] = b"PK\x05\x06";
    const END_RECORD_BYTES_MAX: usize = 22 + u16::MAX as usize;
    fn damaged(_: impl Sized) -> ReadError {
        ReadError::at(0, "damaged zip archive")
    }
    // The library looks for the end record only in the last 64 KiB, so cut off any longer trailer.
    let end = bytes.windows(4).rposition(|magic| magic == END_RECORD_MAGIC).ok_or_else(|| damaged(()))?;
    let bytes = bytes.get(..end + END_RECORD_BYTES_MAX).unwrap_or(bytes);
    let mut archive = ZipIterable::try_new(Cursor::new(bytes), zip::read::Config::default()).map_err(damaged)?;
    let mut names = Vec::new();
    for entry in archive.files().map_err(damaged)? {
        names.push(String::from_utf8_lossy(entry.map_err(damaged)?.name_raw()).into_owned());
    }
    let selected = folder::select_history_file(names.iter().map(String::as_str))?;
    let index = names.iter().position(|name| name == selected);
    let entries = archive.files().map_err(damaged)?;
    let entry = index.and_then(|index| entries.nth(index)).expect("the selected file is in the archive");
    let entry = entry.map_err(damaged)?;

    // Charge the declared size before unpacking, and unpack at most one byte more, to detect a false declaration.
    let size = entry.size();
    limits.charge(usize::try_from(size).unwrap_or(usize::MAX), 0)?;
    if ![CompressionMethod::STORE, CompressionMethod::DEFLATE].contains(&entry.compression()) {
        return Err(ReadError::at(0, "the zip archive uses an unsupported compression method; unpack it first"));
    }
    let (mut reader, mut content) = (Cursor::new(bytes), Vec::new());
    // As with tar, a wrong checksum alone does not make the history unreadable.
    let file = entry.with_reader(&mut reader, ZipReadOptions::new().ignore_crc32(true)).map_err(damaged)?;
    file.take(size.saturating_add(1)).read_to_end(&mut content).map_err(damaged)?;
    if content.len() as u64 == size { Ok((selected.to_string(), content)) } else { Err(damaged(())) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::Write;

    use super::*;

    /// Offsets of fields in an entry of a zip archive's central directory.
    const METHOD: usize = 10;
    const CHECKSUM: usize = 16;
    const SIZE: usize = 24;
    const NAME: usize = 46;

    const FILES: [(&str, &str); 3] = [("t/jepsen.log", "log"), ("t/1/history.edn", "deeper"), ("t/history.edn", "[]")];

    fn tar_of(files: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, content) in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn zip_of(files: &[(&str, &str)], method: CompressionMethod) -> Vec<u8> {
        let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in files {
            writer.start_file(*name, zip::write::SimpleFileOptions::default().compression_method(method)).unwrap();
            writer.write_all(content.as_bytes()).unwrap();
        }
        writer.finish().unwrap().into_inner()
    }

    /// Overwrites a field of the last entry in the central directory.
    fn with_field(mut archive: Vec<u8>, offset: usize, value: &[u8]) -> Vec<u8> {
        let entry = archive.windows(4).rposition(|magic| magic == b"PK\x01\x02").unwrap();
        archive[entry + offset..][..value.len()].copy_from_slice(value);
        archive
    }

    fn unzip(archive: &[u8]) -> Result<(String, Vec<u8>), String> {
        from_zip(archive, &mut ReadLimits::unlimited()).map_err(|error| error.to_string())
    }

    fn history() -> (String, Vec<u8>) {
        ("t/history.edn".to_string(), b"[]".to_vec())
    }

    #[test]
    fn tar_is_read_while_its_files_are_complete() {
        let mut archive = tar_of(&FILES);
        assert_eq!(from_tar(&archive).unwrap(), history());
        archive[148..156].fill(b'0');
        let end = 5 * 512 + 2;
        assert_eq!(from_tar(&archive[..end]).unwrap(), history(), "wrong checksum and no padding");
        assert_eq!(from_tar(&archive[..end - 1]).unwrap_err().to_string(), "damaged tar archive");
    }

    #[test]
    fn tar_name_includes_its_prefix() {
        let name = format!("{}/history.edn", "d".repeat(120));
        assert_eq!(from_tar(&tar_of(&[(&name, "[]")])).unwrap().0, name);
    }

    #[test]
    fn zip_is_read_stored_or_deflated() {
        for method in [CompressionMethod::STORE, CompressionMethod::DEFLATE] {
            let archive = zip_of(&FILES, method);
            assert_eq!(unzip(&archive), Ok(history()));
            assert_eq!(unzip(&[&archive[..], &vec![0; 1 << 17]].concat()), Ok(history()));
            assert_eq!(unzip(&with_field(archive, CHECKSUM, &[0; 4])), Ok(history()));
        }
    }

    #[test]
    fn unreadable_zip_is_rejected_with_the_reason() {
        let archive = || zip_of(&FILES, CompressionMethod::DEFLATE);
        for (archive, reason) in [
            (archive()[..100].to_vec(), "damaged zip archive"),
            (with_field(archive(), SIZE, &[1]), "damaged zip archive"),
            (with_field(archive(), SIZE, &[3]), "damaged zip archive"),
            (with_field(archive(), METHOD, &[12]), "unsupported compression method"),
            (zip_of(&[], CompressionMethod::STORE), "no history found"),
        ] {
            let error = unzip(&archive).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        let archive = zip_of(&[("history.edn", "[]"), ("xistory.edn", "[]")], CompressionMethod::STORE);
        assert!(unzip(&with_field(archive, NAME, b"h")).unwrap_err().contains("2 histories"));
    }

    #[test]
    fn declared_zip_size_is_charged_before_unpacking() {
        let archive = with_field(zip_of(&FILES, CompressionMethod::DEFLATE), SIZE, &(1u32 << 30).to_le_bytes());
        let mut options = Options::default();
        options.budget.bytes = 1 << 20;
        assert_matches!(from_zip(&archive, &mut ReadLimits::new(&options)), Err(ReadError::Memory { .. }));
    }
}
