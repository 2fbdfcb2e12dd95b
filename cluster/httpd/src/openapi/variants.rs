//! Reshapes the schemas of Rust enums for client generators, which make a class of each named schema and cannot tell
//! constants in a union apart. The schemas still admit the same JSON.

use serde_json::{Map, Value, json};

type Schemas = Map<String, Value>;

/// Gives each enum a plain list of its names, and each variant with fields a schema of its own.
pub fn name_variants(schemas: &mut Schemas) {
    let names: Vec<_> = schemas.keys().cloned().collect();
    for name in names {
        let mut schema = schemas[&name].clone();
        reshape(&name, &mut schema, schemas);
        schemas.insert(name, schema);
    }
}

fn reshape(name: &str, schema: &mut Value, schemas: &mut Schemas) {
    let Some(fields) = schema.as_object_mut() else {
        return;
    };
    // The variants of an untagged enum may overlap.
    let is_untagged = fields.contains_key("anyOf");
    let keyword = if is_untagged { "anyOf" } else { "oneOf" };
    let Some(Value::Array(variants)) = fields.remove(keyword) else {
        return;
    };
    let (units, objects): (Vec<_>, Vec<_>) = variants
        .into_iter()
        .partition(|variant| !words(variant).is_empty());
    if objects.is_empty() {
        *schema = word_list(schema["description"].as_str(), &units);
        return;
    }
    let (mut members, mut mapping) = (Vec::new(), Map::new());
    if !units.is_empty() {
        let about = format!("The values of `{name}` that have no fields.");
        let list = word_list(Some(&about), &units);
        members.push(define(format!("{name}Name"), list, schemas));
    }
    let tag = common_tag(&objects);
    for (number, mut variant) in (1..).zip(objects) {
        let word = match &tag {
            Some(tag) => variant["properties"][tag]["const"].as_str(),
            None => variant["required"][0].as_str().filter(|_| !is_untagged),
        };
        let word = word.map_or_else(|| number.to_string(), str::to_owned);
        let own_name = format!("{name}{}", pascal_case(&word));
        name_fields(&own_name, &mut variant, schemas);
        let member = define(own_name, variant, schemas);
        mapping.insert(word, member["$ref"].clone());
        members.push(member);
    }
    schema[keyword] = members.into();
    if let Some(tag) = tag.filter(|_| units.is_empty()) {
        schema["discriminator"] = json!({"propertyName": tag, "mapping": mapping});
    }
}

/// Returns the strings that a variant without fields stands for. Variants without a doc comment share one schema.
fn words(variant: &Value) -> Vec<&str> {
    let listed = variant["enum"].as_array().into_iter().flatten();
    let all = listed.chain([&variant["const"]]);
    all.filter_map(Value::as_str).collect()
}

/// Returns a plain enum whose description lists the meanings of its values.
fn word_list(about: Option<&str>, units: &[Value]) -> Value {
    let meanings = units.iter().filter_map(|unit| {
        let meaning = unit["description"].as_str()?.replace('\n', " ");
        Some(format!("\n- `{}`: {meaning}", words(unit).join("`, `")))
    });
    let description = about.unwrap_or_default().to_owned() + "\n" + &meanings.collect::<String>();
    let values: Vec<_> = units.iter().flat_map(words).collect();
    json!({"type": "string", "enum": values, "description": description.trim()})
}

/// Returns the field whose value tells the variants apart, such as `do` in a payload.
fn common_tag(variants: &[Value]) -> Option<String> {
    let mut names = variants.first()?["properties"].as_object()?.keys();
    let is_in = |variant: &Value, name: &str| variant["properties"][name]["const"].is_string();
    names
        .find(|name| variants.iter().all(|variant| is_in(variant, name)))
        .cloned()
}

/// Names the object that holds a variant's fields, and turns its tag into an enum of one value.
fn name_fields(name: &str, variant: &mut Value, schemas: &mut Schemas) {
    let fields = variant.get_mut("properties").and_then(Value::as_object_mut);
    for field in fields.into_iter().flat_map(Map::values_mut) {
        let is_map = field
            .get("additionalProperties")
            .is_some_and(|it| !it.is_boolean());
        if let Some(word) = field.as_object_mut().and_then(|it| it.remove("const")) {
            field["enum"] = json!([word]);
        } else if field["type"] == "object" && !is_map {
            *field = define(format!("{name}Fields"), field.take(), schemas);
        }
    }
}

/// Adds a schema under `name`, or under a longer name if that is taken, and returns a reference to it.
fn define(mut name: String, schema: Value, schemas: &mut Schemas) -> Value {
    while schemas.contains_key(&name) {
        name += "Variant";
    }
    let reference = json!({"$ref": format!("#/components/schemas/{name}")});
    schemas.insert(name, schema);
    reference
}

fn pascal_case(word: &str) -> String {
    let parts = word.split(|letter: char| !letter.is_ascii_alphanumeric());
    let parts = parts.filter_map(|part| part.split_at_checked(1));
    parts
        .map(|(first, rest)| first.to_uppercase() + rest)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_get_names_that_no_other_schema_has() {
        let held = json!({"type": "object", "properties": {"until": {"type": "integer"}}});
        let mut schemas = Map::from_iter([
            ("StateOnHold".to_owned(), json!({"type": "integer"})),
            (
                "State".to_owned(),
                json!({"oneOf": [
                    {"type": "string", "enum": ["new", "old"]},
                    {"type": "string", "const": "done", "description": "It is\nover."},
                    {"type": "object", "properties": {"on-hold": held}, "required": ["on-hold"]},
                ]}),
            ),
        ]);
        name_variants(&mut schemas);
        let named = |name: &str| json!({"$ref": format!("#/components/schemas/{name}")});
        assert_eq!(
            schemas["State"],
            json!({"oneOf": [named("StateName"), named("StateOnHoldVariant")]})
        );
        assert_eq!(schemas["StateName"]["enum"], json!(["new", "old", "done"]));
        let description = schemas["StateName"]["description"].as_str().unwrap();
        assert!(
            description.ends_with("\n\n- `done`: It is over."),
            "{description}"
        );
        assert_eq!(schemas["StateOnHold"], json!({"type": "integer"}));
        assert_eq!(schemas["StateOnHoldFields"], held);
    }
}
