//! Base64 encoding and decoding of byte strings in histories.

use base64::Engine;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, STANDARD};

/// Decodes text without padding, and ignores the unused bits of the last symbol.
const LENIENT: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// Decodes standard base64. Padding is optional.
pub(crate) fn decode_base64(text: &[u8]) -> Result<Vec<u8>, String> {
    // Strip the padding here, because every padding mode of the library rejects a surplus `=`.
    let text = text.strip_suffix(b"==").or(text.strip_suffix(b"=")).unwrap_or(text);
    LENIENT.decode(text).map_err(|_| "invalid base64".to_string())
}

/// Encodes as standard base64 with padding.
pub(crate) fn encode_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_is_written_but_not_required() {
        assert_eq!(encode_base64(b"\xfb\xff"), "+/8=");
        for (text, bytes) in [
            ("", ""),
            ("==", ""),
            ("Zg==", "f"),
            ("Zg=", "f"),
            ("Zg", "f"),
            ("Zh", "f"),
            ("Zm8==", "fo"),
            ("Zm9v=", "foo"),
        ] {
            assert_eq!(decode_base64(text.as_bytes()), Ok(bytes.into()), "{text}");
        }
    }

    #[test]
    fn other_alphabets_whitespace_and_partial_bytes_are_rejected() {
        for text in ["-_8=", "Zm 9v", "Zm9v\n", "Z", "Zm9vZ", "Zg===", "Zg==Zg=="] {
            assert_eq!(decode_base64(text.as_bytes()), Err("invalid base64".to_string()), "{text}");
        }
    }
}
