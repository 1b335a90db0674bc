use super::*;
use consigner_keys::development::interop_secret;
use consigner_keys::threshold::split;
use consigner_rules::primitives::OrderId;
use std::path::Path;

/// What a host sends: the number of the dealing, the holders, the position, and the share.
type Offer = (u8, u8, u8, SecretKey);

fn dealt(dealing: u8, holders: u8) -> Vec<Offer> {
    let shares = (1..).zip(split(&interop_secret(0), holders).unwrap());
    shares
        .map(|(position, share)| (dealing, holders, position, share))
        .collect()
}

fn no_batch() -> BatchFile {
    BatchFile::open(Path::new("no such file"), []).unwrap()
}

/// What a host prints, between the lines of a login script. It has the share twice.
fn answer((dealing, holders, position, share): &Offer, gatherer: &Gatherer) -> String {
    let pubkey = interop_secret(0).public_key();
    let sent = SentShare {
        pubkey,
        id: ShareId {
            dealing: OrderId([*dealing; 16]),
            holders: *holders,
            position: *position,
        },
        parcel: Parcel::of_secret(&pubkey, share, &gatherer.recipient()).unwrap(),
    };
    let line = serde_json::to_string(&[&sent, &sent]).unwrap();
    format!("Welcome!{ANSWER_MARK}{line}\nBye")
}

/// Whether the offers of the hosts `host0`, `host1` and so on make the key.
fn gather(offers: &[Offer], batch_file: BatchFile) -> Result<bool> {
    gather_despite(&[], offers, batch_file)
}

fn gather_despite(distrusted: &[&str], offers: &[Offer], batch_file: BatchFile) -> Result<bool> {
    let pubkey = interop_secret(0).public_key();
    let mut gatherer = Gatherer::new(&[pubkey].into())?;
    for (host, offer) in offers.iter().enumerate() {
        gatherer.add(&format!("host{host}"), &answer(offer, &gatherer))?;
    }
    let secrets = gatherer.finish(batch_file, distrusted)?.secrets;
    Ok(secrets.get(&pubkey).map(SecretKey::public_key) == Some(pubkey))
}

#[test]
fn any_threshold_of_one_dealing_makes_the_key() {
    for holders in 3..=7 {
        for subset in 0..1_u8 << holders {
            let mut offers = dealt(1, holders);
            offers.retain(|(_, _, position, _)| subset >> (position - 1) & 1 == 1);
            let is_enough = offers.len() >= threshold(holders.into());
            assert_eq!(
                gather(&offers, no_batch()),
                Ok(is_enough),
                "{holders}: {subset:b}"
            );
        }
    }
}

#[test]
fn a_share_of_another_dealing_is_left_aside() {
    for (dealing, holders) in [(0, 4), (0, 0), (1, 1), (2, 200)] {
        let mut offers = dealt(1, 4);
        offers[0] = (dealing, holders, 1, interop_secret(1));
        assert_eq!(gather(&offers, no_batch()), Ok(true));
        assert_eq!(gather(&offers[..3], no_batch()), Ok(false));
    }
}

#[test]
fn a_wrong_share_fails_and_names_its_host_if_there_is_a_spare_one() {
    for holders in 4..=7 {
        for liar in 0..usize::from(holders) {
            let mut wrong_share = dealt(1, holders);
            wrong_share[liar].3 = interop_secret(1);
            let mut wrong_position = dealt(1, holders);
            wrong_position[liar].2 = wrong_position[liar].2 % holders + 1;

            for offers in [wrong_share, wrong_position] {
                let error = gather(&offers, no_batch()).unwrap_err().to_string();
                assert!(
                    error.starts_with(&format!("host{liar} has sent")),
                    "{error}"
                );
            }
        }
    }

    let mut offers = dealt(1, 4);
    offers[1].3 = interop_secret(1);
    assert_eq!(gather_despite(&["host1"], &offers, no_batch()), Ok(true));
    let error = gather(&offers[..3], no_batch()).unwrap_err().to_string();
    assert!(error.contains("host0, host1, host2 do not make"), "{error}");
}

#[test]
fn a_distrusted_host_cannot_hide_a_dealing_behind_an_older_one() {
    let mut offers = dealt(1, 4);
    offers.truncate(3);
    offers[0].3 = interop_secret(1);
    offers.extend(dealt(2, 4));
    assert_eq!(gather_despite(&["host0"], &offers, no_batch()), Ok(true));
    assert!(gather(&offers, no_batch()).is_err());
}

#[test]
fn a_key_without_shares_comes_from_the_batch_file_if_a_host_has_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("batch");
    let [first, second] = [0, 1].map(interop_secret);
    let written = BatchFile::open(&path, []).unwrap();
    let line = written.key_line();
    let line = str::from_utf8(&line[..]).unwrap().trim_end();
    let reopen = || BatchFile::open(&path, ["", &"0".repeat(64), line]).unwrap();

    written.keep(&[&first]).unwrap();
    let unopened = || BatchFile::open(&path, [&*"0".repeat(64)]).unwrap();
    assert!(gather(&[], unopened()).is_err());
    assert_eq!(gather(&dealt(1, 4), unopened()), Ok(true));
    reopen().keep(&[&second]).unwrap();
    assert_eq!(gather(&[], reopen()), Ok(true));
    let mut spoiled = dealt(1, 4);
    spoiled[0].3 = interop_secret(1);
    assert_eq!(gather(&spoiled[..3], reopen()), Ok(true));

    written.release(&first.public_key());
    written.keep(&[&second]).unwrap();
    assert_eq!(gather(&[], reopen()), Ok(false));
}

#[test]
fn no_changed_byte_in_one_answer_gives_a_wrong_key_or_blames_another_host() {
    let pubkey = interop_secret(0).public_key();
    let offers = dealt(1, 4);
    let finish = |at: usize| {
        let mut gatherer = Gatherer::new(&[pubkey].into()).unwrap();
        let mut lines: Vec<_> = offers
            .iter()
            .map(|offer| answer(offer, &gatherer))
            .collect();
        let old = lines[0].get(at..=at)?;
        let new = if old == "2" { "3" } else { "2" };
        lines[0].replace_range(at..=at, new);

        let _may_be_unreadable = gatherer.add("host0", &lines[0]);
        for (host, line) in lines.iter().enumerate().skip(1) {
            gatherer.add(&format!("host{host}"), line).unwrap();
        }
        Some(gatherer.finish(no_batch(), &[]))
    };

    let mut refusals = 0;
    for result in (0..).map_while(finish) {
        match result {
            Ok(gathered) => assert_eq!(gathered.secrets[&pubkey].public_key(), pubkey),
            Err(error) => {
                assert!(error.to_string().starts_with("host0 has sent"), "{error}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 0);
}
