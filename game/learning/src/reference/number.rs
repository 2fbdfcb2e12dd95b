//! Number types and elementary functions for the reference network.

use std::ops::{Add, Div, Mul, Sub};

use crate::step::rows::ABSENT;

/// A scalar type of the reference network: `f64` or [`Dual`].
pub(super) trait Number:
    Copy
    + Send
    + Sync
    + Add<Output = Self>
    + Sub<Output = Self>
    + Mul<Output = Self>
    + Div<Output = Self>
{
    /// A number that does not depend on the weights.
    fn constant(value: f64) -> Self;
    fn value(self) -> f64;
    fn exp(self) -> Self;
    fn ln(self) -> Self;
}

impl Number for f64 {
    fn constant(value: f64) -> Self {
        value
    }

    fn value(self) -> f64 {
        self
    }

    fn exp(self) -> Self {
        f64::exp(self)
    }

    fn ln(self) -> Self {
        f64::ln(self)
    }
}

/// A dual number for forward-mode differentiation: a value and its derivative.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dual {
    pub(super) value: f64,
    pub(super) derivative: f64,
}

impl Dual {
    pub(super) fn new(value: f64, derivative: f64) -> Self {
        Self { value, derivative }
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

impl Number for Dual {
    fn constant(value: f64) -> Self {
        Self::new(value, 0.0)
    }

    fn value(self) -> f64 {
        self.value
    }

    fn exp(self) -> Self {
        let value = self.value.exp();
        Self::new(value, self.derivative * value)
    }

    fn ln(self) -> Self {
        Self::new(self.value.ln(), self.derivative / self.value)
    }
}

pub(super) fn sum<T: Number>(terms: impl IntoIterator<Item = T>) -> T {
    let terms = terms.into_iter();
    terms.fold(T::constant(0.0), |sum, term| sum + term)
}

pub(super) fn relu<T: Number>(number: T) -> T {
    if number.value() > 0.0 {
        number
    } else {
        T::constant(0.0)
    }
}

pub(super) fn relu_all<T: Number>(numbers: Vec<T>) -> Vec<T> {
    numbers.into_iter().map(relu).collect()
}

pub(super) fn sigmoid<T: Number>(logit: T) -> T {
    let one = T::constant(1.0);
    one / (one + (T::constant(0.0) - logit).exp())
}

pub(super) fn mean<T: Number>(cells: &[Vec<T>]) -> Vec<T> {
    let count = T::constant(cells.len() as f64);
    let channels = 0..cells[0].len();
    let mean = |channel: usize| sum(cells.iter().map(|cell| cell[channel])) / count;
    channels.map(mean).collect()
}

pub(super) fn largest<T: Number>(cells: &[Vec<T>]) -> Vec<T> {
    let larger = |a: T, b: T| if b.value() > a.value() { b } else { a };
    let of_channel = |channel: usize| {
        let numbers = cells.iter().map(|cell| cell[channel]);
        numbers.fold(cells[0][channel], larger)
    };
    (0..cells[0].len()).map(of_channel).collect()
}

pub(super) fn log_softmax<T: Number>(logits: &[T]) -> Vec<T> {
    // Subtract the maximum to prevent overflow. It does not change the result.
    let largest = logits.iter().map(|logit| logit.value());
    let largest = T::constant(largest.fold(f64::MIN, f64::max));
    let powers = logits.iter().map(|logit| (*logit - largest).exp());
    let log_sum = largest + sum(powers).ln();
    logits.iter().map(|logit| *logit - log_sum).collect()
}

/// The cross-entropy of `targets` under the softmax of `logits`, in nats.
pub(super) fn cross_entropy<T: Number>(logits: &[T], targets: &[f32]) -> T {
    let terms = log_softmax(logits).into_iter().zip(targets);
    sum(terms.map(|(log, target)| log * T::constant(-f64::from(*target))))
}

/// Returns the cross-entropy for the true `class`, or zero if the class is `ABSENT`.
pub(super) fn class<T: Number>(logits: &[T], class: u8) -> T {
    if class == ABSENT {
        return T::constant(0.0);
    }
    T::constant(0.0) - log_softmax(logits)[usize::from(class)]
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
