//! Writes curves as TensorBoard's event files. The tags of the messages are those of `event.proto` and `summary.proto`.

use prost::Message;
use serde_json::Value;

/// The name of a run's file. TensorBoard reads those with `tfevents` in their name.
pub const EVENTS: &str = "events.out.tfevents.0.riftmesh";

#[derive(Clone, PartialEq, Message)]
struct EventProto {
    #[prost(double, tag = "1")]
    wall_time: f64,
    #[prost(uint64, tag = "2")]
    step: u64,
    #[prost(message, required, tag = "5")]
    summary: SummaryProto,
}

#[derive(Clone, PartialEq, Message)]
struct SummaryProto {
    #[prost(message, repeated, tag = "1")]
    value: Vec<ScalarProto>,
}

#[derive(Clone, PartialEq, Message)]
struct ScalarProto {
    #[prost(string, tag = "1")]
    tag: String,
    #[prost(float, required, tag = "2")]
    simple_value: f32,
}

/// Returns the record that gives each number in `figures` a point at `step`. Their paths name the curves.
pub fn record(seconds: f64, step: u64, figures: &Value) -> Vec<u8> {
    let summary = SummaryProto {
        value: scalars("", figures),
    };
    let event = EventProto {
        wall_time: seconds,
        step,
        summary,
    }
    .encode_to_vec();
    let checksum = |bytes: &[u8]| {
        let rotated = crc32c::crc32c(bytes).rotate_right(15);
        rotated.wrapping_add(0xa282_ead8).to_le_bytes()
    };
    let length = (event.len() as u64).to_le_bytes();
    [&length[..], &checksum(&length), &event, &checksum(&event)].concat()
}

fn scalars(path: &str, value: &Value) -> Vec<ScalarProto> {
    if let Some(number) = value.as_f64() {
        let tag = path.trim_start_matches('/').to_owned();
        return vec![ScalarProto {
            tag,
            simple_value: number as f32,
        }];
    }
    let fields = value.as_object().into_iter().flatten();
    fields
        .flat_map(|(name, value)| scalars(&format!("{path}/{name}"), value))
        .collect()
}
