//! Constants of the wire format. Changing any of them requires a new [`VERSION`].

use crate::types::config::Config;

/// Maximum frame size, including the header. This bounds how long a control message waits behind other data.
pub const FRAME_BYTES_MAX: usize = 64 << 10;
/// Maximum message size: a record plus a meta that fits in one frame. Only messages for keys with several large
/// siblings carry more than one 1 MiB value.
pub const MESSAGE_BYTES_MAX: usize = Config::RECORD_BYTES_LIMIT + META_BYTES_MAX;

pub(super) const HEADER_BYTES: usize = 40;
pub(super) const PAYLOAD_BYTES_MAX: usize = FRAME_BYTES_MAX - HEADER_BYTES;
/// Maximum meta size. The meta must fit in the first frame, which leaves ample space for its longest field, a 4 KiB
/// key.
pub(super) const META_BYTES_MAX: usize = PAYLOAD_BYTES_MAX;

pub(super) const MAGIC: [u8; 4] = *b"QRTm";
/// The version of the frame header.
pub(super) const VERSION: u8 = 3;
