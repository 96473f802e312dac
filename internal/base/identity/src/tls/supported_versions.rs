//! Reads the `supported_versions` extension of a ClientHello (RFC 8446, section 4.2.1), which the TLS library does not
//! expose. The cipher suites are no substitute, because some clients list those of versions that they have disabled.

const SUPPORTED_VERSIONS: [u8; 2] = [0, 43];
const TLS_1_3: [u8; 2] = [3, 4];
/// The content type and the version.
const RECORD_PREFIX_BYTES: usize = 3;
/// The legacy version and the random value.
const HELLO_PREFIX_BYTES: usize = 34;

/// Returns whether the ClientHello in these TLS records offers TLS 1.3.
pub(super) fn offers_tls13(mut records: &[u8]) -> bool {
    let mut message = Vec::new();
    while let Some(fragment) = records.split_off(..RECORD_PREFIX_BYTES).and_then(|_| take_vector::<2>(&mut records)) {
        message.extend_from_slice(fragment);
    }
    supported_versions(&message).is_some_and(|versions| versions.chunks(2).any(|version| version == TLS_1_3))
}

fn supported_versions(mut message: &[u8]) -> Option<&[u8]> {
    let _message_type = message.split_off_first()?;
    let mut hello = take_vector::<3>(&mut message)?.get(HELLO_PREFIX_BYTES..)?;
    let _session_id = take_vector::<1>(&mut hello)?;
    let _cipher_suites = take_vector::<2>(&mut hello)?;
    let _compression_methods = take_vector::<1>(&mut hello)?;
    let mut extensions = take_vector::<2>(&mut hello)?;
    loop {
        let (kind, mut body) = (extensions.split_off(..2)?, take_vector::<2>(&mut extensions)?);
        if kind == SUPPORTED_VERSIONS {
            return take_vector::<1>(&mut body);
        }
    }
}

/// Removes a vector with a length prefix of `N` bytes from the start of `bytes`, and returns its content.
fn take_vector<'a, const N: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.split_off(..N)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    bytes.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a ClientHello with these extensions, in records of `fragment_bytes` each.
    fn records(extensions: &[u8], fragment_bytes: usize) -> Vec<u8> {
        let length = |bytes: &[u8]| u16::try_from(bytes.len()).unwrap().to_be_bytes();
        let (session_id, cipher_suites, compression) = ([0], [0, 2, 0x13, 1], [1, 0]);
        let prefix = [0; HELLO_PREFIX_BYTES];
        let hello = [&prefix[..], &session_id, &cipher_suites, &compression, &length(extensions), extensions].concat();
        let message = [&[1, 0], &length(&hello), &hello[..]].concat();
        let record = |fragment: &[u8]| [&[22, 3, 1][..], &length(fragment), fragment].concat();
        message.chunks(fragment_bytes).flat_map(record).collect()
    }

    #[test]
    fn only_a_complete_extension_that_lists_tls_1_3_offers_it() {
        let other_extension = [0, 10, 0, 3, 2, 3, 4];
        let with_tls13 = [&other_extension[..], &[0, 43, 0, 5, 4, 0x0a, 0x0a, 3, 4]].concat();
        for fragment_bytes in [1, 7, 1000] {
            let complete = records(&with_tls13, fragment_bytes);
            assert!(offers_tls13(&complete));
            assert!((0..complete.len()).all(|length| !offers_tls13(&complete[..length])));
            assert!(!offers_tls13(&records(&other_extension, fragment_bytes)));
            assert!(!offers_tls13(&records(&[0, 43, 0, 5, 4, 3, 3, 4, 3], fragment_bytes)));
        }
    }
}
