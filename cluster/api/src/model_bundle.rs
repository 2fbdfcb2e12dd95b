//! Packs a network's two files into one message: the manifest's length (8 bytes, little-endian), the manifest, and the
//! weights.

use riftmesh_base::limits::MANIFEST_BYTES_MAX;

/// The maximum size of a bundle: four times the size of the largest network.
pub const BUNDLE_BYTES_MAX: usize = 128 << 20;

/// Packs a manifest and weights into a bundle.
pub fn pack(manifest: &[u8], weights: &[u8]) -> Vec<u8> {
    let length = (manifest.len() as u64).to_le_bytes();
    [&length, manifest, weights].concat()
}

/// Splits a bundle into its manifest and its weights.
///
/// # Errors
/// Fails if the length prefix is missing or out of range.
pub fn unpack(bundle: &[u8]) -> Result<(&[u8], &[u8]), String> {
    let expected = "a network is sent as the length of its manifest in eight bytes (little-endian), its manifest, its weights";
    let (length, files) = bundle.split_first_chunk().ok_or(expected)?;
    let length = u64::from_le_bytes(*length);
    let found = || format!("{expected}; these bytes begin with a length of {length}");
    let length = usize::try_from(length).ok();
    let length = length.filter(|length| *length <= MANIFEST_BYTES_MAX);
    let split = length.and_then(|length| files.split_at_checked(length));
    split.ok_or_else(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundle_round_trips() {
        for (manifest, weights) in [(&b"{}"[..], &b"weights"[..]), (b"", b"w"), (b"{}", b"")] {
            let bundle = pack(manifest, weights);
            assert_eq!(unpack(&bundle), Ok((manifest, weights)));
        }
    }

    #[test]
    fn malformed_bundle_is_refused() {
        let cut_off = &pack(b"{\"version\":1}", b"")[..12];
        let endless = [u8::MAX; 20];
        for bundle in [&b""[..], b"1234567", cut_off, &endless] {
            let refused = unpack(bundle).unwrap_err();
            assert!(refused.contains("eight bytes"), "{refused}");
        }
    }
}
