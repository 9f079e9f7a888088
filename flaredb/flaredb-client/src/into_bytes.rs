//! Conversions to keys and values: bytes are moved, text and slices are copied.

use bytes::Bytes;

/// A type that can be used as a key or a value.
pub trait IntoBytes {
    /// Converts to bytes, copying only borrowed data.
    fn into_bytes(self) -> Bytes;
}

macro_rules! owned {
    ($($type:ty),+) => {
        $(impl IntoBytes for $type {
            fn into_bytes(self) -> Bytes {
                self.into()
            }
        })+
    };
}

owned!(Bytes, Vec<u8>, String);

macro_rules! borrowed {
    ($($type:ty),+) => {
        $(impl IntoBytes for &$type {
            fn into_bytes(self) -> Bytes {
                Bytes::copy_from_slice(self.as_ref())
            }
        })+
    };
}

borrowed!([u8], Vec<u8>, str, String);

impl IntoBytes for &Bytes {
    fn into_bytes(self) -> Bytes {
        self.clone()
    }
}

impl<const N: usize> IntoBytes for &[u8; N] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}
