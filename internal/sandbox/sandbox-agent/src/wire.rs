//! Encodes messages as frames: a four-byte length, followed by the fields in order.
//!
//! Decoding never allocates more memory than the size of the frame, whatever lengths the frame claims.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// The maximum size of a frame, excluding its length prefix.
pub const MAX_FRAME_BYTES: usize = 512 * 1024;
/// The maximum amount of file content or output in one frame.
pub const CHUNK_BYTES: usize = 32 * 1024;

/// A value that can be a field of a message.
pub trait Wire: Sized {
    /// Appends the encoded value to `output`.
    fn put(&self, output: &mut Vec<u8>);
    /// Decodes a value from the start of `input`, and consumes its bytes.
    fn take(input: &mut &[u8]) -> Option<Self>;
}

/// Encodes a message as a frame. Fails if it exceeds [`MAX_FRAME_BYTES`].
pub fn encode(message: &impl Wire) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    message.put(&mut body);
    if body.len() > MAX_FRAME_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the request is larger than 512 KiB"));
    }
    Ok([&(body.len() as u32).to_be_bytes(), body.as_slice()].concat())
}

/// Returns the body length from a frame's length prefix.
pub fn body_length(head: [u8; 4]) -> io::Result<usize> {
    Some(u32::from_be_bytes(head) as usize).filter(|length| *length <= MAX_FRAME_BYTES).ok_or_else(malformed)
}

/// Decodes the message in a frame body.
pub fn decode<T: Wire>(mut body: &[u8]) -> io::Result<T> {
    let message = T::take(&mut body).ok_or_else(malformed)?;
    if body.is_empty() { Ok(message) } else { Err(malformed()) }
}

pub(crate) fn read<T: Wire>(mut input: impl Read) -> io::Result<T> {
    let mut head = [0; 4];
    input.read_exact(&mut head)?;
    let mut body = vec![0; body_length(head)?];
    input.read_exact(&mut body)?;
    decode(&body)
}

pub(crate) fn write(mut output: impl Write, message: &impl Wire) -> io::Result<()> {
    output.write_all(&encode(message)?)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the message is malformed")
}

macro_rules! numbers {
    ($($type:ty)*) => {
        $(impl Wire for $type {
            fn put(&self, output: &mut Vec<u8>) {
                output.extend(self.to_be_bytes());
            }

            fn take(input: &mut &[u8]) -> Option<Self> {
                Some(<$type>::from_be_bytes(input.split_off(..size_of::<$type>())?.try_into().ok()?))
            }
        })*
    };
}

numbers!(u16 u32 u64 i32);

impl Wire for bool {
    fn put(&self, output: &mut Vec<u8>) {
        output.push(u8::from(*self));
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        input.split_off_first().map(|byte| *byte != 0)
    }
}

impl Wire for Vec<u8> {
    fn put(&self, output: &mut Vec<u8>) {
        (self.len() as u32).put(output);
        output.extend_from_slice(self);
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        let length = u32::take(input)? as usize;
        input.split_off(..length).map(<[u8]>::to_vec)
    }
}

impl Wire for String {
    fn put(&self, output: &mut Vec<u8>) {
        self.as_bytes().to_vec().put(output);
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        String::from_utf8(Wire::take(input)?).ok()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, output: &mut Vec<u8>) {
        self.is_some().put(output);
        self.iter().for_each(|value| value.put(output));
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        if bool::take(input)? { T::take(input).map(Some) } else { Some(None) }
    }
}

impl Wire for Vec<String> {
    fn put(&self, output: &mut Vec<u8>) {
        (self.len() as u32).put(output);
        self.iter().for_each(|text| text.put(output));
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        (0..u32::take(input)?).map(|_| String::take(input)).collect()
    }
}

impl Wire for BTreeMap<String, String> {
    fn put(&self, output: &mut Vec<u8>) {
        (self.len() as u32).put(output);
        self.iter().flat_map(|(name, value)| [name, value]).for_each(|text| text.put(output));
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        (0..u32::take(input)?).map(|_| Some((String::take(input)?, String::take(input)?))).collect()
    }
}

macro_rules! wire_struct {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$doc])* pub $field: $type,)* }

        impl Wire for $name {
            fn put(&self, output: &mut Vec<u8>) {
                $(self.$field.put(output);)*
            }

            fn take(input: &mut &[u8]) -> Option<Self> {
                Some($name { $($field: Wire::take(input)?,)* })
            }
        }
    };
}

macro_rules! wire_enum {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $tag:literal $variant:ident $(($($field:ident: $type:ty),*))?,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum $name { $($(#[$doc])* $variant $(($($type),*))?,)* }

        impl Wire for $name {
            fn put(&self, output: &mut Vec<u8>) {
                match self {
                    $($name::$variant $(($($field),*))? => {
                        output.push($tag);
                        $($($field.put(output);)*)?
                    })*
                }
            }

            fn take(input: &mut &[u8]) -> Option<Self> {
                match input.split_off_first()? {
                    $($tag => Some($name::$variant $(($(<$type as Wire>::take(input)?),*))?),)*
                    _ => None,
                }
            }
        }
    };
}

pub(crate) use {wire_enum, wire_struct};
