//! Tests that any threshold of holders signs as the whole key does, and that no lie passes.

use super::*;
use crate::bls::verify::verify_all;
use crate::bls::{SecretKey, hash_to_curve, sign_hashed};
use crate::development::interop_secret;
use crate::keyholder::shares::Partial;
use crate::vectors::{load, text};
use consigner_rules::primitives::OrderId;
use consigner_rules::threshold::{ShareId, threshold};
use consigner_rules::{Root, Signature};
use std::collections::BTreeSet;

const ROOT: Root = Root([7; 32]);

/// The partial signatures of a new dealing, by position.
#[expect(clippy::disallowed_methods, reason = "tests the signer of shares")]
fn partials(secret: &SecretKey, holders: u8, root: Root) -> Vec<Partial> {
    let signer = ShareSigner::default();
    let shares = split(secret, holders).unwrap();
    let jobs: Vec<_> = shares
        .iter()
        .map(|share| (root, signer.keep(share)))
        .collect();

    let partial = |(position, signature)| Partial {
        share: ShareId {
            dealing: OrderId([1; 16]),
            holders,
            position,
        },
        signature,
    };
    (1..).zip(signer.sign(&jobs)).map(partial).collect()
}

fn tally(secret: &SecretKey, root: Root, partials: impl IntoIterator<Item = Partial>) -> Tally {
    let mut tally = Tally::new(secret.public_key(), root);
    for (node, partial) in (1..).zip(partials) {
        tally.add(node, partial);
    }
    tally
}

fn whole(secret: &SecretKey) -> Signature {
    sign_hashed(secret, &hash_to_curve(&ROOT))
}

fn assert_every_subset_signs(secret: &SecretKey, root: Root, expected: Signature) {
    for holders in 3..=7 {
        let all = partials(secret, holders, root);
        let of_subset = |subset: u8| {
            let is_member = |partial: &&Partial| subset >> (partial.share.position - 1) & 1 == 1;
            tally(secret, root, all.iter().filter(is_member).copied())
        };
        let mut tallies: Vec<_> = (0..1 << holders).map(of_subset).collect();

        assert_eq!(
            combine_all(&mut tallies.iter_mut().collect::<Vec<_>>()),
            BTreeSet::new()
        );
        for (subset, tally) in tallies.iter().enumerate() {
            let is_enough = subset.count_ones() as usize >= threshold(holders.into());
            assert_eq!(
                tally.signature(),
                is_enough.then_some(expected),
                "{subset:b} of {holders}"
            );
        }
    }
}

#[test]
fn every_threshold_of_each_size_signs_as_the_whole_key() {
    let secret = interop_secret(3);
    assert_every_subset_signs(&secret, ROOT, whole(&secret));
}

#[test]
#[ignore = "needs the test vectors"]
fn the_signing_vectors_are_met_by_every_subset_of_each_size() {
    let secret = "0x000000000019d6689c085ae165831e934ff763ae46a2a6c172b3f1b60a8ce26f";
    let cases = load("signing-kat");
    assert!(cases.len() >= 118, "only {} vectors", cases.len());

    for (_, case) in cases {
        assert_every_subset_signs(
            &secret.parse().unwrap(),
            text(&case, "/expected/signing_root").parse().unwrap(),
            text(&case, "/expected/signature").parse().unwrap(),
        );
    }
}

#[test]
fn a_share_of_one_dealing_is_useless_in_another() {
    let secret = interop_secret(0);
    let [old, new] = [(); 2].map(|()| partials(&secret, 4, ROOT));

    for mixed in [[old[0], new[1], new[2]], [old[0], old[1], new[2]]] {
        let mut tally = tally(&secret, ROOT, mixed);
        assert_eq!(combine_all(&mut [&mut tally]), BTreeSet::new());
        assert!(tally.signature().is_none() && tally.has_mismatch());
    }
}

/// A point of the curve that is not in the signatures' group.
fn outside_the_group() -> PartialSignature {
    let point = (1..=u8::MAX).find_map(|x| {
        let mut compressed = [0; 96];
        (compressed[0], compressed[95]) = (0x80, x);
        blst::min_pk::Signature::uncompress(&compressed).ok()
    });
    PartialSignature(point.unwrap().serialize())
}

#[test]
fn a_liar_is_named_and_the_others_sign() {
    let lies: [fn(&mut Partial); 6] = [
        |partial| partial.signature = PartialSignature([0xff; 192]),
        |partial| partial.signature = outside_the_group(),
        |partial| partial.signature = partials(&interop_secret(9), 4, ROOT)[0].signature,
        |partial| partial.share.position = 1,
        |partial| partial.share.position = 0,
        |partial| partial.share.position = partial.share.holders,
    ];
    let secrets = [0, 1, 2].map(interop_secret);

    for (holders, lie) in (3..=7).flat_map(|holders| lies.map(|lie| (holders, lie))) {
        let mut tallies = secrets.each_ref().map(|secret| {
            let mut answers = partials(secret, holders, ROOT);
            lie(&mut answers[1]);
            tally(secret, ROOT, answers)
        });

        assert_eq!(combine_all(&mut tallies.each_mut()), BTreeSet::from([2]));
        assert_eq!(
            tallies.map(|tally| tally.signature().unwrap()),
            secrets.each_ref().map(whole)
        );
    }
}

#[test]
fn a_holder_is_not_blamed_because_another_copied_its_answer() {
    let secret = interop_secret(0);
    let honest = partials(&secret, 4, ROOT);
    let mut compressed = honest[1];
    let point = blst::min_pk::Signature::deserialize(&compressed.signature.0).unwrap();
    compressed.signature.0[..96].copy_from_slice(&point.compress());

    for copy in [honest[1], compressed] {
        let mut tally = tally(&secret, ROOT, [copy, honest[1], honest[2], honest[3]]);
        assert_eq!(combine_all(&mut [&mut tally]), BTreeSet::new());
        assert_eq!(tally.signature(), Some(whole(&secret)));
    }
}

#[test]
fn a_liar_cannot_lower_the_threshold() {
    let secret = interop_secret(0);
    for claimed in [0, 1, 3, u8::MAX] {
        let mut answers = partials(&secret, 4, ROOT);
        answers[0].share.holders = claimed;
        let mut tally = tally(&secret, ROOT, answers);

        assert!(combine_all(&mut [&mut tally]).is_subset(&BTreeSet::from([1])));
        assert_eq!(tally.signature(), Some(whole(&secret)));
    }
}

#[test]
fn swapped_signatures_and_points_outside_the_group_do_not_pass() {
    let claim = |number: u64| {
        let secret = interop_secret(number);
        let root = Root([u8::from(number > 60); 32]);
        let all = partials(&secret, 3, root);
        let combined = Combined::of(3, &[(1, &all[0].signature), (2, &all[1].signature)]);
        (secret.public_key(), root, combined.unwrap())
    };
    let mut claims: Vec<_> = (0..70).map(claim).collect();
    assert!(verify_all(&claims));

    (claims[0].2, claims[1].2) = (claims[1].2, claims[0].2);
    assert!(!verify_all(&claims) && !verify_all(&claims[..2]));

    let right = partials(&interop_secret(0), 3, ROOT)[0].signature;
    claims[1] = claim(1);
    claims[0].2 = Combined::of(3, &[(1, &right), (2, &outside_the_group())]).unwrap();
    assert!(!verify_all(&claims) && !verify_all(&claims[..1]));
}
