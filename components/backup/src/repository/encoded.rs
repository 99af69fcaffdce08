//! Keys in JSON: Base64, and a range as a list of two keys.

pub(crate) mod key {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(key: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(key))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map(Bytes::from).map_err(D::Error::custom)
    }
}

pub(crate) mod range {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use types::KeyRange;

    #[derive(Serialize, Deserialize)]
    struct Bounds(#[serde(with = "super::key")] Bytes, #[serde(with = "super::key")] Bytes);

    pub(crate) fn serialize<S: Serializer>(range: &KeyRange, serializer: S) -> Result<S::Ok, S::Error> {
        Bounds(range.start_key.clone(), range.end_key.clone()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<KeyRange, D::Error> {
        Bounds::deserialize(deserializer).map(|Bounds(start_key, end_key)| KeyRange { start_key, end_key })
    }
}

/// A position is a text, because JSON's numbers end at 2^53 in many programs.
pub(crate) mod position {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use types::feed::Position;

    pub(crate) fn serialize<S: Serializer>(position: &Position, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(position)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Position, D::Error> {
        Position::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("it is no position"))
    }
}
