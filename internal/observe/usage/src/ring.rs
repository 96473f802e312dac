//! Encodes and decodes ring buffer rows. Does no I/O.
//!
//! This is an on-disk format. A *slot* is one time step of a ring buffer, numbered from the Unix epoch, and is stored
//! in row `slot % rows`:
//!
//! | Bytes, little-endian | Content |
//! |---|---|
//! | 4 | The slot number |
//! | 4 | The number of samples |
//! | 4, 4 for each quantity | The sum and the peak of the samples, as floats |
//! | 4 | The CRC-32 of the preceding bytes |

/// The sampling interval, in milliseconds.
pub const SAMPLE_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RingBuffer {
    pub(crate) slot_ms: u64,
    pub(crate) rows: u64,
    /// The number of rows in the preceding ring buffers of a file.
    rows_before: u64,
}

/// The ring buffers for an hour, a day and 30 days. Each is slightly longer, so that a query for its full period still
/// finds the first slot.
pub(crate) const RING_BUFFERS: [RingBuffer; 3] = [
    RingBuffer { slot_ms: SAMPLE_MS, rows: 400, rows_before: 0 },
    RingBuffer { slot_ms: 60_000, rows: 1500, rows_before: 400 },
    MONTH_RING,
];
pub(crate) const MONTH_RING: RingBuffer = RingBuffer { slot_ms: 900_000, rows: 2976, rows_before: 1900 };

impl RingBuffer {
    pub(crate) fn length_ms(self) -> u64 {
        self.slot_ms * self.rows
    }

    /// Returns the index of a slot's row among all rows of a file.
    pub(crate) fn row_of(self, slot: u64) -> u64 {
        self.rows_before + slot % self.rows
    }
}

/// The sum and the peak of some measurements.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Value {
    pub(crate) sum: f32,
    pub(crate) peak: f32,
}

/// Aggregated samples of one node, service, volume or route.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Row {
    pub(crate) samples: u32,
    /// One value per metric. Empty if there are no samples.
    pub(crate) values: Vec<Value>,
}

impl Row {
    pub(crate) fn bytes(quantities: usize) -> usize {
        12 + 8 * quantities
    }

    pub(crate) fn add(&mut self, other: &Row) {
        self.samples = self.samples.saturating_add(other.samples);
        self.values.resize(self.values.len().max(other.values.len()), Value::default());
        for (total, other) in self.values.iter_mut().zip(&other.values) {
            *total = Value { sum: total.sum + other.sum, peak: total.peak.max(other.peak) };
        }
    }

    pub(crate) fn encode(&self, slot: u64) -> Vec<u8> {
        let values = self.values.iter().flat_map(|value| [value.sum.to_bits(), value.peak.to_bits()]);
        let mut bytes =
            Vec::from_iter([slot as u32, self.samples].into_iter().chain(values).flat_map(u32::to_le_bytes));
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are corrupt or belong to a different slot.
    pub(crate) fn decode(bytes: &[u8], slot: u64) -> Option<Row> {
        let (content, checksum) = bytes.split_last_chunk::<4>()?;
        let [stored_slot, samples, values @ ..] = content.as_chunks::<4>().0 else { return None };
        if u32::from_le_bytes(*stored_slot) != slot as u32 || crc32fast::hash(content) != u32::from_le_bytes(*checksum)
        {
            return None;
        }
        let value =
            |[sum, peak]: &[[u8; 4]; 2]| Value { sum: f32::from_le_bytes(*sum), peak: f32::from_le_bytes(*peak) };
        Some(Row {
            samples: u32::from_le_bytes(*samples),
            values: values.as_chunks::<2>().0.iter().map(value).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_history_row() {
        jaco_fuzz::fuzz([[1; 12]], |data| {
            // The fuzzer would not guess the slot and the checksum.
            let mut bytes = [&7_u32.to_le_bytes(), data].concat();
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
            let encoded = Row::decode(&bytes, 7).map(|row| row.encode(7));
            assert_eq!(encoded.as_ref() == Some(&bytes), bytes.len() == Row::bytes(data.len() / 8));
            assert_eq!(Row::decode(&bytes, 8), None);
            assert!(Row::decode(data, 7).is_none() || data.len() >= Row::bytes(0));
            bytes[4 + data.len() / 2] ^= 1;
            assert_eq!(Row::decode(&bytes, 7), None);
        });
    }
}
