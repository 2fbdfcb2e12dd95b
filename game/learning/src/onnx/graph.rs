//! The messages of an ONNX file, reduced to the fields that the export writes. The tags are those of `onnx.proto`.

use prost::Message;

/// Element types of tensors.
const FLOAT: i32 = 1;
const INT64: i32 = 7;
/// Types of attributes.
const INT: i32 = 2;
const INTS: i32 = 7;

#[derive(Clone, PartialEq, Message)]
pub struct ModelProto {
    #[prost(int64, tag = "1")]
    pub ir_version: i64,
    #[prost(string, tag = "2")]
    pub producer_name: String,
    #[prost(message, required, tag = "7")]
    pub graph: GraphProto,
    #[prost(message, repeated, tag = "8")]
    pub opset_import: Vec<OperatorSetProto>,
    #[prost(message, repeated, tag = "14")]
    pub metadata_props: Vec<PropertyProto>,
}

#[derive(Clone, PartialEq, Message)]
pub struct OperatorSetProto {
    #[prost(int64, tag = "2")]
    pub version: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct PropertyProto {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// Operations in topological order, with their constants.
#[derive(Clone, PartialEq, Message)]
pub struct GraphProto {
    #[prost(message, repeated, tag = "1")]
    pub node: Vec<NodeProto>,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(message, repeated, tag = "5")]
    pub initializer: Vec<TensorProto>,
    #[prost(message, repeated, tag = "11")]
    pub input: Vec<ValueInfoProto>,
    #[prost(message, repeated, tag = "12")]
    pub output: Vec<ValueInfoProto>,
}

#[derive(Clone, PartialEq, Message)]
pub struct NodeProto {
    #[prost(string, repeated, tag = "1")]
    pub input: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub output: Vec<String>,
    #[prost(string, tag = "4")]
    pub op_type: String,
    #[prost(message, repeated, tag = "5")]
    pub attribute: Vec<AttributeProto>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AttributeProto {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, optional, tag = "3")]
    pub int: Option<i64>,
    #[prost(int64, repeated, tag = "8")]
    pub ints: Vec<i64>,
    #[prost(int32, tag = "20")]
    pub kind: i32,
}

/// A constant, stored little-endian.
#[derive(Clone, PartialEq, Message)]
pub struct TensorProto {
    #[prost(int64, repeated, tag = "1")]
    pub dims: Vec<i64>,
    #[prost(int32, tag = "2")]
    pub data_type: i32,
    #[prost(string, tag = "8")]
    pub name: String,
    #[prost(bytes, tag = "9")]
    pub raw_data: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ValueInfoProto {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub kind: TypeProto,
}

/// The type of a value, which is always a tensor here.
#[derive(Clone, PartialEq, Message)]
pub struct TypeProto {
    #[prost(message, required, tag = "1")]
    pub tensor: TensorTypeProto,
}

#[derive(Clone, PartialEq, Message)]
pub struct TensorTypeProto {
    #[prost(int32, tag = "1")]
    pub elem_type: i32,
    #[prost(message, required, tag = "2")]
    pub shape: ShapeProto,
}

#[derive(Clone, PartialEq, Message)]
pub struct ShapeProto {
    #[prost(message, repeated, tag = "1")]
    pub dim: Vec<DimensionProto>,
}

/// A fixed size, or the name of a variable size.
#[derive(Clone, PartialEq, Message)]
pub struct DimensionProto {
    #[prost(int64, optional, tag = "1")]
    pub size: Option<i64>,
    #[prost(string, optional, tag = "2")]
    pub name: Option<String>,
}

/// Builds a graph one operation at a time. Each method returns the name of the value that it adds.
impl GraphProto {
    /// Adds an input with any number of rows of `shape`.
    pub fn add_input(&mut self, name: &str, shape: &[usize]) -> String {
        self.input.push(rows_of(name, shape));
        name.to_owned()
    }

    /// Publishes `value`, which has rows of `width` numbers, as the output `name`.
    pub fn add_output(&mut self, name: &str, value: &str, width: usize) {
        self.apply("Identity", &[value]);
        let last = self.node.len() - 1;
        self.node[last].output = vec![name.to_owned()];
        self.output.push(rows_of(name, &[width]));
    }

    pub fn floats(&mut self, name: &str, shape: &[usize], values: &[f32]) -> String {
        let bytes = values.iter().flat_map(|value| value.to_le_bytes());
        self.constant(name, shape, FLOAT, bytes.collect())
    }

    pub fn integers(&mut self, values: &[i64]) -> String {
        let name = format!("integers_{}", self.initializer.len());
        let bytes = values.iter().flat_map(|value| value.to_le_bytes());
        self.constant(&name, &[values.len()], INT64, bytes.collect())
    }

    pub fn apply(&mut self, operator: &str, inputs: &[&str]) -> String {
        self.apply_with(operator, inputs, &[])
    }

    pub fn apply_with(
        &mut self,
        operator: &str,
        inputs: &[&str],
        attributes: &[AttributeProto],
    ) -> String {
        let output = format!("{operator}_{}", self.node.len());
        self.node.push(NodeProto {
            input: inputs.iter().map(|&input| input.to_owned()).collect(),
            output: vec![output.clone()],
            op_type: operator.to_owned(),
            attribute: attributes.to_vec(),
        });
        output
    }

    /// Gives each row of `value` the sizes in `shape`. All are spelled out, because none can be inferred from no rows.
    pub fn reshape(&mut self, value: &str, shape: &[usize]) -> String {
        // A 0 keeps the number of rows.
        let sizes = std::iter::once(0).chain(shape.iter().map(|&size| size as i64));
        let shape = self.integers(&sizes.collect::<Vec<_>>());
        self.apply("Reshape", &[value, &shape])
    }

    pub fn gather(&mut self, value: &str, axis: i64, at: impl Iterator<Item = usize>) -> String {
        let indices = self.integers(&at.map(|index| index as i64).collect::<Vec<_>>());
        self.apply_with("Gather", &[value, &indices], &[int("axis", axis)])
    }

    /// Replaces each number by the sum of those before it along `axis`.
    pub fn sums_before(&mut self, value: &str, axis: i64) -> String {
        let name = format!("axis_{}", self.initializer.len());
        let axis = self.constant(&name, &[], INT64, axis.to_le_bytes().into());
        self.apply_with("CumSum", &[value, &axis], &[int("exclusive", 1)])
    }

    /// Joins the columns of `values`.
    pub fn concat(&mut self, values: &[&str]) -> String {
        self.apply_with("Concat", values, &[int("axis", 1)])
    }

    fn constant(&mut self, name: &str, shape: &[usize], kind: i32, bytes: Vec<u8>) -> String {
        self.initializer.push(TensorProto {
            dims: shape.iter().map(|&size| size as i64).collect(),
            data_type: kind,
            name: name.to_owned(),
            raw_data: bytes,
        });
        name.to_owned()
    }
}

fn int(name: &str, value: i64) -> AttributeProto {
    AttributeProto {
        name: name.to_owned(),
        int: Some(value),
        ints: Vec::new(),
        kind: INT,
    }
}

pub fn ints(name: &str, values: &[i64]) -> AttributeProto {
    AttributeProto {
        name: name.to_owned(),
        int: None,
        ints: values.to_vec(),
        kind: INTS,
    }
}

fn rows_of(name: &str, shape: &[usize]) -> ValueInfoProto {
    let dimension = |size, name| DimensionProto { size, name };
    let mut dim = vec![dimension(None, Some("rows".to_owned()))];
    dim.extend(shape.iter().map(|&size| dimension(Some(size as i64), None)));
    let tensor = TensorTypeProto {
        elem_type: FLOAT,
        shape: ShapeProto { dim },
    };
    ValueInfoProto {
        name: name.to_owned(),
        kind: TypeProto { tensor },
    }
}
