//! Verifies many combined signatures at once.
//!
//! The sums have random weights, because plain sums would accept swapped signatures. A signature
//! must also lie in the group G2. Any error outside of it has an order of at least 13, so of the
//! factors 0 to 12, at most one hides it in a sum. A weight consists of 16 such digits, and the sum
//! for each digit is checked. So a wrong signature passes with a chance of 13^-16, or 2^-59.

use super::hash_to_curve;
use super::threshold::Combined;
use blst::{
    BLST_ERROR, blst_fp12, blst_p1, blst_p1_affine, blst_p1_affine_generator, blst_p1_to_affine,
    blst_p1_uncompress, blst_p1s_mult_pippenger, blst_p1s_mult_pippenger_scratch_sizeof, blst_p2,
    blst_p2_add_or_double_affine, blst_p2_affine, blst_p2_affine_in_g2, blst_p2_double,
    blst_p2_to_affine, blst_p2s_mult_pippenger, blst_p2s_mult_pippenger_scratch_sizeof, limb_t,
};
use consigner_rules::{PublicKey, Root};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ptr;

/// The smallest prime factor of G2's cofactor.
const DIGIT_VALUES: u128 = 13;
const DIGIT_BITS: usize = 4;
const DIGITS: usize = 16;
const WEIGHT_BITS: usize = DIGITS * DIGIT_BITS;

/// With fewer signatures, it is cheaper to check each than the sums for the digits.
const BY_DIGITS_MIN: usize = 32;

/// More keys than a cluster is meant to hold. Their points take about 40 MB.
const KEY_POINTS_MAX: usize = 200_000;

/// The points are kept, because finding one takes a square root.
static KEY_POINTS: Mutex<BTreeMap<PublicKey, blst_p1_affine>> = Mutex::new(BTreeMap::new());

/// Whether each point is the signature of its key over its root, at the cost of one pairing for each
/// root.
#[must_use]
pub fn verify_all(claims: &[(PublicKey, Root, Combined)]) -> bool {
    if claims.is_empty() {
        return true;
    }
    let mut seeds = vec![[0; 16]; claims.len()];
    if getrandom::fill(seeds.as_flattened_mut()).is_err() {
        return false;
    }

    let mut signatures = Vec::with_capacity(claims.len());
    let mut keys_by_root: BTreeMap<&Root, Vec<_>> = BTreeMap::new();
    for ((public_key, root, combined), seed) in claims.iter().zip(seeds) {
        let Some(key) = key_point(public_key) else {
            return false;
        };
        let weight = weight(u128::from_le_bytes(seed));
        signatures.push((combined.0, weight));
        keys_by_root.entry(root).or_default().push((key, weight));
    }
    let Some(sum) = sum_in_group(&signatures) else {
        return false;
    };

    // The default is one.
    let mut expected = blst_fp12::default();
    for (root, keys) in keys_by_root {
        let hashed = to_affine(&hash_to_curve(root).0);
        expected *= blst_fp12::miller_loop(&hashed, &sum_of_keys(&keys, WEIGHT_BITS));
    }

    // SAFETY: the generator is a constant of blst.
    let generator = unsafe { &*blst_p1_affine_generator() };
    blst_fp12::finalverify(&expected, &blst_fp12::miller_loop(&sum, generator))
}

fn weight(mut seed: u128) -> u64 {
    let mut weight = 0;
    for _ in 0..DIGITS {
        weight = weight << DIGIT_BITS | (seed % DIGIT_VALUES) as u64;
        seed /= DIGIT_VALUES;
    }
    weight
}

fn key_point(key: &PublicKey) -> Option<blst_p1_affine> {
    if let Some(point) = KEY_POINTS.lock().get(key) {
        return Some(*point);
    }

    let mut point = blst_p1_affine::default();
    // SAFETY: the call reads the 48 bytes of a compressed point, and `point` is live.
    if unsafe { blst_p1_uncompress(&mut point, key.0.as_ptr()) } != BLST_ERROR::BLST_SUCCESS {
        return None;
    }

    let mut points = KEY_POINTS.lock();
    if points.len() < KEY_POINTS_MAX {
        points.insert(*key, point);
    }
    Some(point)
}

pub fn forget_key_point(key: &PublicKey) {
    KEY_POINTS.lock().remove(key);
}

pub fn forget_all_key_points() {
    KEY_POINTS.lock().clear();
}

/// The weighted sum, or `None` if a point is found to lie outside of G2.
fn sum_in_group(terms: &[(blst_p2_affine, u64)]) -> Option<blst_p2_affine> {
    // SAFETY: the point is live and initialised.
    let is_in_group = |point: &blst_p2_affine| unsafe { blst_p2_affine_in_g2(point) };
    if terms.len() < BY_DIGITS_MIN {
        let are_in_group = terms.iter().all(|(point, _)| is_in_group(point));
        return are_in_group.then(|| sum_of_signatures(terms, WEIGHT_BITS));
    }

    // All zeros is infinity.
    let mut sum = blst_p2::default();
    for place in (0..DIGITS).rev() {
        let digit = |weight: u64| (weight >> (place * DIGIT_BITS)) % (1 << DIGIT_BITS);
        let digits: Vec<_> = terms
            .iter()
            .map(|(point, weight)| (*point, digit(*weight)))
            .collect();
        let part = sum_of_signatures(&digits, DIGIT_BITS);
        if !is_in_group(&part) {
            return None;
        }

        let sum = &raw mut sum;
        // SAFETY: both points are live and initialised, and blst lets the result be an operand.
        unsafe {
            for _ in 0..DIGIT_BITS {
                blst_p2_double(sum, sum);
            }
            blst_p2_add_or_double_affine(sum, sum, &part);
        }
    }
    Some(to_affine(&sum))
}

fn to_affine(point: &blst_p2) -> blst_p2_affine {
    let mut affine = blst_p2_affine::default();
    // SAFETY: both points are live and initialised.
    unsafe { blst_p2_to_affine(&mut affine, point) };
    affine
}

/// Defines the sum of at least one point, with weights of `bits` bits. blst's safe interface would
/// start threads.
macro_rules! weighted_sum {
    ($name:ident, $affine:ty, $jacobian:ty, $scratch_bytes:ident, $multiply:ident, $to_affine:ident) => {
        fn $name(terms: &[($affine, u64)], bits: usize) -> $affine {
            let points: Vec<_> = terms
                .iter()
                .map(|(point, _)| ptr::from_ref(point))
                .collect();
            let mut weights = Vec::new();
            for (_, weight) in terms {
                weights.extend_from_slice(&weight.to_le_bytes()[..bits.div_ceil(8)]);
            }

            let mut sum = <$jacobian>::default();
            let mut affine = <$affine>::default();
            // SAFETY: the null means that the weights follow the first in memory. There is one for
            // each point, and the scratch space has the size that blst asks for.
            unsafe {
                let limbs = $scratch_bytes(points.len()).div_ceil(size_of::<limb_t>());
                let mut scratch: Vec<limb_t> = vec![0; limbs];
                $multiply(
                    &mut sum,
                    points.as_ptr(),
                    points.len(),
                    [weights.as_ptr(), ptr::null()].as_ptr(),
                    bits,
                    scratch.as_mut_ptr(),
                );
                $to_affine(&mut affine, &sum);
            }
            affine
        }
    };
}

weighted_sum!(
    sum_of_keys,
    blst_p1_affine,
    blst_p1,
    blst_p1s_mult_pippenger_scratch_sizeof,
    blst_p1s_mult_pippenger,
    blst_p1_to_affine
);
weighted_sum!(
    sum_of_signatures,
    blst_p2_affine,
    blst_p2,
    blst_p2s_mult_pippenger_scratch_sizeof,
    blst_p2s_mult_pippenger,
    blst_p2_to_affine
);

#[cfg(test)]
pub mod tests {
    use super::*;

    /// The point of the curve with x = 2, times the 169th part of the curve's order.
    const OF_ORDER_13: &str = "\
        8e074268358ced055a27ab8de3bbdeb6d0c2949685103095e491dc537fc8ee474a73ce0b2826fae8eabfb3078a910b64\
        157573f4c77585787c2c988585c1f6afe39f5b91aacb37509b42ec71fceb51a1576fda15dac1031f8d26785d6b139784";

    pub fn keep_point_of(key: &PublicKey) {
        key_point(key).unwrap();
    }

    pub fn keys_with_points() -> Vec<PublicKey> {
        KEY_POINTS.lock().keys().copied().collect()
    }

    /// A point of the curve outside of G2, and its negative.
    fn outsiders() -> [blst_p2_affine; 2] {
        [0x80, 0xa0].map(|flags| {
            let point = (1..=u8::MAX).find_map(|x| {
                let mut compressed = [0; 96];
                compressed[0] = flags;
                compressed[95] = x;
                blst::min_pk::Signature::uncompress(&compressed).ok()
            });
            point.unwrap().into()
        })
    }

    #[test]
    fn points_outside_the_group_are_found_although_they_cancel_in_the_whole_sum() {
        let [outsider, negative] = outsiders();
        for count in [1, 28, 29, 32, 64, 128] {
            let mut terms: Vec<_> = (1..=count)
                .map(|number| {
                    let point = to_affine(&hash_to_curve(&Root([number; 32])).0);
                    (point, weight(u128::MAX / u128::from(number)))
                })
                .collect();
            let sum = sum_of_signatures(&terms, WEIGHT_BITS);
            assert_eq!(sum_in_group(&terms), Some(sum), "{count}");

            terms.extend([(outsider, 16), (negative, 8), (negative, 8)]);
            assert_eq!(sum_of_signatures(&terms, WEIGHT_BITS), sum, "{count}");
            assert_eq!(sum_in_group(&terms), None, "{count}");
        }
    }

    #[test]
    fn a_point_of_order_thirteen_is_found_by_any_one_digit_of_its_weight() {
        let point = blst::min_pk::Signature::uncompress(&hex::decode(OF_ORDER_13).unwrap());
        let point: blst_p2_affine = point.unwrap().into();
        let honest = (to_affine(&hash_to_curve(&Root([1; 32])).0), 1);

        for count in [1, BY_DIGITS_MIN] {
            let with_weight = |weight| [vec![honest; count], vec![(point, weight)]].concat();
            let whole_sum = |weight| sum_of_signatures(&with_weight(weight), WEIGHT_BITS);

            // A multiple of 13 hides it in the whole sum.
            assert_eq!(whole_sum(26), whole_sum(0));
            assert_eq!(sum_in_group(&with_weight(26)), None);

            for place in 0..DIGITS {
                for digit in 1..DIGIT_VALUES as u64 {
                    let weight = digit << (place * DIGIT_BITS);
                    assert_eq!(sum_in_group(&with_weight(weight)), None, "{weight:#x}");
                }
            }
        }
    }

    #[test]
    fn a_weight_has_sixteen_digits_below_thirteen() {
        assert_eq!(weight(13_u128.pow(16) - 1), 0xcccc_cccc_cccc_cccc);
        assert_eq!(weight(13 + 2), 0x2100_0000_0000_0000);
    }
}
