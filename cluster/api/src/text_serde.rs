//! Serializes cursors and digests as the text that people see.

/// Implements the conversions that `#[serde(into = "String", try_from = "String")]` needs, by `Display` and `FromStr`.
macro_rules! string_conversions {
    ($name:ty) => {
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = <Self as std::str::FromStr>::Err;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }
    };
}

pub(crate) use string_conversions;
