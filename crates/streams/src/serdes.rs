//! Serializers and deserializers. A type's [`DefaultSerde`] applies unless another is specified, so most
//! topologies never name one.
//!
//! The formats match Kafka's serdes: strings are UTF-8, numbers are big-endian, and a windowed key is the key
//! followed by its window.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::BoxError;
use crate::window_definitions::{Window, Windowed};

/// Serializes and deserializes values of one type.
pub trait Serde<T>: Send + Sync {
    /// Serializes a value for this topic.
    ///
    /// # Errors
    /// Fails if the format cannot represent the value.
    fn serialize(&self, topic: &str, data: &T) -> Result<Bytes, BoxError>;

    /// Deserializes a value read from this topic.
    ///
    /// # Errors
    /// Fails if the bytes are malformed.
    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<T, BoxError>;

    /// Deserializes the key or value of an input record. `header` is the value of its header `__key_schema_id`
    /// or `__value_schema_id`, where a producer can put the schema id instead of in front of the data.
    ///
    /// # Errors
    /// Fails if the bytes are malformed.
    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        _header: Option<&[u8]>,
    ) -> Result<T, BoxError> {
        self.deserialize(topic, bytes)
    }

    /// Whether a record that this serde reads or writes loses its schema ID header, because the header would
    /// misdescribe the output. By default the header is forwarded, so that data which passes through unchanged stays
    /// readable.
    fn drops_schema_id_header(&self) -> bool {
        false
    }

    /// Returns the value that represents null, if the type has one, as `Option` does.
    fn null(&self) -> Option<T> {
        None
    }

    /// Whether this value is written as a null.
    fn is_null(&self, _data: &T) -> bool {
        false
    }

    /// Returns the part of a serialized key that determines its partition. For a windowed key, this excludes
    /// the window.
    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        key
    }

    /// The bytes that choose a key's partition, if they are not part of its serialized form. This places a repartitioned record
    /// where a topic in another key format has the same key.
    ///
    /// # Errors
    /// A key that cannot be serialized.
    fn routing_key(&self, _key: &T) -> Result<Option<Bytes>, BoxError> {
        Ok(None)
    }
}

/// A serde that is shared by the nodes of a topology.
pub type SerdeRef<T> = Arc<dyn Serde<T>>;

/// A type with a default serde. [`json_serde!`](crate::json_serde) implements it for any type that supports
/// serde.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no default serde",
    note = "for JSON, derive `Serialize` and `Deserialize` and call `streams::json_serde!({Self})`; \
            for another format, implement `Serde` and `DefaultSerde`"
)]
pub trait DefaultSerde: Sized + 'static {
    /// Returns the default serde.
    fn default_serde() -> SerdeRef<Self>;
}

/// Serializes an optional value.
pub(crate) fn to_bytes<T>(
    serde: &dyn Serde<T>,
    topic: &str,
    data: Option<&T>,
) -> Result<Option<Bytes>, BoxError> {
    match data {
        Some(data) if !serde.is_null(data) => serde.serialize(topic, data).map(Some),
        _ => Ok(None),
    }
}

/// Deserializes nullable bytes.
pub(crate) fn from_bytes<T>(
    serde: &dyn Serde<T>,
    topic: &str,
    bytes: Option<&Bytes>,
) -> Result<Option<T>, BoxError> {
    bytes.map_or_else(|| Ok(serde.null()), |bytes| serde.deserialize(topic, bytes).map(Some))
}

/// The serde for strings, numbers and bytes, compatible with Kafka's built-in serdes.
#[derive(Clone, Copy, Debug)]
pub struct Plain;

/// The JSON serde.
#[derive(Clone, Copy, Debug)]
pub struct Json;

impl<T: Serialize + DeserializeOwned> Serde<T> for Json {
    fn serialize(&self, _topic: &str, data: &T) -> Result<Bytes, BoxError> {
        Ok(serde_json::to_vec(data)?.into())
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<T, BoxError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

#[cfg(feature = "schemas")]
impl<T: Serialize + DeserializeOwned> Serde<T> for formats::SchemaSerde {
    fn serialize(&self, topic: &str, data: &T) -> Result<Bytes, BoxError> {
        Ok(self.encode(topic, data)?)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<T, BoxError> {
        self.deserialize_with_schema_id(topic, bytes, None)
    }

    fn drops_schema_id_header(&self) -> bool {
        true
    }

    /// Waits for an unavailable registry, because an error here may skip the record.
    fn deserialize_with_schema_id(
        &self,
        _topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<T, BoxError> {
        loop {
            match self.decode_with_schema_id(bytes, header) {
                Err(formats::Error::Unavailable(_)) => {
                    std::thread::sleep(std::time::Duration::from_millis(100))
                }
                result => return Ok(result?),
            }
        }
    }
}

/// Makes JSON the default serde of types that implement `Serialize` and `Deserialize`.
///
/// ```
/// #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// struct PageView { user: String, page: String }
///
/// streams::json_serde!(PageView);
/// ```
#[macro_export]
macro_rules! json_serde {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::DefaultSerde for $type {
            fn default_serde() -> $crate::SerdeRef<Self> {
                ::std::sync::Arc::new($crate::Json)
            }
        }
    )+};
}

macro_rules! plain {
    ($($type:ty: $write:expr, $read:expr;)+) => {$(
        impl Serde<$type> for Plain {
            fn serialize(&self, _topic: &str, data: &$type) -> Result<Bytes, BoxError> {
                let write: fn(&$type) -> Bytes = $write;
                Ok(write(data))
            }

            fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<$type, BoxError> {
                let read: fn(&Bytes) -> Result<$type, BoxError> = $read;
                read(bytes)
            }
        }

        impl DefaultSerde for $type {
            fn default_serde() -> SerdeRef<Self> {
                Arc::new(Plain)
            }
        }
    )+};
}

fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], BoxError> {
    bytes.try_into().map_err(|_| format!("{} bytes where {N} are expected", bytes.len()).into())
}

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

plain! {
    String: |text| copy(text.as_bytes()), |bytes| Ok(std::str::from_utf8(bytes)?.to_owned());
    Bytes: Bytes::clone, |bytes| Ok(bytes.clone());
    Vec<u8>: |data| copy(data), |bytes| Ok(bytes.to_vec());
    i64: |number| copy(&number.to_be_bytes()), |bytes| Ok(i64::from_be_bytes(array(bytes)?));
    i32: |number| copy(&number.to_be_bytes()), |bytes| Ok(i32::from_be_bytes(array(bytes)?));
    i16: |number| copy(&number.to_be_bytes()), |bytes| Ok(i16::from_be_bytes(array(bytes)?));
    u64: |number| copy(&number.to_be_bytes()), |bytes| Ok(u64::from_be_bytes(array(bytes)?));
    u32: |number| copy(&number.to_be_bytes()), |bytes| Ok(u32::from_be_bytes(array(bytes)?));
    u16: |number| copy(&number.to_be_bytes()), |bytes| Ok(u16::from_be_bytes(array(bytes)?));
    usize: |number| copy(&(*number as u64).to_be_bytes()), |bytes| Ok(u64::from_be_bytes(array(bytes)?).try_into()?);
    f64: |number| copy(&number.to_be_bytes()), |bytes| Ok(f64::from_be_bytes(array(bytes)?));
    f32: |number| copy(&number.to_be_bytes()), |bytes| Ok(f32::from_be_bytes(array(bytes)?));
    bool: |truth| copy(&[u8::from(*truth)]), |bytes| Ok(array::<1>(bytes)? != [0]);
    (): |()| Bytes::new(), |_| Ok(());
}

/// Lists are JSON arrays. `Vec<u8>` is raw bytes.
impl<T: DefaultSerde + Serialize + DeserializeOwned> DefaultSerde for Vec<T> {
    fn default_serde() -> SerdeRef<Self> {
        Arc::new(Json)
    }
}

macro_rules! tuples {
    ($(($($field:ident),+))+) => {$(
        /// Tuples are JSON arrays.
        impl<$($field: Serialize + DeserializeOwned + 'static),+> DefaultSerde for ($($field,)+) {
            fn default_serde() -> SerdeRef<Self> {
                Arc::new(Json)
            }
        }
    )+};
}

tuples! { (A, B) (A, B, C) (A, B, C, D) (A, B, C, D, E) (A, B, C, D, E, F) }

/// The serde of `Option<V>`, which exposes nulls to the application as `None`.
struct Nullable<T>(SerdeRef<T>);

impl<T> Serde<Option<T>> for Nullable<T> {
    fn serialize(&self, topic: &str, data: &Option<T>) -> Result<Bytes, BoxError> {
        data.as_ref().map_or_else(|| Ok(Bytes::new()), |data| self.0.serialize(topic, data))
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Option<T>, BoxError> {
        self.deserialize_with_schema_id(topic, bytes, None)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.0.drops_schema_id_header()
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Option<T>, BoxError> {
        self.0.deserialize_with_schema_id(topic, bytes, header).map(Some)
    }

    fn null(&self) -> Option<Option<T>> {
        Some(None)
    }

    fn is_null(&self, data: &Option<T>) -> bool {
        data.is_none()
    }
}

impl<T: DefaultSerde> DefaultSerde for Option<T> {
    fn default_serde() -> SerdeRef<Self> {
        Arc::new(Nullable(T::default_serde()))
    }
}

const TIMESTAMP_BYTES: usize = 8;

/// A key and the start of its window: `key | start i64 |`. The end follows from the size.
pub(crate) struct TimeWindowed<K> {
    pub(crate) keys: SerdeRef<K>,
    pub(crate) size: i64,
}

impl<K> Serde<Windowed<K>> for TimeWindowed<K> {
    fn serialize(&self, topic: &str, data: &Windowed<K>) -> Result<Bytes, BoxError> {
        let mut bytes = self.keys.serialize(topic, &data.key)?.to_vec();
        bytes.extend_from_slice(&data.window.start.to_be_bytes());
        Ok(bytes.into())
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Windowed<K>, BoxError> {
        self.deserialize_with_schema_id(topic, bytes, None)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.keys.drops_schema_id_header()
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Windowed<K>, BoxError> {
        let split = bytes.len().checked_sub(TIMESTAMP_BYTES).ok_or("a windowed key without a window")?;
        let start = i64::from_be_bytes(array(&bytes[split..])?);
        let key = self.keys.deserialize_with_schema_id(topic, &bytes.slice(..split), header)?;
        Ok(Windowed { key, window: Window { start, end: start.saturating_add(self.size) } })
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        &key[..key.len().saturating_sub(TIMESTAMP_BYTES)]
    }
}

/// A key and its session: `key | end i64 | start i64 |`.
pub(crate) struct SessionWindowed<K>(pub(crate) SerdeRef<K>);

impl<K> Serde<Windowed<K>> for SessionWindowed<K> {
    fn serialize(&self, topic: &str, data: &Windowed<K>) -> Result<Bytes, BoxError> {
        let mut bytes = self.0.serialize(topic, &data.key)?.to_vec();
        bytes.extend_from_slice(&data.window.end.to_be_bytes());
        bytes.extend_from_slice(&data.window.start.to_be_bytes());
        Ok(bytes.into())
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Windowed<K>, BoxError> {
        self.deserialize_with_schema_id(topic, bytes, None)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.0.drops_schema_id_header()
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Windowed<K>, BoxError> {
        let split = bytes.len().checked_sub(2 * TIMESTAMP_BYTES).ok_or("a windowed key without a session")?;
        let end = i64::from_be_bytes(array(&bytes[split..split + TIMESTAMP_BYTES])?);
        let start = i64::from_be_bytes(array(&bytes[split + TIMESTAMP_BYTES..])?);
        let key = self.0.deserialize_with_schema_id(topic, &bytes.slice(..split), header)?;
        Ok(Windowed { key, window: Window { start, end } })
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        &key[..key.len().saturating_sub(2 * TIMESTAMP_BYTES)]
    }
}

/// The default serde does not know the window size, so deserialized windows have an unbounded end.
impl<K: DefaultSerde> DefaultSerde for Windowed<K> {
    fn default_serde() -> SerdeRef<Self> {
        Arc::new(TimeWindowed { keys: K::default_serde(), size: i64::MAX })
    }
}

/// Returns the serde for keys of tumbling, hopping and sliding windows of this size.
pub fn time_windowed_serde<K: DefaultSerde>(size: std::time::Duration) -> SerdeRef<Windowed<K>> {
    Arc::new(TimeWindowed { keys: K::default_serde(), size: crate::window_definitions::ms(size) })
}

/// Returns the serde for keys of session windows.
pub fn session_windowed_serde<K: DefaultSerde>() -> SerdeRef<Windowed<K>> {
    Arc::new(SessionWindowed(K::default_serde()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<T: DefaultSerde + PartialEq + std::fmt::Debug>(data: T, expect: &[u8]) {
        let serde = T::default_serde();
        let bytes = serde.serialize("t", &data).unwrap();
        assert_eq!(bytes[..], expect[..], "{data:?}");
        assert_eq!(serde.deserialize("t", &bytes).unwrap(), data);
    }

    #[test]
    fn the_bytes_are_those_of_kafkas_serdes() {
        check("é".to_owned(), "é".as_bytes());
        check(258_i64, &[0, 0, 0, 0, 0, 0, 1, 2]);
        check(-1_i32, &[255; 4]);
        check(1.5_f64, &[0x3f, 0xf8, 0, 0, 0, 0, 0, 0]);
        check(true, &[1]);
        check(u64::MAX, &[255; 8]);
        check(258_usize, &[0, 0, 0, 0, 0, 0, 1, 2]);
        check(vec![1_u8, 2], &[1, 2]);
        check(vec!["a".to_owned()], br#"["a"]"#);
        check(("a".to_owned(), 1_i64), br#"["a",1]"#);
        let window = Window { start: 5, end: i64::MAX };
        check(Windowed { key: "k".to_owned(), window }, b"k\0\0\0\0\0\0\0\x05");
    }

    #[test]
    fn bytes_of_another_format_are_refused() {
        let long = i64::default_serde().deserialize("t", &Bytes::from_static(b"12"));
        assert_eq!(long.unwrap_err().to_string(), "2 bytes where 8 are expected");
        assert!(String::default_serde().deserialize("t", &Bytes::from_static(&[0xff])).is_err());
        assert!(Windowed::<String>::default_serde().deserialize("t", &Bytes::from_static(b"k")).is_err());
    }
}
