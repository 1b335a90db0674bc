//! Shamir's secret sharing over BLS12-381: splitting a key, joining it again, and combining signatures.
//!
//! The dealer shares the secret divided by [`scale`]. The Lagrange coefficients times that number
//! are small integers, so combining takes a few additions.

use super::{SecretKey, compress};
use crate::random::random;
use blst::{
    BLST_ERROR, blst_fp2_cneg, blst_fr, blst_fr_add, blst_fr_cneg, blst_fr_from_scalar,
    blst_fr_from_uint64, blst_fr_inverse, blst_fr_mul, blst_p2, blst_p2_add_or_double_affine,
    blst_p2_affine, blst_p2_affine_is_inf, blst_p2_affine_serialize, blst_p2_deserialize,
    blst_p2_double, blst_p2_to_affine, blst_scalar, blst_scalar_from_be_bytes, blst_scalar_from_fr,
};
use consigner_base::error::{Context as _, Result};
use consigner_rules::Signature;
use consigner_rules::threshold::threshold;
use serde::{Deserialize, Serialize};
use zeroize::{DefaultIsZeroes, Zeroizing};

/// A signature by one share. It is not compressed, which saves the receiver a square root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialSignature(#[serde(with = "serde_bytes")] pub [u8; 192]);

impl PartialSignature {
    pub(crate) fn of(point: &blst_p2_affine) -> Self {
        let mut bytes = [0; 192];
        // SAFETY: `point` is live and initialised, and `bytes` has the size of a serialized point.
        unsafe { blst_p2_affine_serialize(bytes.as_mut_ptr(), point) };
        Self(bytes)
    }

    /// Comparing the bytes would miss the compressed form, which blst reads too.
    pub(crate) fn is_same_point(&self, other: &Self) -> bool {
        self.point(false) == other.point(false)
    }

    /// `None` unless the bytes are a point of the curve.
    fn point(&self, is_negated: bool) -> Option<blst_p2_affine> {
        let mut point = blst_p2_affine::default();
        // SAFETY: the first call reads at most the 192 bytes. `point` is live and initialised, and
        // blst lets the result be the operand.
        let result = unsafe {
            let result = blst_p2_deserialize(&mut point, self.0.as_ptr());
            let y = &raw mut point.y;
            blst_fp2_cneg(y, y, is_negated);
            result
        };
        (result == BLST_ERROR::BLST_SUCCESS).then_some(point)
    }
}

/// The common denominator of all Lagrange coefficients for this many holders.
const fn scale(holders: u8) -> Option<i64> {
    match holders {
        3 => Some(2),
        4 => Some(3),
        5 => Some(12),
        6 => Some(60),
        7 => Some(360),
        _ => None,
    }
}

/// The Lagrange coefficients of these positions, times [`scale`]. `None` unless they are a threshold of different
/// positions.
fn coefficients(holders: u8, positions: &[u8]) -> Option<Vec<i64>> {
    let scale = scale(holders)?;
    let is_position = |position: &u8| (1..=holders).contains(position);
    if positions.len() != threshold(holders.into()) || !positions.iter().all(is_position) {
        return None;
    }

    let coefficient = |(index, own): (usize, &u8)| {
        let mut numerator = scale;
        let mut denominator = 1;
        for other in positions[..index].iter().chain(&positions[index + 1..]) {
            numerator *= i64::from(*other);
            denominator *= i64::from(*other) - i64::from(*own);
        }
        numerator.checked_div(denominator)
    };
    positions.iter().enumerate().map(coefficient).collect()
}

#[derive(Clone, Copy, Default)]
struct Number(blst_fr);

impl DefaultIsZeroes for Number {}

impl Number {
    fn small(value: u64) -> Self {
        let mut number = Self::default();
        // SAFETY: the call reads four limbs, and `number` is live.
        unsafe { blst_fr_from_uint64(&mut number.0, [value, 0, 0, 0].as_ptr()) };
        number
    }

    fn signed(value: i64) -> Self {
        let mut number = Self::small(value.unsigned_abs());
        let inner = &raw mut number.0;
        // SAFETY: the number is live and initialised, and blst lets the result be the operand.
        unsafe { blst_fr_cneg(inner, inner, value < 0) };
        number
    }

    fn of(scalar: &blst_scalar) -> Self {
        let mut number = Self::default();
        // SAFETY: both are live and initialised.
        unsafe { blst_fr_from_scalar(&mut number.0, scalar) };
        number
    }

    /// Reduces twice as many bits as the group's order has, so the bias is negligible.
    fn random() -> Result<Self> {
        let bytes = Zeroizing::new(random::<64>()?);
        let mut scalar = blst_scalar::default();
        // SAFETY: the pointer comes with its slice's length, and `scalar` is live.
        unsafe { blst_scalar_from_be_bytes(&mut scalar, bytes.as_ptr(), bytes.len()) };
        Ok(Self::of(&scalar))
    }

    fn inverse(&self) -> Self {
        let mut inverse = Self::default();
        // SAFETY: both are live and initialised.
        unsafe { blst_fr_inverse(&mut inverse.0, &self.0) };
        inverse
    }

    fn mul_add(mut self, factor: &Self, term: &Self) -> Self {
        let number = &raw mut self.0;
        // SAFETY: all are live and initialised, and blst lets the result be an operand.
        unsafe {
            blst_fr_mul(number, number, &factor.0);
            blst_fr_add(number, number, &term.0);
        }
        self
    }

    fn into_secret(self) -> SecretKey {
        let mut scalar = Box::<blst_scalar>::default();
        // SAFETY: both are live and initialised.
        unsafe { blst_scalar_from_fr(&raw mut *scalar, &self.0) };
        SecretKey(scalar)
    }
}

/// Splits a key with a new random polynomial, and returns the shares by position.
pub fn split(secret: &SecretKey, holders: u8) -> Result<Vec<SecretKey>> {
    let scale = scale(holders).context("a key is split among 3 to 7 holders")?;
    let length = threshold(holders.into());

    crate::memory::scrubbed(|| {
        // The highest power comes first, for Horner's rule.
        let mut polynomial = Zeroizing::new(Vec::with_capacity(length));
        for _ in 1..length {
            polynomial.push(Number::random()?);
        }
        let divisor = Number::small(scale.unsigned_abs()).inverse();
        polynomial.push(Number::of(&secret.0).mul_add(&divisor, &Number::default()));

        let share_at = |position: u8| {
            let x = Number::small(position.into());
            let step = |sum: Number, coefficient| sum.mul_add(&x, coefficient);
            polynomial
                .iter()
                .fold(Number::default(), step)
                .into_secret()
        };
        Ok((1..=holders).map(share_at).collect())
    })
}

/// The inverse of [`split`], for a threshold of shares, each with its position. Wrong shares give a wrong key, so
/// the caller must check its public key.
#[must_use]
pub fn join(holders: u8, shares: &[(u8, &SecretKey)]) -> Option<SecretKey> {
    let positions: Vec<_> = shares.iter().map(|(position, _)| *position).collect();
    let terms = coefficients(holders, &positions)?.into_iter().zip(shares);

    Some(crate::memory::scrubbed(|| {
        let add = |sum: Number, (coefficient, (_, share)): (i64, &(u8, &SecretKey))| {
            Number::of(&share.0).mul_add(&Number::signed(coefficient), &sum)
        };
        terms.fold(Number::default(), add).into_secret()
    }))
}

/// A point of the curve, which has yet to be verified.
#[derive(Clone, Copy)]
pub struct Combined(pub(super) blst_p2_affine);

impl Combined {
    /// Combines a threshold of partial signatures, each with its position. `None` if they cannot
    /// make any signature.
    #[must_use]
    pub fn of(holders: u8, partials: &[(u8, &PartialSignature)]) -> Option<Self> {
        let positions: Vec<_> = partials.iter().map(|(position, _)| *position).collect();
        let mut terms = Vec::with_capacity(partials.len());
        for (coefficient, (_, partial)) in
            coefficients(holders, &positions)?.into_iter().zip(partials)
        {
            terms.push((coefficient.unsigned_abs(), partial.point(coefficient < 0)?));
        }

        let highest_bit = terms.iter().map(|term| term.0).max()?.checked_ilog2()?;
        // All zeros is infinity.
        let mut sum = blst_p2::default();
        let sum = &raw mut sum;
        let mut point = blst_p2_affine::default();
        // SAFETY: all points are live and initialised, and blst lets the result be an operand.
        let is_finite = unsafe {
            for bit in (0..=highest_bit).rev() {
                blst_p2_double(sum, sum);
                for (_, term) in terms.iter().filter(|term| term.0 >> bit & 1 == 1) {
                    blst_p2_add_or_double_affine(sum, sum, term);
                }
            }
            blst_p2_to_affine(&mut point, sum);
            !blst_p2_affine_is_inf(&point)
        };
        is_finite.then_some(Self(point))
    }

    #[must_use]
    pub fn signature(&self) -> Signature {
        compress(&self.0)
    }
}
