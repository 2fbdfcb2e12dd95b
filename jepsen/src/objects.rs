//! Checks the `:read`, `:write` and `:cas` operations of a history, on one register or on many with `[key value]`
//! values.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use anyhow::{Context, bail};

use crate::edn::Edn;
use crate::history::{History, Kind, MISMATCH, Operation};
use crate::linear::{Budget, Linearizability, Timed, check};
use crate::register::RegisterOp;
use crate::verdict::Finding;

const PROPERTY: &str = "linearizable registers";
/// The configuration limit per register in the quick first pass.
const EASY: usize = 100_000;

/// Operations of each register, by the text of its key.
type Registers = BTreeMap<String, Vec<Timed>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    /// The history has a single register.
    None,
    /// Values are `[key value]`.
    InValue,
}

/// Checks each register separately, because linearizability is compositional. The time budget covers all registers:
/// hard registers share the time left after a quick first pass.
///
/// Failed operations are ignored, except that a compare-and-set whose error starts with `mismatch` counts as a read.
pub fn registers_are_linearizable(history: &History, keys: Keys, budget: Budget) -> Finding {
    let registers = match registers(history, keys) {
        Ok(registers) => registers,
        Err(error) => return Finding::unknown(PROPERTY, format!("{error:#}")),
    };
    let began = Instant::now();
    let returned = |of: &Vec<Timed>| of.iter().filter(|op| op.returned.is_some()).count();
    let operations: usize = registers.values().map(returned).sum();
    let is_hard = |of: &[Timed]| !is_plainly_linearizable(of, budget);
    let hard: Vec<_> = registers.iter().filter(|(_, of)| is_hard(of)).collect();
    let mut undecided = Vec::new();
    for (done, (key, of)) in hard.iter().enumerate() {
        let left = budget.time.saturating_sub(began.elapsed());
        let time = left.div_f64((hard.len() - done) as f64);
        match check(of, Budget { time, ..budget }) {
            Linearizability::Linearizable => {}
            Linearizability::Exhausted => undecided.push(key.as_str()),
            Linearizability::Violated(at) => {
                let seen = &of[at];
                let detail = format!(
                    "register {key}: no order explains {:?}, called at event {} and acknowledged at {:?}",
                    seen.op, seen.called, seen.returned
                );
                return Finding::invalid(PROPERTY, detail);
            }
        }
    }
    if !undecided.is_empty() {
        let keys = undecided.join(", ");
        let detail = format!("the search ran out of its budget on {keys}");
        return Finding::unknown(PROPERTY, detail);
    }
    if operations == 0 {
        return Finding::unknown(PROPERTY, "no acknowledged :read, :write or :cas");
    }
    let detail = format!("{operations} operations on {} registers", registers.len());
    Finding::valid(PROPERTY, detail)
}

/// True if the register is linearizable without the unacknowledged writes whose value was never observed. Each such
/// write doubles the search space and rarely matters.
fn is_plainly_linearizable(operations: &[Timed], budget: Budget) -> bool {
    let seen = operations
        .iter()
        .filter_map(|operation| match operation.op {
            RegisterOp::Read(value) => value,
            RegisterOp::CompareAndSet { expected, .. } => Some(expected),
            RegisterOp::Write(_) | RegisterOp::Mismatch(_) => None,
        });
    let seen: HashSet<i64> = seen.collect();
    let matters = |operation: &&Timed| match operation.op {
        _ if operation.returned.is_some() => true,
        RegisterOp::Write(new) | RegisterOp::CompareAndSet { new, .. } => seen.contains(&new),
        RegisterOp::Read(_) | RegisterOp::Mismatch(_) => false,
    };
    let plain: Vec<_> = operations.iter().filter(matters).cloned().collect();
    let easy = Budget {
        configurations: EASY,
        ..budget
    };
    check(&plain, easy) == Linearizability::Linearizable
}

fn registers(history: &History, keys: Keys) -> anyhow::Result<Registers> {
    let mut registers = Registers::new();
    for operation in history.operations() {
        let index = operation.invoke.index;
        let found = timed(&operation, keys).with_context(|| format!("event {index}"))?;
        if let Some((key, timed)) = found {
            registers.entry(key).or_default().push(timed);
        }
    }
    Ok(registers)
}

/// Converts an operation for the register model. Returns `None` if it does not constrain any register.
fn timed(operation: &Operation<'_>, keys: Keys) -> anyhow::Result<Option<(String, Timed)>> {
    let f = operation.invoke.f.as_str();
    if !["read", "write", "cas"].contains(&f) {
        return Ok(None);
    }
    let kind = operation.kind();
    let error = operation.outcome.and_then(|event| event.error.as_deref());
    let mismatched = f == "cas" && error.is_some_and(|error| error.starts_with(MISMATCH));
    let says_nothing = match kind {
        Kind::Fail => !mismatched,
        // A read without a result constrains nothing.
        Kind::Info | Kind::Invoke => f == "read",
        Kind::Ok => false,
    };
    if says_nothing {
        return Ok(None);
    }
    // A read's value is in its outcome. Other operations carry theirs in the invocation.
    let value = match f {
        "read" => operation.ok_value().unwrap_or(&Edn::Nil),
        _ => &operation.invoke.value,
    };
    let (key, value) = match (keys, value) {
        (Keys::None, value) => (String::new(), value),
        (Keys::InValue, Edn::Vector(pair)) if pair.len() == 2 => (pair[0].to_string(), &pair[1]),
        (Keys::InValue, other) => bail!("`{other}` is not [key value]"),
    };
    let op = match (f, value) {
        ("read", Edn::Nil) => RegisterOp::Read(None),
        ("read", Edn::Int(value)) => RegisterOp::Read(Some(*value)),
        ("write", Edn::Int(value)) => RegisterOp::Write(*value),
        ("cas", Edn::Vector(pair)) => match pair.as_slice() {
            [Edn::Int(expected), Edn::Int(_)] if mismatched => RegisterOp::Mismatch(*expected),
            [Edn::Int(expected), Edn::Int(new)] => RegisterOp::CompareAndSet {
                expected: *expected,
                new: *new,
            },
            _ => bail!("`{value}` is not an integer pair [expected new]"),
        },
        _ => bail!("`{value}` is not a register value: expected an integer or nil"),
    };
    let at = |index: usize| i64::try_from(index).unwrap_or(i64::MAX);
    let returned = operation.outcome.filter(|_| kind != Kind::Info);
    let timed = Timed {
        op,
        called: at(operation.invoke.index),
        returned: returned.map(|event| at(event.index)),
    };
    Ok(Some((key, timed)))
}

#[cfg(test)]
mod tests;
