//! The arithmetic in G2 that a [table](super::table) needs and blst does not export, built on
//! blst's field.
//!
//! No branch and no address here depends on a coordinate.

use blst::{
    blst_fp_cneg, blst_fp2, blst_fp2_cneg, blst_fp2_inverse, blst_fp2_mul, blst_fp2_sqr,
    blst_fp2_sub, blst_p2, blst_p2_add_or_double_affine, blst_p2_affine, blst_p2_double,
    blst_p2_generator, blst_p2_mult, blst_p2s_to_affine,
};
use std::ptr;
use std::sync::LazyLock;
use zeroize::{DefaultIsZeroes, Zeroizing};

/// The curve's parameter without its sign. The order of the group is `r = Z^4 - Z^2 + 1`.
pub const Z: u64 = 0xd201_0000_0001_0000;

/// A point in affine coordinates.
#[derive(Clone, Copy, Default)]
#[repr(transparent)]
pub(super) struct Point(pub(super) blst_p2_affine);

#[derive(Clone, Copy, Default)]
#[repr(transparent)]
struct Jacobian(blst_p2);

#[derive(Clone, Copy, Default)]
struct Element(blst_fp2);

impl DefaultIsZeroes for Point {}
impl DefaultIsZeroes for Jacobian {}
impl DefaultIsZeroes for Element {}

impl Point {
    /// Sets the bits that are set in both `other` and `mask`.
    #[inline]
    pub(super) fn or_masked(&mut self, other: &Self, mask: u64) {
        for (own, other) in [(&mut self.0.x, &other.0.x), (&mut self.0.y, &other.0.y)] {
            for (own, other) in own.fp.iter_mut().zip(&other.fp) {
                own.l
                    .iter_mut()
                    .zip(&other.l)
                    .for_each(|(own, other)| *own |= other & mask);
            }
        }
    }

    pub(super) fn negate_if(&mut self, negate: bool) {
        let y = &raw mut self.0.y;
        // SAFETY: `y` is live and initialised, and blst lets the result be the operand.
        unsafe { blst_fp2_cneg(y, y, negate) };
    }
}

/// Adds each term to the sum at its position, with one inversion for all (Montgomery's trick).
///
/// No point may be infinity, and no pair equal or opposite: one such pair makes all results wrong.
pub(super) fn add_each(sums: &mut [Point], terms: &[Point]) {
    let x_differences = sums
        .iter()
        .zip(terms)
        .map(|(sum, term)| Element(sub(&term.0.x, &sum.0.x)));
    let inverses = invert_each(&Zeroizing::new(x_differences.collect::<Vec<_>>()));

    for ((Point(sum), Point(term)), Element(inverse)) in
        sums.iter_mut().zip(terms).zip(inverses.iter())
    {
        let slope = mul(&sub(&term.y, &sum.y), inverse);
        let x = sub(&sub(&square(&slope), &sum.x), &term.x);
        sum.y = sub(&mul(&slope, &sub(&sum.x, &x)), &sum.y);
        sum.x = x;
    }
}

fn invert_each(elements: &[Element]) -> Zeroizing<Vec<Element>> {
    // Compute the prefix products first, then walk back and replace each with its element's
    // inverse.
    let mut results = Zeroizing::new(elements.to_vec());
    for next in 1..results.len() {
        results[next].0 = mul(&results[next - 1].0, &elements[next].0);
    }

    let Some(product) = results.last() else {
        return results;
    };

    let mut inverse = invert(&product.0);
    for last in (1..results.len()).rev() {
        results[last].0 = mul(&inverse, &results[last - 1].0);
        inverse = mul(&inverse, &elements[last].0);
    }
    results[0].0 = inverse;

    results
}

/// `point` times 1, 2, 4 and so on.
pub(super) fn doublings(point: &blst_p2, count: usize) -> Vec<Point> {
    let double = |point: &Jacobian| {
        let mut doubled = Jacobian::default();
        // SAFETY: both points are live and initialised.
        unsafe { blst_p2_double(&mut doubled.0, &point.0) };
        Some(doubled)
    };

    to_affine(
        &std::iter::successors(Some(Jacobian(*point)), double)
            .take(count)
            .collect::<Vec<_>>(),
    )
}

/// Splits `points` into groups `a, b, c, ..` of `length` points, and computes
/// `a + Z * b + Z^2 * c + ..` for each. Unlike [`add_each`], this is correct for any points.
pub(super) fn join_parts(points: &[Point], length: usize) -> Vec<Point> {
    let join = |group: &[Point]| {
        // All zeros is infinity.
        let mut sum = Jacobian::default();
        for point in group.iter().rev() {
            let higher = times_z(&sum.0);
            // SAFETY: all three points are live and initialised.
            unsafe { blst_p2_add_or_double_affine(&mut sum.0, &higher, &point.0) };
        }
        sum
    };

    to_affine(&Zeroizing::new(
        points.chunks_exact(length).map(join).collect::<Vec<_>>(),
    ))
}

/// In G2, multiplying by [`Z`] conjugates the coordinates and scales them by two constants.
//= Galbraith and Scott, "Exponentiation in pairing-friendly groups using homomorphisms", 2008, section 5.
fn times_z(point: &blst_p2) -> blst_p2 {
    /// The constants are the same for all points, so they can be derived from the generator.
    static SCALE: LazyLock<blst_p2_affine> = LazyLock::new(|| {
        let mut product = Jacobian::default();
        // SAFETY: the generator is a constant of blst, `product` is live, and the scalar has 64
        // bits.
        let generator = unsafe {
            blst_p2_mult(
                &mut product.0,
                blst_p2_generator(),
                Z.to_le_bytes().as_ptr(),
                64,
            );
            Jacobian(*blst_p2_generator())
        };

        let points = to_affine(&[generator, product]);
        let scale = |from: &blst_fp2, to: &blst_fp2| mul(to, &invert(&conjugate(from)));
        blst_p2_affine {
            x: scale(&points[0].0.x, &points[1].0.x),
            y: scale(&points[0].0.y, &points[1].0.y),
        }
    });

    blst_p2 {
        x: mul(&conjugate(&point.x), &SCALE.x),
        y: mul(&conjugate(&point.y), &SCALE.y),
        z: conjugate(&point.z),
    }
}

fn to_affine(points: &[Jacobian]) -> Vec<Point> {
    let mut affine = vec![Point::default(); points.len()];
    let list = [points.as_ptr().cast::<blst_p2>(), ptr::null()];
    // SAFETY: a null in the list means that the points follow the one before in memory. Both slices
    // have `points.len()` elements, of types that are transparent to blst's.
    unsafe { blst_p2s_to_affine(affine.as_mut_ptr().cast(), list.as_ptr(), points.len()) };
    affine
}

fn sub(left: &blst_fp2, right: &blst_fp2) -> blst_fp2 {
    let mut result = blst_fp2::default();
    // SAFETY: all are live and initialised.
    unsafe { blst_fp2_sub(&mut result, left, right) };
    result
}

fn mul(left: &blst_fp2, right: &blst_fp2) -> blst_fp2 {
    let mut result = blst_fp2::default();
    // SAFETY: all are live and initialised.
    unsafe { blst_fp2_mul(&mut result, left, right) };
    result
}

fn square(element: &blst_fp2) -> blst_fp2 {
    let mut result = blst_fp2::default();
    // SAFETY: both are live and initialised.
    unsafe { blst_fp2_sqr(&mut result, element) };
    result
}

fn invert(element: &blst_fp2) -> blst_fp2 {
    let mut result = blst_fp2::default();
    // SAFETY: both are live and initialised.
    unsafe { blst_fp2_inverse(&mut result, element) };
    result
}

fn conjugate(element: &blst_fp2) -> blst_fp2 {
    let mut result = *element;
    // SAFETY: both are live and initialised.
    unsafe { blst_fp_cneg(&mut result.fp[1], &element.fp[1], true) };
    result
}
