//! JSON Schema for types that are written as text.

/// Implements `JsonSchema` for a type whose JSON form is a string, with further keywords such as `"pattern": "^j"`.
#[macro_export]
macro_rules! text_schema {
    ($name:ty $(, $keyword:literal: $value:expr)*) => {
        impl ::schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> ::std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut ::schemars::SchemaGenerator) -> ::schemars::Schema {
                ::schemars::json_schema!({"type": "string" $(, $keyword: $value)*})
            }
        }
    };
}
