//! The innermost loop of 8-bit convolutions, for each instruction set.
//!
//! Without VNNI, vector kernels add all products of a matrix in 16 bits and widen once, which nearly halves their
//! multiplications. [`ByteMatrix::finest_unit`] scales the weights so that no input can make such a sum overflow.

use super::pairs::{Bytes, INPUT_MAX};
use crate::net::channels::{GROUP, Group, larger};

/// The inputs that fill a 32-bit lane.
const QUAD: usize = 4;

type Inputs<'a, const PAIRS: usize> = [&'a Bytes; PAIRS];

/// The sums of each pair, aligned because they may not fit the registers.
#[derive(Clone, Copy)]
#[repr(align(64))]
pub(super) struct Sums<const PAIRS: usize>(pub [[i32; GROUP]; PAIRS]);

/// The weights from one group of channels to another: `[quad of inputs][output][input in the quad]`.
#[derive(Clone, Default)]
#[repr(align(64))]
pub(super) struct ByteMatrix([[[i8; QUAD]; GROUP]; GROUP / QUAD]);

impl ByteMatrix {
    /// Returns the smallest unit in which one output's weights fit. A 16-bit lane sums one half of every quad.
    pub(super) fn finest_unit(row: &Group) -> f32 {
        // Rounding adds at most a half to each weight of a lane.
        const SUM_MAX: f32 = (i16::MAX / (2 * INPUT_MAX as i16)) as f32 - 0.5 * (GROUP / 2) as f32;
        let (mut sums, mut largest) = ([[0.0; 2]; 2], 0.0);
        for (input, weight) in row.iter().enumerate() {
            sums[input % QUAD / 2][usize::from(*weight < 0.0)] += weight.abs();
            largest = larger(largest, weight.abs());
        }
        let units = sums.as_flattened().iter().map(|sum| sum / SUM_MAX);
        units.fold(largest / f32::from(i8::MAX), larger)
    }

    pub(super) fn set(&mut self, output: usize, row: &[i8; GROUP]) {
        for (outputs, quad) in self.0.iter_mut().zip(row.as_chunks().0) {
            outputs[output] = *quad;
        }
    }
}

/// An instruction set, with which `PAIRS` pairs of cells share each loaded weight.
pub(super) trait ByteProducts<const PAIRS: usize>: Copy {
    /// Keeps the sums in memory. With few registers, the compiler would spill the busier 16-bit sums instead.
    #[inline(always)]
    fn place(self, sums: &mut Sums<PAIRS>) -> &mut Sums<PAIRS> {
        std::hint::black_box(sums)
    }

    /// Adds the product of `matrix` and each pair's inputs to its sums.
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, PAIRS>, sums: &mut Sums<PAIRS>);
}

/// Plain integers, which define the result.
#[derive(Clone, Copy)]
pub(super) struct Portable;

impl ByteProducts<2> for Portable {
    #[inline(always)]
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, 2>, sums: &mut Sums<2>) {
        for (inputs, sums) in inputs.iter().zip(&mut sums.0) {
            for (quad, outputs) in inputs.as_chunks::<QUAD>().0.iter().zip(&matrix.0) {
                for (sum, weights) in sums.iter_mut().zip(outputs) {
                    for (input, weight) in quad.iter().zip(weights) {
                        *sum += i32::from(*input) * i32::from(*weight);
                    }
                }
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
impl ByteProducts<2> for pulp::x86::V3 {
    #[inline(always)]
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, 2>, sums: &mut Sums<2>) {
        use pulp::cast;
        let Self { avx, avx2, .. } = self;
        let mut narrow = [[avx._mm256_setzero_si256(); GROUP / 8]; 2];
        for (quad, outputs) in matrix.0.iter().enumerate() {
            for (inputs, narrow) in inputs.iter().zip(&mut narrow) {
                let inputs = avx._mm256_set1_epi32(i32::from_le_bytes(inputs.as_chunks().0[quad]));
                for (sum, weights) in narrow.iter_mut().zip(outputs.as_chunks::<8>().0) {
                    *sum = avx2
                        ._mm256_add_epi16(*sum, avx2._mm256_maddubs_epi16(inputs, cast(*weights)));
                }
            }
        }
        for (narrow, sums) in narrow.iter().zip(&mut sums.0) {
            for (narrow, sum) in narrow.iter().zip(sums.as_chunks_mut::<8>().0) {
                let wide = avx2._mm256_madd_epi16(*narrow, avx._mm256_set1_epi16(1));
                *sum = cast(avx2._mm256_add_epi32(cast(*sum), wide));
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
impl ByteProducts<4> for pulp::x86::V4 {
    #[inline(always)]
    fn place(self, sums: &mut Sums<4>) -> &mut Sums<4> {
        sums
    }

    #[inline(always)]
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, 4>, sums: &mut Sums<4>) {
        use pulp::cast;
        let Self {
            avx512f, avx512bw, ..
        } = self;
        let mut narrow = [[avx512f._mm512_setzero_si512(); GROUP / 16]; 4];
        for (quad, outputs) in matrix.0.iter().enumerate() {
            for (inputs, narrow) in inputs.iter().zip(&mut narrow) {
                let inputs =
                    avx512f._mm512_set1_epi32(i32::from_le_bytes(inputs.as_chunks().0[quad]));
                for (sum, weights) in narrow.iter_mut().zip(outputs.as_chunks::<16>().0) {
                    *sum = avx512bw._mm512_add_epi16(
                        *sum,
                        avx512bw._mm512_maddubs_epi16(inputs, cast(*weights)),
                    );
                }
            }
        }
        for (narrow, sums) in narrow.iter().zip(&mut sums.0) {
            for (narrow, sum) in narrow.iter().zip(sums.as_chunks_mut::<16>().0) {
                let wide = avx512bw._mm512_madd_epi16(*narrow, avx512f._mm512_set1_epi16(1));
                *sum = cast(avx512f._mm512_add_epi32(cast(*sum), wide));
            }
        }
    }
}

#[cfg(target_arch = "x86_64")]
pulp::simd_type!({
    /// Proof that the processor has AVX-512 with VNNI, which multiplies bytes into 32-bit sums in one instruction.
    pub(super) struct Vnni {
        avx512f: f!("avx512f"),
        avx512bw: f!("avx512bw"),
        avx512dq: f!("avx512dq"),
        avx512vl: f!("avx512vl"),
        avx512vnni: f!("avx512vnni"),
    }
});

#[cfg(target_arch = "x86_64")]
impl ByteProducts<8> for Vnni {
    #[inline(always)]
    fn place(self, sums: &mut Sums<8>) -> &mut Sums<8> {
        sums
    }

    #[inline(always)]
    #[expect(unsafe_code, reason = "pulp has no wrapper for this instruction")]
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, 8>, sums: &mut Sums<8>) {
        use std::arch::x86_64::_mm512_dpbusd_epi32;

        use pulp::cast;
        for (quad, outputs) in matrix.0.iter().enumerate() {
            for (inputs, sums) in inputs.iter().zip(&mut sums.0) {
                let inputs = i32::from_le_bytes(inputs.as_chunks().0[quad]);
                let inputs = self.avx512f._mm512_set1_epi32(inputs);
                let sums = sums.as_chunks_mut::<16>().0;
                for (sum, weights) in sums.iter_mut().zip(outputs.as_chunks::<16>().0) {
                    // SAFETY: `self` exists only on a processor that has the instruction.
                    *sum = cast(unsafe { _mm512_dpbusd_epi32(cast(*sum), inputs, cast(*weights)) });
                }
            }
        }
    }
}

#[cfg(target_arch = "aarch64")]
impl ByteProducts<2> for pulp::aarch64::Neon {
    #[inline(always)]
    fn add(self, matrix: &ByteMatrix, inputs: Inputs<'_, 2>, sums: &mut Sums<2>) {
        use pulp::cast;
        let neon = self.neon;
        for (inputs, sums) in inputs.iter().zip(&mut sums.0) {
            let mut narrow = [[neon.vdupq_n_s16(0); 2]; GROUP / 4];
            for (quad, outputs) in inputs.as_chunks::<QUAD>().0.iter().zip(&matrix.0) {
                let inputs = cast(neon.vdupq_n_s32(i32::from_le_bytes(*quad)));
                for ([low, high], weights) in narrow.iter_mut().zip(outputs.as_chunks::<4>().0) {
                    let weights = cast(*weights);
                    *low = neon.vmlal_s8(*low, neon.vget_low_s8(inputs), neon.vget_low_s8(weights));
                    *high = neon.vmlal_high_s8(*high, inputs, weights);
                }
            }
            for ([low, high], sum) in narrow.iter().zip(sums.as_chunks_mut::<4>().0) {
                *sum = cast(neon.vpadalq_s16(cast(*sum), neon.vpaddq_s16(*low, *high)));
            }
        }
    }
}
