//! Many keys, one root: a table of the hashed root's multiples, with which a signature is 43
//! additions.
//!
//! # Method
//! A signature is `k * P`, for the secret `k` and the hashed root `P`. Multiplying a point by [`Z`]
//! is nearly free, so `k` is split into four *parts* to the base `Z`, and each part into eleven
//! *digits* to the base 64:
//!
//! ```text
//! k = sum over i < 4 and j < 11 of  digit[i][j] * 64^j * Z^i   (mod r),   every digit odd, from -63 to 63
//! ```
//!
//! The table holds `1, 3, .. 63` times `64^j * P` for each `j`: 66 KiB of public data.
//!
//! # Why the result is right
//! The points of one part are added by the affine formula, which fails for infinity and for equal
//! or opposite points. Neither can occur. Each operand, their sum and their difference are `n * P`,
//! where `n` is a signed sum of distinct digits. Its lowest term is an odd multiple of `64^j` and
//! all others are multiples of `64^(j+1)`, so `n` is not zero; and `|n| < 2^66` is far below the
//! order `r` of `P`. Building the table adds an even multiple to a smaller odd one, which is as
//! safe. The four parts are joined by blst's complete addition, which is right for any two points.
//! (`P` has order `r` unless the hash gave infinity: one root in 2^255.)
//!
//! # Why it leaks nothing about the secret
//! Every secret takes the same steps at the same addresses: no digit is zero, a row is read whole
//! and masked, the division is by shifts and masks, and the arithmetic is blst's, in constant time.
//! blst's own multiplication by tables is not used, since it takes the digit for an address. Keys
//! that sign together share inversions, whose values nobody sees. Digits and sums on the heap are
//! erased here, those on the stack by the signing thread. `keys/src/bls/constant_time.rs` checks
//! the compiled code, and says what it cannot see.

use super::curve::{Point, Z, add_each, doublings, join_parts};
use blst::{blst_fr, blst_fr_add, blst_fr_rshift, blst_p2, blst_p2_affine};
use std::hint::black_box;
use zeroize::{Zeroize as _, Zeroizing};

const PARTS: usize = 4;
const DIGITS: usize = 11;
const DIGIT_BITS: usize = 6;
/// The odd numbers below 64.
const MULTIPLES: usize = 1 << (DIGIT_BITS - 1);

/// `(2^66 - 1) * (1 + Z + Z^2 + Z^3) mod r`; see [`parts`].
const OFFSET: blst_fr = blst_fr {
    l: [
        0x2dfe_0002_fffe_fffb,
        0x60c8_cbf4_8a05_ec05,
        0x06e9_631f_3b88_2b24,
        0x6590_95ed_3196_1e25,
    ],
};

/// Row `j` holds the odd multiples of `64^j * P`.
pub struct Table(Vec<[Point; MULTIPLES]>);

impl Table {
    /// Builds the table, which costs as much as two signatures made without it.
    pub fn of(root: &blst_p2) -> Self {
        let powers = doublings(root, DIGITS * DIGIT_BITS);
        let powers_at_bit = |bit: usize| powers.iter().skip(bit).step_by(DIGIT_BITS).copied();

        // Each round adds an even multiple to all odd ones below it, which doubles their number.
        let mut multiples: Vec<Point> = powers_at_bit(0).collect();
        for bit in 1..DIGIT_BITS {
            let mut higher: Vec<Point> = powers_at_bit(bit).cycle().take(multiples.len()).collect();
            add_each(&mut higher, &multiples);
            multiples.append(&mut higher);
        }

        Self(
            (0..DIGITS)
                .map(|row| std::array::from_fn(|multiple| multiples[multiple * DIGITS + row]))
                .collect(),
        )
    }

    /// Each secret times the root, in order. Several at once are cheaper, since they share five
    /// inversions.
    ///
    /// A secret is a little-endian number below the order of the group.
    pub fn multiply(&self, secrets: &[&[u8; 32]]) -> Vec<blst_p2_affine> {
        let mut all_parts = Zeroizing::new(Vec::with_capacity(secrets.len() * PARTS));
        for secret in secrets {
            all_parts.extend_from_slice(parts(secret).as_slice());
        }
        let width = all_parts.len();

        // One line of `width` points for each digit.
        let mut points = Zeroizing::new(Vec::with_capacity(DIGITS * width));
        for (digit, row) in self.0.iter().enumerate() {
            points.extend(
                all_parts
                    .iter()
                    .map(|part| look_up(row, part >> (digit * DIGIT_BITS))),
            );
        }

        // The upper lines are added to the lower ones until one is left.
        let mut lines = DIGITS;
        while lines > 1 {
            let (lower, upper) = points[..lines * width].split_at_mut(lines.div_ceil(2) * width);
            add_each(&mut lower[..upper.len()], upper);
            lines = lines.div_ceil(2);
        }

        join_parts(&points[..width], PARTS)
            .into_iter()
            .map(|point| point.0)
            .collect()
    }
}

/// Splits `(k + OFFSET) / 2 mod r` into its four parts to the base `Z`, lowest first. `k` is the
/// secret.
///
/// Each group `b` of six bits in a part stands for the digit `2 * b - 63`. Reading a part in this
/// way doubles it and subtracts `2^66 - 1`, which undoes the halving and the offset and so gives
/// `k` again. Four parts are enough, since `r < Z^4`.
fn parts(secret: &[u8; 32]) -> Zeroizing<[u64; PARTS]> {
    let (limbs, _) = secret.as_chunks();
    let mut number = blst_fr {
        l: std::array::from_fn(|limb| u64::from_le_bytes(limbs[limb])),
    };

    let number_ptr = &raw mut number;
    // SAFETY: both numbers are live and below `r`, and blst lets the result be an operand. Adding
    // and halving modulo `r` are the same in and out of Montgomery form.
    unsafe {
        blst_fr_add(number_ptr, number_ptr, &OFFSET);
        blst_fr_rshift(number_ptr, number_ptr, 1);
    }

    let parts = Zeroizing::new(std::array::from_fn(|part_index| {
        divide_by_z(&mut number.l[..PARTS - part_index])
    }));
    number.l.zeroize();

    parts
}

/// Divides a little-endian number in place, bit by bit, and returns the remainder.
fn divide_by_z(limbs: &mut [u64]) -> u64 {
    let mut remainder = 0_u128;
    for limb in limbs.iter_mut().rev() {
        for _ in 0..u64::BITS {
            remainder = remainder << 1 | u128::from(*limb >> 63);
            let fits_mask = mask((remainder.wrapping_sub(Z.into()) >> 127) as u64 ^ 1);
            remainder = remainder.wrapping_sub((Z & fits_mask).into());
            *limb = *limb << 1 | fits_mask & 1;
        }
    }

    remainder as u64
}

/// Selects, in constant time, the row's point for the digit that the lowest six `bits` stand for.
fn look_up(row: &[Point; MULTIPLES], bits: u64) -> Point {
    let negative = !bits >> (DIGIT_BITS - 1) & 1;
    let wanted = (bits ^ mask(negative)) % MULTIPLES as u64;

    let mut point = Point::default();
    for (position, multiple) in (0_u64..).zip(row) {
        let is_wanted = (position ^ wanted).wrapping_sub(1) >> 63;
        point.or_masked(multiple, mask(is_wanted));
    }

    point.negate_if(negative == 1);
    point
}

/// All ones for 1, zero for 0. The compiler must not know that these are the only cases, or it may
/// branch.
fn mask(bit: u64) -> u64 {
    black_box(bit.wrapping_neg())
}
