//! Decompresses every frame of a zstd file.
//!
//! Parallel compressors and appending recorders write several frames, and `ruzstd`'s reader ends after the first. It
//! also leaves the comparison of a frame's checksum to its caller.

use std::io::{self, BufRead, BufReader, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// A reader of the concatenated contents of all frames.
pub(super) struct MultiFrameDecoder<R> {
    source: BufReader<R>,
    frame: FrameDecoder,
}

impl<R: Read> MultiFrameDecoder<R> {
    pub(super) fn new(source: R) -> Self {
        MultiFrameDecoder { source: BufReader::new(source), frame: FrameDecoder::new() }
    }

    /// Valid once the whole frame has been read. A frame need not have a checksum.
    fn has_wrong_checksum(&self) -> bool {
        self.frame.get_checksum_from_data().is_some_and(|stored| Some(stored) != self.frame.get_calculated_checksum())
    }

    fn start_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                let skipped = io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                if skipped == u64::from(length) { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
            }
            result => result.map_err(io::Error::other),
        }
    }
}

impl<R: Read> Read for MultiFrameDecoder<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                self.frame
                    .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(io::Error::other)?;
            } else if self.has_wrong_checksum() {
                return Err(io::Error::other("checksum mismatch"));
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.start_frame()?;
            }
        }
        self.frame.read(into)
    }
}
