//! JSON Schema for types that are written as text.

/// Implements `JsonSchema` for a type whose JSON form is a string.
#[macro_export]
macro_rules! text_schema {
    ($name:ty) => {
        impl ::schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> ::std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut ::schemars::SchemaGenerator) -> ::schemars::Schema {
                generator.subschema_for::<String>()
            }
        }
    };
}
