//! Encodes an A record for the queried name. Does no I/O.
//!
//! Nearly every response consists of A records. The DNS library's generic record type copies its name and searches the
//! packet for it, which costs more than looking up the addresses.

use std::net::Ipv4Addr;

use hickory_proto::ProtoError;
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

/// The record in wire format (RFC 1035, 4.1.3).
pub(super) struct AddressRecord([u8; 16]);

impl AddressRecord {
    pub(super) fn new(address: Ipv4Addr, ttl: u32) -> Self {
        let mut bytes = [0; 16];
        // A pointer to the question's name, which follows the 12 bytes of the header. Then type A and class IN.
        bytes[..6].copy_from_slice(&[0xc0, 12, 0, 1, 0, 1]);
        bytes[6..10].copy_from_slice(&ttl.to_be_bytes());
        // The length of the address.
        bytes[11] = 4;
        bytes[12..].copy_from_slice(&address.octets());
        AddressRecord(bytes)
    }
}

impl BinEncodable for AddressRecord {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        encoder.emit_vec(&self.0)
    }
}
