//! The numbers of the reference network, and their elementary functions.

use std::ops::{Add, Div, Mul, Sub};

use crate::step::rows::ABSENT;

/// A dual number for forward-mode differentiation: a value and its derivative.
#[derive(Debug, Clone, Copy)]
pub struct Dual {
    pub value: f64,
    pub derivative: f64,
}

impl Dual {
    fn new(value: f64, derivative: f64) -> Self {
        Self { value, derivative }
    }

    /// A number that does not depend on the weights.
    pub(super) fn constant(value: impl Into<f64>) -> Self {
        Self::new(value.into(), 0.0)
    }

    fn exp(self) -> Self {
        let value = self.value.exp();
        Self::new(value, self.derivative * value)
    }

    fn ln(self) -> Self {
        Self::new(self.value.ln(), self.derivative / self.value)
    }
}

impl Add for Dual {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::new(self.value + other.value, self.derivative + other.derivative)
    }
}

impl Sub for Dual {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self::new(self.value - other.value, self.derivative - other.derivative)
    }
}

impl Mul for Dual {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let derivative = self.derivative * other.value + self.value * other.derivative;
        Self::new(self.value * other.value, derivative)
    }
}

impl Div for Dual {
    type Output = Self;

    fn div(self, other: Self) -> Self {
        let value = self.value / other.value;
        let derivative = (self.derivative - value * other.derivative) / other.value;
        Self::new(value, derivative)
    }
}

pub(super) fn sum(terms: impl IntoIterator<Item = Dual>) -> Dual {
    terms.into_iter().fold(Dual::constant(0.0), Add::add)
}

pub(super) fn relu(number: Dual) -> Dual {
    if number.value > 0.0 {
        number
    } else {
        Dual::constant(0.0)
    }
}

pub(super) fn relu_all(numbers: Vec<Dual>) -> Vec<Dual> {
    numbers.into_iter().map(relu).collect()
}

pub(super) fn sigmoid(logit: Dual) -> Dual {
    let one = Dual::constant(1.0);
    one / (one + (Dual::constant(0.0) - logit).exp())
}

pub(super) fn mean(cells: &[Vec<Dual>]) -> Vec<Dual> {
    let count = Dual::constant(cells.len() as f64);
    let channels = 0..cells[0].len();
    let mean = |channel: usize| sum(cells.iter().map(|cell| cell[channel])) / count;
    channels.map(mean).collect()
}

pub(super) fn largest(cells: &[Vec<Dual>]) -> Vec<Dual> {
    let larger = |a: Dual, b: Dual| if b.value > a.value { b } else { a };
    let of_channel = |channel: usize| {
        let numbers = cells.iter().map(|cell| cell[channel]);
        numbers.fold(cells[0][channel], larger)
    };
    (0..cells[0].len()).map(of_channel).collect()
}

pub(super) fn softmax(logits: &[Dual]) -> Vec<f32> {
    let logs = log_softmax(logits);
    logs.iter().map(|log| log.value.exp() as f32).collect()
}

fn log_softmax(logits: &[Dual]) -> Vec<Dual> {
    // Subtract the maximum to prevent overflow. It does not change the result.
    let largest = logits.iter().map(|logit| logit.value);
    let largest = Dual::constant(largest.fold(f64::MIN, f64::max));
    let powers = logits.iter().map(|logit| (*logit - largest).exp());
    let log_sum = largest + sum(powers).ln();
    logits.iter().map(|logit| *logit - log_sum).collect()
}

/// The cross-entropy of `targets` under the softmax of `logits`, in nats.
pub(super) fn cross_entropy(logits: &[Dual], targets: &[f32]) -> Dual {
    let terms = log_softmax(logits).into_iter().zip(targets);
    sum(terms.map(|(log, target)| log * Dual::constant(-f64::from(*target))))
}

/// Returns the cross-entropy for the true `class`, or zero if the class is `ABSENT`.
pub(super) fn class(logits: &[Dual], class: u8) -> Dual {
    if class == ABSENT {
        return Dual::constant(0.0);
    }
    Dual::constant(0.0) - log_softmax(logits)[usize::from(class)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dual_numbers_differentiate() {
        let x = Dual::new(0.7, 1.0);
        let two = Dual::constant(2.0);
        let expected = 1.0 / (1.0 + (-0.7_f64).exp());
        for (name, result, derivative) in [
            ("x² - 2x", x * x - two * x, 2.0 * 0.7 - 2.0),
            ("2 / x", two / x, -2.0 / 0.49),
            ("exp", (x * two).exp(), 2.0 * 1.4_f64.exp()),
            ("ln", x.ln(), 1.0 / 0.7),
            ("sigmoid", sigmoid(x), expected * (1.0 - expected)),
        ] {
            assert!(
                (result.derivative - derivative).abs() < 1e-12,
                "{name}: {result:?}"
            );
        }
    }
}
