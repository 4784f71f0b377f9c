//! Decodes an input file to text: decompresses it, extracts archives, and converts UTF-16 to UTF-8.

use std::io::{self, Cursor, Read};

use flate2::read::{DeflateDecoder, MultiGzDecoder};

use super::limits::ReadLimits;
use super::{DETECTION_BYTES, Interrupted, ReadError, folder, jepsen_store, read_whole};

/// Maximum number of nested compression and archive layers.
const LAYERS_MAX: usize = 4;

type Input<'a> = Box<dyn Read + 'a>;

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
        let full_input: Input<'a> = Box::new(Cursor::new(prefix).chain(input));
        let Some(container) = container else { return Ok(full_input) };
        input = match container {
            Container::Gzip => Box::new(Decompressor { decoder: MultiGzDecoder::new(full_input), name: "gzip" }),
            Container::Zstd => {
                let decoder = ruzstd::decoding::StreamingDecoder::new(full_input);
                let decoder =
                    decoder.map_err(|error| ReadError::at(0, format!("cannot read the input as zstd: {error}")))?;
                Box::new(Decompressor { decoder, name: "zstd" })
            }
            Container::Zip | Container::Tar => {
                let (mut full_input, mut bytes) = (full_input, Vec::new());
                bytes.append(&mut read_whole(&mut full_input, limits)?);
                let (name, content) =
                    if let Container::Zip = container { from_zip(&bytes, limits)? } else { from_tar(&bytes)? };
                notes.push(format!("read {name} from the archive"));
                Box::new(Cursor::new(content))
            }
            Container::Utf16 { little_endian } => {
                let mut full_input = full_input;
                let bytes = read_whole(&mut full_input, limits)?;
                notes.push("read as UTF-16".to_string());
                return Ok(Box::new(Cursor::new(from_utf16(&bytes, little_endian)?)));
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
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Container::Zstd,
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
fn from_tar(bytes: &[u8]) -> Result<(String, Vec<u8>), ReadError> {
    const BLOCK: usize = 512;
    let damaged = || ReadError::at(0, "damaged tar archive");
    let field = |header: &[u8]| {
        String::from_utf8_lossy(header.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
    };
    let (mut files, mut at) = (Vec::new(), 0);
    while let Some(header) = bytes.get(at..at + BLOCK).filter(|header| header[0] != 0) {
        let size = usize::from_str_radix(field(&header[124..136]).trim(), 8).map_err(|_| damaged())?;
        let content = bytes.get(at + BLOCK..at + BLOCK + size).ok_or_else(damaged)?;
        if matches!(header[156], b'0' | 0) {
            let (prefix, name) = (field(&header[345..500]), field(&header[..100]));
            files.push((if prefix.is_empty() { name } else { format!("{prefix}/{name}") }, content));
        }
        at += BLOCK + size.div_ceil(BLOCK) * BLOCK;
    }
    let selected = folder::select_history_file(files.iter().map(|(name, _)| name.as_str()))?;
    let content = files.iter().find(|(name, _)| name == selected).expect("the selected file is in the archive").1;
    Ok((selected.to_string(), content.to_vec()))
}

/// Returns the name and contents of the history file in a zip archive.
fn from_zip(bytes: &[u8], limits: &mut ReadLimits) -> Result<(String, Vec<u8>), ReadError> {
    const DIRECTORY_END: &[u8] = b"PK\x05\x06";
    let damaged = || ReadError::at(0, "damaged zip archive");
    let number = |at: usize, width: usize| -> Result<usize, ReadError> {
        let digits = bytes.get(at..at + width).ok_or_else(damaged)?;
        Ok(digits.iter().rev().fold(0, |number, digit| number << 8 | usize::from(*digit)))
    };
    let end = bytes.windows(4).rposition(|magic| magic == DIRECTORY_END).ok_or_else(damaged)?;
    let (count, mut at) = (number(end + 10, 2)?, number(end + 16, 4)?);
    let mut files = Vec::new();
    for _ in 0..count {
        let (method, compressed_size, uncompressed_size) =
            (number(at + 10, 2)?, number(at + 20, 4)?, number(at + 24, 4)?);
        let (name, extra, comment) = (number(at + 28, 2)?, number(at + 30, 2)?, number(at + 32, 2)?);
        let local = number(at + 42, 4)?;
        let name_bytes = bytes.get(at + 46..at + 46 + name).ok_or_else(damaged)?;
        files.push((
            String::from_utf8_lossy(name_bytes).into_owned(),
            method,
            compressed_size,
            uncompressed_size,
            local,
        ));
        at += 46 + name + extra + comment;
    }
    let selected = folder::select_history_file(files.iter().map(|file| file.0.as_str()))?.to_string();
    let (_, method, compressed_size, uncompressed_size, local) =
        files.iter().find(|file| file.0 == selected).expect("the selected file is in the archive");
    let begin = local + 30 + number(local + 26, 2)? + number(local + 28, 2)?;
    let content = bytes.get(begin..begin + compressed_size).ok_or_else(damaged)?;
    limits.charge(*uncompressed_size, 0)?;
    match method {
        0 => Ok((selected, content.to_vec())),
        8 => {
            let mut content = DeflateDecoder::new(content).take(*uncompressed_size as u64 + 1);
            let mut bytes = Vec::new();
            content.read_to_end(&mut bytes).map_err(|_| damaged())?;
            if bytes.len() == *uncompressed_size { Ok((selected, bytes)) } else { Err(damaged()) }
        }
        _ => Err(ReadError::at(0, "the zip archive uses an unsupported compression method; unpack it first")),
    }
}
