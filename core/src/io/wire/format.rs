//! The numbers of the format: nothing here is ever changed without a new [`VERSION`].

use crate::types::config::Config;

/// No frame is longer, header included: what a control message waits for at most.
pub const FRAME_BYTES_MAX: usize = 64 << 10;
/// No message is longer, meta and tail together: a record and a meta that fits one frame. All but those of keys with several
/// long values have at most one value of 1 MiB.
pub const MESSAGE_BYTES_MAX: usize = Config::RECORD_BYTES_LIMIT + META_BYTES_MAX;

pub(super) const HEADER_BYTES: usize = 40;
pub(super) const PAYLOAD_BYTES_MAX: usize = FRAME_BYTES_MAX - HEADER_BYTES;
/// The meta fits the first frame, so its longest field, a key of 4 KiB, has ample room.
pub(super) const META_BYTES_MAX: usize = PAYLOAD_BYTES_MAX;

pub(super) const MAGIC: [u8; 4] = *b"QRTm";
/// Of the header.
pub(super) const VERSION: u8 = 3;
