//! The tagged form of entries, snapshots and calls: MessagePack with the names of fields and variants.
//!
//! The names are part of the format, and their order is not. A type that has been stored gains a field with the
//! attributes of [`added`].

mod decoder;

use riftmesh_base::DecodeError;
use rmp_serde::config::BytesMode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Gives equal bytes for equal values. Panics if `value` refuses to be serialized. No type that is stored or sent does.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    // Without `ForceAll`, a hash would be an array of numbers, half of which take two bytes.
    let mut serializer = rmp_serde::Serializer::new(&mut bytes)
        .with_struct_map()
        .with_bytes(BytesMode::ForceAll);
    #[expect(clippy::expect_used, reason = "writing to a vector cannot fail")]
    value.serialize(&mut serializer).expect("a plain value");
    bytes
}

/// Decodes a value that must fill `bytes` exactly. A field or variant that this build lacks is an error, because
/// skipping it would let replicas diverge, or carry out half of a request.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decoder::decode(bytes).map_err(|error| malformed(&error.to_string()))
}

/// Shortens the reason, which may quote the input or list every variant.
fn malformed(reason: &str) -> DecodeError {
    let reason = reason.split(", expected one of").next().unwrap_or(reason);
    DecodeError::Malformed(reason.chars().take(200).collect())
}

/// Returns the bytes that make a tagged sequence of the `count` values which follow them.
pub(crate) fn sequence_head(count: usize) -> Vec<u8> {
    let mut bytes = encode(&vec![false; count]);
    bytes.truncate(bytes.len() - count);
    bytes
}

/// A field that a stored or sent type has gained:
///
/// ```text
/// #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
/// ```
///
/// The field is left out while it has its default, so the type keeps its bytes. It may get another value only from its
/// level on. Only a type that levels 7 and 8 stored by position needs `with`.
pub mod added {
    use std::fmt::{self, Formatter};
    use std::marker::PhantomData;

    use serde::de::{SeqAccess, Visitor};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }

    /// Writes the field as a tuple of one, or as itself in JSON.
    pub fn serialize<T: Serialize, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            value.serialize(to)
        } else {
            (value,).serialize(to)
        }
    }

    /// Asks for an empty tuple. The positional form then consumes nothing, while the tagged form gives what it has.
    pub fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        if from.is_human_readable() {
            T::deserialize(from)
        } else {
            from.deserialize_tuple(0, FirstOrDefault(PhantomData))
        }
    }

    struct FirstOrDefault<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for FirstOrDefault<T> {
        type Value = T;

        fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
            f.write_str("a tuple of one")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut tuple: A) -> Result<T, A::Error> {
            Ok(tuple.next_element()?.unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::{IpAddr, SocketAddr};

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;
    use riftmesh_base::BlobHash;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Put { size: u32, name: String },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        Put {
            size: u32,
            #[serde(default, skip_serializing_if = "added::is_default", with = "added")]
            copies: u8,
            name: String,
        },
        Drop,
    }

    fn put(copies: u8) -> New {
        let (size, name) = (300, "a".to_owned());
        New::Put { size, copies, name }
    }

    fn error<T: DeserializeOwned + std::fmt::Debug>(bytes: &[u8]) -> String {
        decode::<T>(bytes).unwrap_err().to_string()
    }

    #[test]
    fn an_added_field_changes_no_byte_until_it_is_used() {
        let (size, name) = (300, "a".to_owned());
        let old = Old::Put { size, name };
        assert_eq!(encode(&put(0)), encode(&old));
        assert_eq!(decode(&encode(&old)), Ok(put(0)));
        let positional = riftmesh_base::encode(&old);
        assert_eq!(riftmesh_base::decode(&positional), Ok(put(0)));
        assert_eq!(decode(&encode(&put(3))), Ok(put(3)));
    }

    #[test]
    fn unknown_fields_and_variants_are_refused() {
        let field = error::<Old>(&encode(&put(3)));
        assert!(
            field.contains("a field that this build does not know"),
            "{field}"
        );
        let beside_a_missing_one = b"\x81\xa6Cancel\x82\xa3job\x01\xa5force\xc3";
        assert_eq!(error::<crate::Body>(beside_a_missing_one), field);
        let variant = error::<Old>(&encode(&New::Drop));
        assert!(variant.contains("unknown variant `Drop`"), "{variant}");
    }

    #[test]
    fn a_field_with_a_default_may_be_missing() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Counted {
            #[serde(default)]
            count: u8,
        }
        assert_eq!(decode(b"\x80"), Ok(Counted { count: 0 }));
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Every {
        Unit,
        Newtype(Option<i64>),
        Tuple(Vec<u8>, (u8, u8), (u8, String), [u8; 3]),
        Struct {
            map: BTreeMap<(u16, bool), Vec<u32>>,
            address: SocketAddr,
            float: f64,
            unit: (),
        },
    }

    fn every() -> impl Strategy<Value = Vec<Every>> {
        let map = btree_map(any::<(u16, bool)>(), any::<Vec<u32>>(), 0..3);
        let one = prop_oneof![
            any::<()>().prop_map(|()| Every::Unit),
            any::<Option<i64>>().prop_map(Every::Newtype),
            any::<(Vec<u8>, (u8, u8), (u8, String), [u8; 3])>()
                .prop_map(|(a, b, c, d)| Every::Tuple(a, b, c, d)),
            (map, any::<(IpAddr, u16)>(), -1e9..1e9).prop_map(|(map, address, float)| {
                Every::Struct {
                    map,
                    address: address.into(),
                    float,
                    unit: (),
                }
            }),
        ];
        vec(one, 0..20)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(9), failure_persistence: None, ..ProptestConfig::default() })]

        /// A damaged value may be refused where `rmp-serde` is lenient, but is never read differently.
        #[test]
        fn the_decoder_agrees_with_that_of_rmp_serde(value in every(), changes in any::<[(Index, u8); 8]>()) {
            let bytes = encode(&value);
            prop_assert_eq!(decode(&bytes), Ok(value));
            for (at, byte) in changes {
                let mut damaged = bytes.clone();
                *at.get_mut(&mut damaged) = byte;
                if let Ok(ours) = decode::<Vec<Every>>(&damaged) {
                    let theirs: Vec<Every> = rmp_serde::from_slice(&damaged).unwrap();
                    prop_assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
                }
                prop_assert!(decode::<Vec<Every>>(&bytes[..at.index(bytes.len())]).is_err());
            }
        }
    }

    #[test]
    fn hashes_and_payloads_stay_bytes() {
        assert_eq!(encode(&BlobHash::of(b"")).len(), 2 + 32);
        assert_eq!(encode(&vec![0xff_u8; 200]).len(), 2 + 200);
    }

    #[test]
    fn false_lengths_deep_nesting_and_leftovers_are_refused() {
        for marker in [0xc6, 0xdb, 0xdd] {
            let huge = [marker, 0xff, 0xff, 0xff, 0xff, 1];
            assert!(decode::<Vec<u64>>(&huge).is_err());
            assert!(decode::<String>(&huge).is_err());
        }
        let deep = [&b"\x81\xa3Put\x81\xa1x"[..], &vec![0x91; 1 << 20]].concat();
        assert!(error::<Old>(&deep).contains("does not know"));
        for extra in 0..=u8::MAX {
            let longer = [encode(&put(0)), vec![extra]].concat();
            assert!(error::<New>(&longer).contains("left over"), "{extra}");
        }
    }
}
